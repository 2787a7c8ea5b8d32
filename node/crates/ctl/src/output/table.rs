//! Rows of text, as a table with borders or as comma-separated lines.

use unicode_width::UnicodeWidthStr;

use super::{Format, Output};
use crate::failure::Outcome;

impl Output {
    /// Writes a table in the `table` format, and otherwise one line for each row.
    pub(crate) fn rows(&mut self, header: &[&str], rows: &[Vec<String>]) -> Outcome {
        match self.format {
            Format::Table => {
                let escape = |cell: &String| {
                    String::from_utf8_lossy(&self.on_one_line(cell.as_bytes())).into_owned()
                };
                let escaped = |row: &Vec<String>| row.iter().map(escape).collect();
                self.write(draw(header, &Vec::from_iter(rows.iter().map(escaped))).as_bytes())
            }
            _ => rows.iter().try_for_each(|row| self.name_line(row.join(", "))),
        }
    }
}

/// Draws a table as etcdctl does: the header in upper case and centred, the cells right-aligned.
pub(crate) fn draw(header: &[&str], rows: &[Vec<String>]) -> String {
    let header: Vec<_> = header.iter().map(|name| name.replace('_', " ").to_uppercase()).collect();
    let column_width = |column: usize| {
        rows.iter().chain([&header]).map(|row| row[column].width()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..header.len()).map(column_width).collect();
    let border = |left: char, middle: &str, right: char| {
        let lines: Vec<_> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", lines.join(middle))
    };
    let line = |cells: &[String], is_centred: bool| {
        let cells = cells.iter().zip(&widths).map(|(cell, width)| {
            let free = width - cell.width();
            let left = if is_centred { free / 2 } else { free };
            format!("│ {}{cell}{} ", " ".repeat(left), " ".repeat(free - left))
        });
        cells.collect::<String>() + "│\n"
    };
    let mut table = border('┌', "┬", '┐') + &line(&header, true);
    if !rows.is_empty() {
        table += &border('├', "┼", '┤');
    }
    table.extend(rows.iter().map(|row| line(row, false)));
    table + &border('└', "┴", '┘')
}
