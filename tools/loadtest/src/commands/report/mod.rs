//! Runs the commands of `tables.txt`, and writes their figures into the documentation.

mod chart;
mod table;

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Parser;

use self::table::{Row, Table};
use super::sides::{Sides, volume};

const PAGES: [&str; 2] = ["docs/reference/benchmarks.md", "README.md"];
const END: &str = "<!-- end -->";

/// Measures the tables and charts of docs/reference/benchmarks.md and of the README, and replaces
/// them. Run it in the repository's root. It resumes an interrupted run of the same binaries.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
}

pub(crate) fn run(Arguments { sides }: &Arguments) -> Result<(), String> {
    if sides.programs()?.len() < 2 {
        return Err("the report compares two servers; name etcd with --etcd PATH".to_owned());
    }
    if !Path::new(PAGES[0]).exists() {
        return Err(format!("cannot find {}; run this in the repository's root", PAGES[0]));
    }
    let mut blocks = vec![("machine", machine(sides)?)];
    let mut all_rows = Vec::new();
    for table in Table::all() {
        let rows = table.rows(|line| output(sides, line))?;
        if let Some(title) = table.chart {
            let path = PathBuf::from(format!("docs/images/{}.svg", table.name));
            write(&path, &chart::svg(title, &rows))?;
        }
        blocks.push((table.name, table.markdown(&rows)));
        all_rows.extend(rows);
    }
    blocks.push(("losses", losses(&all_rows)));
    for page in PAGES {
        let mut text = read(Path::new(page))?;
        for (name, content) in &blocks {
            replace(&mut text, name, content).map_err(|why| format!("{page}: {why}"))?;
        }
        write(Path::new(page), &text)?;
    }
    Ok(())
}

/// The output of a subcommand. It is stored under the identity of the binaries, so that no page
/// mixes two builds.
fn output(sides: &Sides, line: &str) -> Result<String, String> {
    let mut hasher = DefaultHasher::new();
    for program in [&sides.revd, &sides.etcd] {
        (program, program.metadata().and_then(|it| it.modified()).ok(), line).hash(&mut hasher);
    }
    let stored = sides.dir.join(format!("report-{:016x}.md", hasher.finish()));
    if !stored.exists() {
        eprintln!("loadtest {line}");
        let own = std::env::current_exe().map_err(|e| format!("cannot find loadtest: {e}"))?;
        let mut command = Command::new(own);
        command.args(table::words(line)).arg("--revd").arg(&sides.revd);
        command.arg("--etcd").arg(&sides.etcd).arg("--dir").arg(&sides.dir);
        write(&stored, &stdout(command.stderr(Stdio::inherit()))?)?;
    }
    read(&stored)
}

fn machine(sides: &Sides) -> Result<String, String> {
    let version = |program| -> Result<String, String> {
        let text = stdout(Command::new(program).arg("--version"))?;
        Ok(text.lines().next().and_then(|line| line.rsplit(' ').next()).unwrap_or("?").to_owned())
    };
    let cpus = read(Path::new("/proc/cpuinfo"))?;
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let profile = sides.revd.parent().and_then(Path::file_name).unwrap_or_default();
    Ok(format!(
        "| CPUs | disk | revd | etcd |\n|---|---|---|---|\n| {} × {} | {} | profile `{}` | {} |\n",
        std::thread::available_parallelism().map_or(1, usize::from),
        model.map_or("unknown", |(_, name)| name),
        volume(&sides.dir)?,
        profile.display(),
        version(&sides.etcd)?,
    ))
}

fn losses(rows: &[Row]) -> String {
    let mut lost: Vec<&Row> = Vec::new();
    for row in rows.iter().filter(|row| row.is_loss()) {
        if !lost.iter().any(|known| known.source == row.source) {
            lost.push(row);
        }
    }
    if lost.is_empty() { "None in this run.\n".to_owned() } else { table::markdown(lost) }
}

/// Replaces what is between `<!-- generated: NAME -->` and [`END`], if the page has that block.
fn replace(page: &mut String, name: &str, content: &str) -> Result<(), String> {
    let marker = format!("<!-- generated: {name} -->\n");
    let Some(start) = page.find(&marker).map(|at| at + marker.len()) else { return Ok(()) };
    let length = page[start..].find(END).filter(|end| !page[start..start + end].contains("<!--"));
    let length = length.ok_or_else(|| format!("the block {name} lacks its line {END}"))?;
    page.replace_range(start..start + length, &format!("\n{content}\n"));
    Ok(())
}

fn stdout(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|e| format!("cannot run {command:?}: {e}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{command:?} has failed with {}", output.status)),
    }
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|e| format!("cannot read {}: {e}", path.display()))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))
}
