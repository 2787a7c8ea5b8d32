//! The tables that `cargo bench` prints: write throughput, and all other benchmarks.

use std::fmt;

use crate::results::{Run, Writes};
use crate::statistics::number;

/// Relative changes below this threshold also occur between two runs of the same binary.
const NOISE: f64 = 0.1;

const WRITE_COLUMNS: [&str; 6] =
    ["writes/s", "MB/s", "durable", "vs. plain", "disk bytes", "space, MB"];
const OTHER_COLUMNS: [&str; 3] = ["time", "items/s", "MB/s"];

const WRITE_LEGEND: &str = "\
writes/s    Records, entries or puts per second. A batch of 8 counts as 8 writes.
MB/s        Their payload (keys and values), in millions of bytes per second.
durable     Whether each write has been synced to the disk when it completes.
vs. plain   MB/s divided by that of a plain write and sync of the same batch. Above 1 is faster.
disk bytes  Bytes that the device wrote per payload byte, including padding, preallocation,
            checkpoints, all members, and the writes of any other program to that device.
space, MB   The most disk space that the files of a `Db` took. `grows` means that it was not level,
            so the rate may not last.
";

const OTHER_LEGEND: &str = "\
time        The duration of one iteration, which covers many items if there is a figure for items/s.
items/s     Gets, puts or records per second.
";
const LEGEND: &str = "\
change      Speed relative to the previous run, in words from 10% on. Repeat a run to confirm it.
Figures are medians. A dash means that a figure is unknown or does not apply.
";

/// The benchmarks that have run between two readings of criterion's results.
#[derive(Debug)]
pub struct Summary<'a> {
    before: &'a [Run],
    runs: Vec<Run>,
}

impl<'a> Summary<'a> {
    /// Keeps those of `runs` that are not in `before`.
    pub fn new(before: &'a [Run], mut runs: Vec<Run>) -> Self {
        runs.retain(|run| find(before, &run.name).is_none_or(|last| last.finished != run.finished));
        Self { before, runs }
    }

    /// Whether no benchmark has run.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Explains the columns.
    pub fn legend(&self) -> String {
        let has_writes = self.runs.iter().any(|run| run.writes.is_some());
        let has_others = self.runs.iter().any(|run| run.writes.is_none());
        let others = if has_others { OTHER_LEGEND } else { "" };
        format!("{}{others}{LEGEND}", if has_writes { WRITE_LEGEND } else { "" })
    }

    fn write_cells(&self, run: &Run, writes: &Writes) -> [String; 6] {
        let baseline = writes.baseline.as_ref().and_then(|name| find(&self.runs, name));
        [
            rate(run, run.elements),
            rate(run, run.bytes / 1e6),
            if writes.is_durable { "yes" } else { "no" }.to_owned(),
            number(baseline.map_or(f64::NAN, |plain| plain.nanoseconds / run.nanoseconds)),
            number(writes.amplification),
            number(writes.megabytes.round()) + if writes.is_growing { " grows" } else { "" },
        ]
    }

    fn change(&self, run: &Run) -> String {
        let setup = |run: &Run| run.writes.as_ref().map(|writes| writes.setup.clone());
        let last = find(self.before, &run.name).filter(|last| setup(last) == setup(run));
        match last.map(|last| last.nanoseconds / run.nanoseconds - 1.0) {
            None => "-".to_owned(),
            Some(change) if change > NOISE => format!("{:.0}% faster", change * 100.0),
            Some(change) if change < -NOISE => format!("{:.0}% slower", change * -100.0),
            Some(change) => format!("{:+.0}%", change * 100.0),
        }
    }

    fn row(&self, name: &str, cells: &[impl fmt::Display], change: &str) -> String {
        let width = self.runs.iter().map(|run| run.name.chars().count()).max().unwrap_or_default();
        let cells: String = cells.iter().map(|cell| format!(" {cell:>10}")).collect();
        format!("  {name:<width$}{cells}  {change}")
    }
}

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all: Vec<_> =
            self.runs.iter().filter_map(|run| Some((run, run.writes.as_ref()?))).collect();
        // A baseline runs next to the benchmark that needs it, but is listed with its own group.
        all.sort_by_key(|(run, writes)| {
            (writes.baseline.as_ref() == Some(&run.name)).then_some(run.bytes as u64)
        });
        if !all.is_empty() {
            writeln!(f, "\n{}", self.row("", &WRITE_COLUMNS, "change"))?;
        }
        for group in all.chunk_by(|(_, a), (_, b)| a.description == b.description) {
            writeln!(f, "{}", group[0].1.description)?;
            for (run, writes) in group {
                let cells = self.write_cells(run, writes);
                writeln!(f, "{}", self.row(&run.name, &cells, &self.change(run)))?;
            }
        }
        if all.len() < self.runs.len() {
            writeln!(f, "\n{}", self.row("", &OTHER_COLUMNS, "change"))?;
        }
        for run in self.runs.iter().filter(|run| run.writes.is_none()) {
            let cells = [time(run), rate(run, run.elements), rate(run, run.bytes / 1e6)];
            writeln!(f, "{}", self.row(&run.name, &cells, &self.change(run)))?;
        }
        Ok(())
    }
}

fn find<'a>(runs: &'a [Run], name: &str) -> Option<&'a Run> {
    runs.iter().find(|run| run.name == name)
}

fn rate(run: &Run, per_iteration: f64) -> String {
    number(per_iteration * 1e9 / run.nanoseconds)
}

fn time(run: &Run) -> String {
    let mut units = [(1e9, "s"), (1e6, "ms"), (1e3, "µs")].into_iter();
    let (scale, unit) = units.find(|(scale, _)| run.nanoseconds >= *scale).unwrap_or((1.0, "ns"));
    format!("{} {unit}", number(run.nanoseconds / scale))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::{Duration, SystemTime};

    use serde_json::json;

    use super::*;
    use crate::results::read;

    fn run(dir: &Path, second: u64, name: &str, nanoseconds: f64) {
        let new = dir.join(name).join("new");
        fs::create_dir_all(&new).unwrap();
        let throughput = json!({"ElementsAndBytes": {"elements": 8, "bytes": 1024}});
        let benchmark = json!({"full_id": name, "throughput": throughput});
        fs::write(new.join("benchmark.json"), benchmark.to_string()).unwrap();
        let estimates = json!({"median": {"point_estimate": nanoseconds}});
        fs::write(new.join("estimates.json"), estimates.to_string()).unwrap();
        // Two files written in quick succession may have the same modification time.
        let file = fs::File::options().write(true).open(new.join("estimates.json")).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second)).unwrap();
    }

    fn describe(dir: &Path, name: &str, setup: &str) {
        let (description, setup) = (format!("About {name}"), setup.to_owned());
        let baseline = Some("plain".to_owned());
        let (megabytes, is_growing) =
            if name == "plain" { (f64::NAN, false) } else { (99.7, setup == "xfs") };
        let writes = Writes {
            description,
            is_durable: true,
            baseline,
            amplification: 4.5,
            megabytes,
            is_growing,
            setup,
        };
        writes.save(dir, name).unwrap();
    }

    fn lines(before: &[Run], dir: &Path) -> Vec<String> {
        let table = Summary::new(before, read(dir)).to_string();
        table.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
    }

    #[test]
    fn new_results_are_compared_with_their_baseline_and_the_previous_run() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        assert!(read(&dir.join("nothing yet")).is_empty());
        run(dir, 1, "wal", 80_000.0);
        run(dir, 2, "not repeated", 7.0);
        ["wal", "plain"].iter().for_each(|name| describe(dir, name, "ext4"));
        let before = read(dir);
        run(dir, 3, "plain", 125_000.0);
        run(dir, 4, "wal", 100_000.0);
        run(dir, 5, "read", 2_500.0);
        let expected = [
            "",
            "writes/s MB/s durable vs. plain disk bytes space, MB change",
            "About wal",
            "wal 80,000 10.2 yes 1.25 4.50 100 20% slower",
            "About plain",
            "plain 64,000 8.19 yes 1 4.50 - -",
            "",
            "time items/s MB/s change",
            "read 2.50 µs 3,200,000 410 -",
        ];
        assert_eq!(lines(&before, dir), expected);

        // Neither an earlier baseline nor a run on another volume is comparable.
        let before = read(dir);
        run(dir, 6, "wal", 100_000.0);
        describe(dir, "wal", "xfs");
        assert_eq!(lines(&before, dir)[3..], ["wal 80,000 10.2 yes - 4.50 100 grows -"]);
    }
}
