//! Runs the commands of `tables.txt`, and writes their figures into the documentation.

mod chart;
mod crates;
mod grid;
mod markdown;
mod runner;
mod servers;
mod table;

use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;
use revd_loadtest::interrupt;

use self::runner::Runner;
use self::table::Table;

const PAGES: [&str; 2] = ["docs/reference/benchmarks.md", "README.md"];

/// Builds revd, etcd and the crates' rivals, measures them for about 90 min, and replaces the
/// tables and charts of docs/reference/benchmarks.md and the README. Run it in the repository's
/// root.
#[derive(Parser)]
pub(crate) struct Arguments {
    /// The server to measure, instead of a new build with the profile `release`.
    #[arg(long)]
    revd: Option<PathBuf>,
    /// The server to compare with, instead of a new build of etcd's newest release.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// The directory for the data, on a real disk. Each command's output is kept in DIR/report.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// Reuse the output that earlier runs with the same binaries have left.
    #[arg(long)]
    resume: bool,
    /// Only print these tables, and change no document.
    #[arg(long, value_delimiter = ',')]
    #[arg(value_parser = Vec::from_iter(Table::all().iter().map(|table| table.name)))]
    only: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    if !Path::new(PAGES[0]).exists() {
        return Err(format!("cannot find {}; run this in the repository's root", PAGES[0]));
    }
    let (only, mut tables) = (&arguments.only, Table::all());
    tables.retain(|table| only.is_empty() || only.iter().any(|name| name == table.name));
    let mut runner = Runner::build(arguments, &tables)?;
    let mut report = Report { blocks: vec![("machine", runner.machine()?)], ..Report::default() };
    let mut errors = Vec::new();
    for table in &tables {
        // One table that needs root must not discard the results of the others.
        let text = report.measure(table, &mut runner).unwrap_or_else(|error| {
            errors.push(format!("{}: {error}", table.name));
            report.charts.extend(table.has_chart.then(|| (table.name, chart::svg(MISSING, &[]))));
            format!("{MISSING}\n")
        });
        interrupt::check().map_err(|error| format!("{error}; continue with --resume"))?;
        println!("{}\n\n{text}", table.title);
        report.blocks.push((table.name, text));
    }
    if only.is_empty() {
        report.publish()?;
    }
    match errors.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "these tables were not measured. Remove the cause, which is printed above, and \
             continue with --resume:\n{}",
            errors.join("\n")
        )),
    }
}

/// Replaces the figures of an earlier run, so that no page mixes two builds.
const MISSING: &str = "Not measured in this run.";

#[derive(Default)]
struct Report {
    blocks: Vec<(&'static str, String)>,
    charts: Vec<(&'static str, String)>,
    server_losses: Vec<servers::Row>,
    crate_losses: Vec<Vec<String>>,
}

impl Report {
    /// Returns the table in Markdown.
    fn measure(&mut self, table: &Table, runner: &mut Runner) -> Result<String, String> {
        let outputs = table.commands.iter().map(|command| runner.output(command.line));
        let outputs = outputs.collect::<Result<Vec<_>, _>>()?;
        if table.is_of_crates() {
            let output = outputs.join("\n");
            let figures = Vec::from_iter(table.commands.iter().flat_map(|it| it.figures.clone()));
            let text = crates::table(&output, &figures)?;
            self.crate_losses.extend(crates::losses(&output).filter(|_| figures.is_empty()));
            return Ok(text);
        }
        let (mut rows, mut grids) = (Vec::new(), Vec::new());
        for (command, output) in table.commands.iter().zip(&outputs) {
            match table.is_grid {
                true => grids.push(grid::table(command, output)?),
                false => rows.extend(servers::selected(command, output)?),
            }
            for loss in servers::losses(table.title, command, output) {
                if !self.server_losses.iter().any(|known| known.source == loss.source) {
                    self.server_losses.push(loss);
                }
            }
        }
        self.charts.extend(table.has_chart.then(|| (table.name, chart::svg(table.title, &rows))));
        Ok(if table.is_grid { grids.join("\n") } else { servers::table(&rows) })
    }

    fn publish(mut self) -> Result<(), String> {
        let header = ["", "revd", "better engines"];
        self.blocks.push(("losses", servers::table(&self.server_losses)));
        self.blocks.push(("crate-losses", markdown::table(&header, self.crate_losses)));
        for (name, svg) in &self.charts {
            write(Path::new(&format!("docs/images/{name}.svg")), svg)?;
        }
        for page in PAGES {
            let mut text = read(Path::new(page))?;
            for (name, content) in &self.blocks {
                markdown::replace(&mut text, name, content).map_err(|e| format!("{page}: {e}"))?;
            }
            write(Path::new(page), &text)?;
        }
        Ok(())
    }
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|e| format!("cannot read {}: {e}", path.display()))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))
}
