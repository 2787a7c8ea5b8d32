//! A compact table for loads that all have the same figures: a row for each load, and a column for
//! each figure.

use super::markdown;
use super::servers::{self, Row};
use super::table::Command;

/// The loads that `tables.txt` names, followed by a line for each single figure that it names.
pub(super) fn table(command: &Command, output: &str) -> Result<String, String> {
    let figures = Vec::from_iter(servers::all(command, output));
    let find = |name: &str| {
        let figure = figures.iter().find(|figure| figure.source.1 == name);
        figure.ok_or_else(|| format!("`{}` has not compared `{name}`", command.line))
    };
    let (singles, loads): (Vec<_>, Vec<_>) =
        command.figures.iter().copied().partition(|(name, _)| find(name).is_ok());
    let mut header = vec![""];
    for figure in figures.iter().filter(|figure| !is_count_of_nothing(figure)) {
        let Some((load, column)) = figure.source.1.split_once(": ") else { continue };
        if loads.iter().any(|(name, _)| *name == load) && !header.contains(&column) {
            header.push(column);
        }
    }
    let mut rows = Vec::new();
    for (load, label) in loads {
        let mut cells = vec![label.to_owned()];
        for column in &header[1..] {
            cells.push(find(&format!("{load}: {column}"))?.medians.join(" / "));
        }
        rows.push(cells);
    }
    let mut text = markdown::table(&header, rows);
    for (name, label) in singles {
        text += &format!("\n{label}: {}.\n", find(name)?.medians.join(" / "));
    }
    Ok(text)
}

fn is_count_of_nothing(figure: &Row) -> bool {
    figure.source.1.ends_with("all rounds") && figure.medians == ["0", "0"]
}

#[cfg(test)]
mod tests {
    use revd_measure::comparison::{Comparison, Figure};

    use super::*;

    #[test]
    fn a_count_of_failures_has_a_column_only_if_one_occurred() {
        let mut output = Comparison::default();
        for (side, load, timeouts) in [(0, "a", 0), (1, "a", 0), (0, "b", 0), (1, "b", 3)] {
            let figures = [
                Figure::median("CPU", side as f64 + 1.0).of(load),
                Figure::sum("failed, all rounds", 0).of(load),
                Figure::sum("timeouts, all rounds", timeouts).of(load),
                Figure::median("share", 100.0).of("c"),
            ];
            output.add(side, &figures);
        }
        let table = |figures| table(&Command { line: "", figures }, &output.to_string());
        let expected = "|  | CPU | timeouts, all rounds |\n|---|---:|---:|\n\
                        | A | 1 / 2 | 0 / 0 |\n| B | 1 / 2 | 0 / 3 |\n\nC: 100 / 100.\n";
        assert_eq!(table(vec![("a", "A"), ("b", "B"), ("c: share", "C")]).unwrap(), expected);
        assert!(table(vec![("a", "A"), ("d", "D")]).is_err());
    }
}
