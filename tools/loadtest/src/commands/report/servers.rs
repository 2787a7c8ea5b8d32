//! The tables that compare revd with etcd, from the output of the other subcommands.

use super::markdown;
use super::table::Command;

/// Parts of the names of figures that describe the load and its generator, not a server.
const ABOUT_THE_LOAD: [&str; 5] =
    ["client CPU", "load generator", "payload (keys", "writes/s", "calls before"];

/// Figures that repeat a figure per write in another unit.
const REPEATED: [&str; 4] = [
    "disk bytes per payload byte and member",
    "disk writes, MB/s",
    "writes charged to the members, MB/s",
    "wakeups of all members per s",
];

/// One figure, with the cells that its command has printed for revd and for etcd.
pub(super) struct Row {
    pub(super) label: String,
    /// The command line and the figure's name.
    pub(super) source: (&'static str, String),
    pub(super) medians: [String; 2],
    pub(super) ranges: [String; 2],
    ratio: String,
}

impl Row {
    pub(super) fn is_higher_better(&self) -> bool {
        ["calls/s", "events/s", "puts/s", "events received", "survived"]
            .iter()
            .any(|unit| self.source.1.contains(unit))
    }

    fn is_loss(&self) -> bool {
        let ([revd, etcd], name) = (self.medians.each_ref().map(|it| number(it)), &self.source.1);
        let is_about_load = ABOUT_THE_LOAD.iter().any(|part| name.contains(part));
        let is_worse = if self.is_higher_better() { revd < etcd } else { revd > etcd };
        is_worse && !REPEATED.contains(&&**name) && (!is_about_load || name.starts_with("failed"))
    }
}

pub(super) fn all(command: &Command, output: &str) -> impl Iterator<Item = Row> {
    markdown::rows(output).into_iter().filter_map(|cells| {
        let cells = Vec::from_iter(cells.iter().map(|(_, cell)| (*cell).to_owned()));
        let [name, revd, etcd, ratio, revd_range, etcd_range] = cells.try_into().ok()?;
        let label = command.figures.iter().find(|it| it.0 == name).map_or(&*name, |it| it.1);
        // A sum need not lie within the range of its rounds.
        let is_sum = name.ends_with("all rounds");
        let ranges = if is_sum { Default::default() } else { [revd_range, etcd_range] };
        let (label, source) = (label.to_owned(), (command.line, name));
        Some(Row { label, source, medians: [revd, etcd], ranges, ratio })
    })
}

/// The figures that `tables.txt` names.
pub(super) fn selected(command: &Command, output: &str) -> Result<Vec<Row>, String> {
    let find = |(name, _): &(&str, &str)| {
        let row = all(command, output).find(|row| row.source.1 == *name);
        row.ok_or_else(|| format!("`{}` has not compared `{name}`", command.line))
    };
    command.figures.iter().map(find).collect()
}

/// Searches the whole output, so that the selection of figures cannot hide a loss.
pub(super) fn losses(title: &str, command: &Command, output: &str) -> Vec<Row> {
    let lost = all(command, output).filter(Row::is_loss);
    lost.map(|row| Row { label: format!("{title}: {}", row.label), ..row }).collect()
}

/// NaN for a figure that is missing.
pub(super) fn number(cell: &str) -> f64 {
    cell.replace(',', "").parse().unwrap_or(f64::NAN)
}

pub(super) fn table(rows: &[Row]) -> String {
    let cells = |Row { label, medians, ranges, ratio, .. }: &Row| {
        let [revd, etcd] = [0, 1].map(|side| match ranges[side].split_once(" to ") {
            Some((low, high)) if low != high => {
                format!("{} ({low}–{high})", medians[side])
            }
            _ => medians[side].clone(),
        });
        vec![label.clone(), revd, etcd, ratio.clone()]
    };
    markdown::table(&["", "revd", "etcd", "revd ÷ etcd"], rows.iter().map(cells))
}

#[cfg(test)]
mod tests {
    use revd_measure::comparison::{Comparison, Figure};

    use super::*;

    fn output(names: &[&str], etcd: f64) -> String {
        let mut output = Comparison::default();
        for (side, value) in [(0, 1_000.0), (0, 3_000.0), (1, etcd)] {
            output.add(side, &Vec::from_iter(names.iter().map(|it| Figure::median(*it, value))));
        }
        output.to_string()
    }

    #[test]
    fn a_row_has_the_spread() {
        let command = Command { line: "", figures: vec![("put: calls/s", "puts")] };
        let rows = selected(&command, &output(&["p50, ms", "put: calls/s"], 4_000.0)).unwrap();
        assert!(table(&rows).ends_with(":|\n| puts | 2,000 (1,000–3,000) | 4,000 | 0.500 |\n"));
        assert!(selected(&command, &output(&["put: calls"], 4_000.0)).is_err());
    }

    #[test]
    fn a_loss_is_reported_even_if_no_table_has_its_figure() {
        let command = Command { line: "", figures: Vec::new() };
        for (etcd, lost) in [(4_000.0, "Puts: calls/s"), (500.0, "Puts: p50, ms")] {
            let output = output(&["calls/s", "p50, ms", "client CPU, µs/call"], etcd);
            let rows = losses("Puts", &command, &output);
            assert_eq!(Vec::from_iter(rows.iter().map(|row| &row.label)), [lost]);
        }
    }
}
