//! The tables that compare the crates with other engines, from the output of `tools/rivals`.

use super::markdown;

/// How `rivals` marks an engine that is better than revd's.
const BETTER: &str = " >";

/// Joins the tables of `output`, whose columns may differ. If there are `figures`, selects and
/// labels those rows.
pub(super) fn table(output: &str, figures: &[(&str, &'static str)]) -> Result<String, String> {
    let (mut rows, mut header) = (markdown::rows(output), Vec::new());
    if !figures.is_empty() {
        let select = |&(name, label): &(&str, &'static str)| {
            let row = rows.iter().find(|row| row[0].1 == name).cloned();
            let mut row = row.ok_or_else(|| format!("`rivals` has not compared `{name}`"))?;
            row[0].1 = label;
            Ok(row)
        };
        rows = figures.iter().map(select).collect::<Result<_, String>>()?;
    }
    for (title, cell) in rows.iter().flatten() {
        if *cell == "failed" {
            return Err(format!("the engine {title} has failed"));
        }
        if !header.contains(title) {
            header.push(title);
        }
    }
    let text = |cell: &str| match cell.strip_suffix(BETTER) {
        Some(better) => format!("**{better}**"),
        None => cell.trim_end_matches(" =").to_owned(),
    };
    let rows = rows.iter().map(|row| header.iter().map(|title| text(cell(row, title))).collect());
    Ok(markdown::table(&header, rows))
}

/// The workload, revd's figure and the better engines, for each row that has one.
pub(super) fn losses(output: &str) -> impl Iterator<Item = Vec<String>> {
    markdown::rows(output).into_iter().filter_map(|row| {
        let median = |cell: &str| cell.split(' ').next().unwrap_or_default().to_owned();
        let own = median(cell(&row, "revd"));
        let better = row.iter().filter(|(_, cell)| cell.ends_with(BETTER)).map(|(engine, cell)| {
            let is_reference = own.ends_with('x') && !median(cell).ends_with('x');
            format!("{engine} {}", if is_reference { "1x".to_owned() } else { median(cell) })
        });
        let better = Vec::from_iter(better).join(", ");
        (!better.is_empty()).then(|| vec![row[0].1.to_owned(), own, better])
    })
}

fn cell<'a>(row: &[(&str, &'a str)], title: &str) -> &'a str {
    row.iter().find(|cell| cell.0 == title).map_or("", |cell| cell.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "| case | revd | redb |\n|-|-|-|\n| a | 0.8x (0.7–0.9) |  5k > |\nText\n\
                          | case | revd | lmdb |\n|-|-|-|\n| b | 2.0 | 2.1 = |\n";

    #[test]
    fn tables_with_different_engines_are_joined_and_their_losses_found() {
        let text = table(OUTPUT, &[]).unwrap();
        assert!(text.ends_with("| a | 0.8x (0.7–0.9) | **5k** |  |\n| b | 2.0 |  | 2.1 |\n"));
        assert_eq!(Vec::from_iter(losses(OUTPUT)), [["a", "0.8x", "redb 1x"]]);
        assert!(table(&OUTPUT.replace("2.1 =", "failed"), &[]).unwrap_err().contains("lmdb"));
        assert!(table(OUTPUT, &[("b", "label")]).unwrap().ends_with(":|\n| label | 2.0 | 2.1 |\n"));
        assert!(table(OUTPUT, &[("c", "label")]).is_err());
    }
}
