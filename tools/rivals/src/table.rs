//! Renders the results as a table, with a row for each case and a column for each engine.

use std::collections::BTreeMap;

use comfy_table::{CellAlignment, Table, presets};

use crate::Result;
use crate::engines::{FLOOR, REVD_BTREE, REVD_DB, REVD_WAL};
use crate::raft::{OPENRAFT, RAFT_RS, REVD_RAFT};
use crate::statistics::{Better, LEVEL, Standing, median};

/// One case of one workload, measured several times with several engines.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// What was measured, and the unit.
    pub what: String,
    /// Which figures are better.
    pub better: Better,
    /// The engine to which the others are compared; `None` if the table shows plain figures.
    pub base: Option<&'static str>,
    /// The figures of each engine, one for each run; `None` where the run failed.
    pub figures: BTreeMap<String, Vec<Option<f64>>>,
    /// Beside a write rate: each engine's most disk space in any run, in MB, and whether it grew in
    /// any run.
    pub spaces: BTreeMap<String, (f64, bool)>,
}

/// The project's own engines. Each row has at most one of them.
const OURS: &[&str] = &[REVD_WAL, REVD_BTREE, REVD_DB, REVD_RAFT];

/// The engines in the order of the columns. The project's own engines share a column.
const COLUMNS: &[&[&str]] = &[
    &[FLOOR],
    OURS,
    &[RAFT_RS],
    &[OPENRAFT],
    &["okaywal"],
    &["raft-engine"],
    &["rocksdb"],
    &["rocksdb-blob"],
    &["lmdb"],
    &["lmdb-append"],
    &["redb"],
    &["fjall"],
];

const SPACE_LEGEND: &str = "\nBeside a write rate: the most disk space of any run, and `growing` \
    if the space of any run was not level.";

impl Row {
    /// A row without figures.
    #[must_use]
    pub(crate) fn new(what: String, better: Better) -> Row {
        Row { what, better, base: None, figures: BTreeMap::new(), spaces: BTreeMap::new() }
    }

    /// Adds the next run of an engine.
    pub(crate) fn add(&mut self, engine: &str, figure: Option<f64>) {
        self.figures.entry(engine.to_owned()).or_default().push(figure);
    }

    /// Adds the disk space of an engine's run.
    pub(crate) fn add_space(&mut self, engine: &str, megabytes: f64, is_growing: bool) {
        let space = self.spaces.entry(engine.to_owned()).or_default();
        *space = (space.0.max(megabytes), space.1 || is_growing);
    }

    /// An engine's ratios to the base in the same run, or its plain figures.
    fn scores(&self, engine: &str) -> Vec<f64> {
        let own = self.figures.get(engine).into_iter().flatten();
        match self.base.and_then(|base| self.figures.get(base)) {
            Some(base) => {
                own.zip(base).filter_map(|(own, base)| Some((*own)? / (*base)?)).collect()
            }
            None => own.copied().flatten().collect(),
        }
    }

    fn score(&self, engine: &str) -> Option<f64> {
        median(&self.scores(engine))
    }

    fn ours(&self) -> Option<f64> {
        OURS.iter().find_map(|engine| self.score(engine))
    }

    /// The text in the column of these engines.
    fn cell(&self, engines: &[&str]) -> String {
        let Some(engine) = engines.iter().find(|engine| self.figures.contains_key(**engine)) else {
            return String::new();
        };
        let figures: Vec<f64> = self.figures[*engine].iter().copied().flatten().collect();
        let Some(figure) = median(&figures) else { return "failed".to_owned() };
        let space = self.spaces.get(*engine).map_or(String::new(), |(megabytes, is_growing)| {
            format!(" in {megabytes:.0} MB{}", if *is_growing { ", growing" } else { "" })
        });
        let plain = format!("{}{}{space}", short(figure), range(&figures));
        let Some(score) = self.score(engine) else { return plain };
        let is_ours = OURS.contains(engine);
        let mark = match self.ours().filter(|_| !is_ours && *engine != FLOOR) {
            None => "",
            Some(ours) => match self.better.standing(score, ours) {
                Standing::Ahead => " >",
                Standing::Level => " =",
                Standing::Behind => "",
            },
        };
        if self.base == Some(*engine) {
            return plain + mark;
        }
        let is_ratio = self.base.is_some_and(|base| self.figures.contains_key(base));
        let unit = if is_ratio { "x" } else { "" };
        format!("{}{unit}{}{space}{mark}", short(score), range(&self.scores(engine)))
    }
}

/// Prints these rows as a table, without columns that have no figures.
///
/// # Errors
///
/// `version` fails.
pub(crate) fn render(
    rows: &[Row],
    markdown: bool,
    version: impl Fn(&str) -> Result<Option<String>>,
) -> Result<String> {
    let is_used = |engines: &&&[&str]| {
        rows.iter().any(|row| engines.iter().any(|engine| row.figures.contains_key(*engine)))
    };
    let columns: Vec<&[&str]> = COLUMNS.iter().filter(is_used).copied().collect();
    let mut table = Table::new();
    table.load_style(if markdown {
        presets::ASCII_MARKDOWN
    } else {
        presets::UTF8_HORIZONTAL_ONLY
    });
    let mut header = vec!["workload".to_owned()];
    for engines in &columns {
        let name = if engines.len() > 1 { "revd" } else { engines[0] };
        header.push(version(name)?.map_or(name.to_owned(), |it| format!("{name} ({it})")));
    }
    table.set_header(header);
    for row in rows {
        let mut cells = vec![row.what.clone()];
        cells.extend(columns.iter().map(|engines| row.cell(engines)));
        table.add_row(cells);
    }
    for column in table.column_iter_mut().skip(1).take(columns.len()) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    let has_space = rows.iter().any(|row| !row.spaces.is_empty());
    Ok(format!(
        "{table}\nMedians, with the range of the runs; `x` is a multiple of the first engine with \
         a plain figure, in the same run. Beside a rival: `=` within {:.0}% of revd, `>` better.{}",
        LEVEL * 100.0,
        if has_space { SPACE_LEGEND } else { "" }
    ))
}

/// Empty if all runs agree.
fn range(values: &[f64]) -> String {
    let bound = |bound: fn(f64, f64) -> f64| short(values.iter().copied().fold(f64::NAN, bound));
    let (low, high) = (bound(f64::min), bound(f64::max));
    if low == high { String::new() } else { format!(" ({low}–{high})") }
}

/// A number in few characters.
fn short(number: f64) -> String {
    match number.abs() {
        n if n >= 1e9 => format!("{:.2}G", number / 1e9),
        n if n >= 1e6 => format!("{:.2}M", number / 1e6),
        n if n >= 1e4 => format!("{:.1}k", number / 1e3),
        n if n >= 100.0 => format!("{number:.0}"),
        n if n >= 10.0 => format!("{number:.1}"),
        _ => format!("{number:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row() -> Row {
        let mut row = Row::new("x".to_owned(), Better::Higher);
        row.base = Some(FLOOR);
        for (floor, ours, rival) in [(10.0, 12.0, 12.5), (20.0, 22.0, 26.0), (10.0, 11.5, 14.0)] {
            row.add(FLOOR, Some(floor));
            row.add(REVD_WAL, Some(ours));
            row.add("okaywal", Some(rival));
        }
        row
    }

    #[test]
    fn ratios_compare_figures_of_the_same_run() {
        assert_eq!(row().score(REVD_WAL), Some(1.15));
        assert_eq!(row().cell(&["okaywal"]), "1.30x (1.25–1.40) >");
        assert_eq!(row().cell(&[FLOOR]), "10.0 (10.0–20.0)");
    }

    #[test]
    fn a_better_rival_is_marked_even_if_it_is_the_base() {
        let row = Row { base: Some("okaywal"), ..row() };
        assert_eq!(row.cell(&["okaywal"]), "14.0 (12.5–26.0) >");
    }

    #[test]
    fn a_rate_has_the_most_space_of_all_runs_and_is_marked_if_one_grew() {
        let mut row = row();
        for (megabytes, is_growing) in [(300.0, true), (500.0, false), (400.0, false)] {
            row.add_space("okaywal", megabytes, is_growing);
            row.add_space(FLOOR, megabytes, false);
        }
        assert_eq!(row.cell(&["okaywal"]), "1.30x (1.25–1.40) in 500 MB, growing >");
        assert_eq!(row.cell(&[FLOOR]), "10.0 (10.0–20.0) in 500 MB");
    }

    #[test]
    fn a_failed_engine_is_shown_as_failed() {
        let mut row = row();
        row.figures.insert("okaywal".to_owned(), vec![None, None, None]);
        assert_eq!(row.cell(&["okaywal"]), "failed");
    }
}
