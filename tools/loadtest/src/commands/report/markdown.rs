//! Reads and writes Markdown tables, and the generated blocks of a page.

const END: &str = "<!-- end -->";

/// The cells of each row of all tables in `text`, each with the title of its column.
pub(super) fn rows(text: &str) -> Vec<Vec<(&str, &str)>> {
    let lines = Vec::from_iter(text.lines());
    let tables = lines.split(|line| !line.starts_with('|'));
    let rows = tables.flat_map(|table| table.iter().skip(2).map(|row| (table[0], *row)));
    rows.map(|(header, row)| cells(header).zip(cells(row)).collect()).collect()
}

fn cells(line: &str) -> impl Iterator<Item = &str> {
    line.split_terminator('|').skip(1).map(str::trim)
}

/// A table whose first column has labels, and whose others have figures.
pub(super) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rows = Vec::from_iter(rows.into_iter().map(|cells| format!("| {} |\n", cells.join(" | "))));
    if rows.is_empty() {
        return "None in this run.\n".to_owned();
    }
    let rule = "---:|".repeat(header.len() - 1);
    format!("| {} |\n|---|{rule}\n{}", header.join(" | "), rows.concat())
}

/// Replaces what is between `<!-- generated: NAME -->` and [`END`], if the page has that block.
pub(super) fn replace(page: &mut String, name: &str, content: &str) -> Result<(), String> {
    let marker = format!("<!-- generated: {name} -->\n");
    let Some(start) = page.find(&marker).map(|at| at + marker.len()) else { return Ok(()) };
    let length = page[start..].find(END).filter(|end| !page[start..start + end].contains("<!--"));
    let length = length.ok_or_else(|| format!("the block {name} lacks its line {END}"))?;
    page.replace_range(start..start + length, &format!("\n{content}\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_without_an_end_does_not_replace_the_text_after_it() {
        let mut page = format!("<!-- generated: a -->\ntext\n<!-- generated: b -->\nold\n{END}");
        assert!(replace(&mut page, "a", "new\n").is_err());
        replace(&mut page, "b", "new\n").unwrap();
        assert!(page.ends_with(&format!("text\n<!-- generated: b -->\n\nnew\n\n{END}")), "{page}");
    }
}
