//! The tables of `tables.txt`: which figures of which commands they have.

use std::fmt::Write;

/// A table whose figures are not measured yet.
pub(super) struct Table {
    pub(super) name: &'static str,
    /// The title of its chart, if it has one.
    pub(super) chart: Option<&'static str>,
    /// The command line, the figure's name in its output, and the label in the table.
    figures: Vec<[&'static str; 3]>,
}

/// One figure, with the cells that its command has printed for revd and for etcd.
pub(super) struct Row {
    pub(super) label: &'static str,
    /// The command line and the figure's name.
    pub(super) source: [&'static str; 2],
    pub(super) medians: [String; 2],
    pub(super) ranges: [String; 2],
    ratio: String,
}

impl Table {
    pub(super) fn all() -> Vec<Self> {
        let (mut tables, mut command) = (Vec::new(), "");
        for line in include_str!("tables.txt").lines() {
            if let Some(head) = line.strip_prefix("table ") {
                let (name, chart) =
                    head.split_once(": ").map_or((head, None), |it| (it.0, Some(it.1)));
                tables.push(Self { name, chart, figures: Vec::new() });
            } else if let Some(line) = line.strip_prefix("$ ") {
                command = line;
            } else if !line.is_empty() && !line.starts_with('#') {
                let (figure, label) = line.split_once(" | ").expect("a figure has a label");
                let table = tables.last_mut().expect("a figure belongs to a table");
                table.figures.push([command, figure, label]);
            }
        }
        tables
    }

    /// `output` returns what a command line prints.
    pub(super) fn rows(
        &self,
        output: impl Fn(&str) -> Result<String, String>,
    ) -> Result<Vec<Row>, String> {
        let row = |&[command, figure, label]: &[&'static str; 3]| {
            Row::find(&output(command)?, [command, figure], label)
                .ok_or_else(|| format!("`loadtest {command}` has not compared `{figure}`"))
        };
        self.figures.iter().map(row).collect()
    }

    /// The table, and the commands that have measured it.
    pub(super) fn markdown(&self, rows: &[Row]) -> String {
        let mut commands: Vec<_> = self.figures.iter().map(|it| it[0]).collect();
        commands.dedup();
        let commands: Vec<_> =
            commands.iter().map(|line| format!("cargo loadtest {line}")).collect();
        match self.name {
            // The README links to the page that has the commands.
            "headlines" => markdown(rows),
            _ => format!("{}\n```sh\n{}\n```\n", markdown(rows), commands.join("\n")),
        }
    }
}

impl Row {
    fn find(output: &str, source: [&'static str; 2], label: &'static str) -> Option<Self> {
        let line = output.lines().find_map(|it| it.strip_prefix(&format!("| {} |", source[1])))?;
        let cells: Vec<_> = line.split_terminator('|').map(|cell| cell.trim().to_owned()).collect();
        let [revd, etcd, ratio, revd_range, etcd_range] = cells.try_into().ok()?;
        Some(Self { label, source, medians: [revd, etcd], ranges: [revd_range, etcd_range], ratio })
    }

    pub(super) fn is_higher_better(&self) -> bool {
        ["calls/s", "events/s", "writes/s"].iter().any(|unit| self.source[1].ends_with(unit))
    }

    pub(super) fn is_loss(&self) -> bool {
        let [revd, etcd] = self.medians.each_ref().map(|median| number(median));
        if self.is_higher_better() { revd < etcd } else { revd > etcd }
    }
}

/// NaN for a figure that is missing.
pub(super) fn number(cell: &str) -> f64 {
    cell.replace(',', "").parse().unwrap_or(f64::NAN)
}

pub(super) fn markdown<'a>(rows: impl IntoIterator<Item = &'a Row>) -> String {
    let mut text = "| | revd | etcd | revd ÷ etcd |\n|---|---:|---:|---:|\n".to_owned();
    for Row { label, medians, ranges, ratio, .. } in rows {
        let [revd, etcd] = [0, 1].map(|side| match &*ranges[side] {
            "-" | "0 to 0" => medians[side].clone(),
            range => format!("{} ({})", medians[side], range.replace(" to ", "–")),
        });
        writeln!(text, "| {label} | {revd} | {etcd} | {ratio} |").expect("a string can grow");
    }
    text
}

/// Splits a command line at spaces outside double quotes.
pub(super) fn words(line: &str) -> Vec<&str> {
    let parts = line.split('"').enumerate();
    parts
        .flat_map(
            |(n, part)| if n % 2 == 0 { part.split_whitespace().collect() } else { vec![part] },
        )
        .collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use revd_measure::comparison::{Comparison, Figure};

    use super::*;
    use crate::commands::Command;

    #[test]
    fn each_table_has_valid_commands_and_a_place_in_a_page() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let pages =
            super::super::PAGES.map(|page| std::fs::read_to_string(root.join(page)).unwrap());
        for Table { name, figures, .. } in Table::all() {
            assert!(pages.concat().contains(&format!("<!-- generated: {name} -->")), "{name}");
            for [line, ..] in figures {
                let parsed = Command::try_parse_from(["loadtest"].into_iter().chain(words(line)));
                assert!(parsed.is_ok(), "{line}: {}", parsed.err().unwrap());
            }
        }
    }

    #[test]
    fn a_row_has_the_spread_and_knows_a_loss() {
        let mut output = Comparison::default();
        for (side, value) in [(0, 1_000.0), (0, 3_000.0), (1, 4_000.0)] {
            output.add(side, &["put: calls/s", "put: p50, ms"].map(|it| Figure::median(it, value)));
        }
        let find = |figure| Row::find(&output.to_string(), ["", figure], "puts");
        let rate = find("put: calls/s").unwrap();
        assert!(markdown([&rate]).ends_with("| puts | 2,000 (1,000–3,000) | 4,000 | 0.500 |\n"));
        assert!(rate.is_loss() && !find("put: p50, ms").unwrap().is_loss());
        assert!(find("put: p50").is_none());
    }
}
