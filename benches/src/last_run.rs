//! Reads the results that criterion saves for each benchmark, and prints a table that compares two
//! runs.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use serde_json::{Map, Value};

/// Relative changes below this threshold also occur between two runs of the same binary.
const NOISE: f64 = 0.1;

/// The file in criterion's output directory that holds the write amplification of each benchmark.
const AMPLIFICATION_FILE: &str = "write-amplification.json";

/// The last run of each benchmark, by its name.
#[derive(Clone, Debug, Default)]
pub struct Figures(BTreeMap<String, Figure>);

/// The last run of one benchmark.
#[derive(Clone, Debug, PartialEq)]
struct Figure {
    /// When it ran.
    written: SystemTime,
    /// The median of an iteration.
    nanoseconds: f64,
    /// What an iteration does: `Elements` or `Bytes`, and how many.
    work: Option<(String, f64)>,
    /// The bytes written to disk for each payload byte.
    amplification: Option<f64>,
}

impl Figures {
    /// Reads criterion's output directory. A benchmark with missing or unreadable files counts as
    /// never run.
    #[must_use]
    pub fn read(dir: &Path) -> Self {
        let mut figures = Self::default();
        figures.add(dir);
        let amplifications = amplifications(dir);
        for (name, figure) in &mut figures.0 {
            figure.amplification = amplifications.get(name).and_then(Value::as_f64);
        }
        figures
    }

    fn add(&mut self, dir: &Path) {
        self.0.extend(figure(&dir.join("new")));
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.add(&entry.path());
            }
        }
    }

    /// A table of the benchmarks that have run since `before` was read, in the order in which they
    /// ran.
    #[must_use]
    pub fn since(&self, before: &Self) -> String {
        let is_new = |name: &str, figure: &Figure| {
            before.0.get(name).is_none_or(|last| last.written != figure.written)
        };
        let mut rows: Vec<_> = self.0.iter().filter(|(name, now)| is_new(name, now)).collect();
        rows.sort_by_key(|(_, now)| now.written);
        let widest = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
        let row = |name: &str, cells: [&str; 5]| {
            let [time, rate, disk, last, change] = cells;
            format!("{name:<widest$}  {time:>9}  {rate:>10}  {disk:>12}  {last:>9}  {change}\n")
        };
        let mut table = row("", ["time", "per second", "disk/payload", "last run", "change"]);
        for (name, now) in rows {
            let last = before.0.get(name).map(|last| last.nanoseconds);
            let change = last.map_or(String::new(), |last| change(last, now.nanoseconds));
            let last = last.map_or("-".to_owned(), time);
            let disk = now.amplification.map_or(String::new(), three_digits);
            table += &row(name, [&time(now.nanoseconds), &now.rate(), &disk, &last, &change]);
        }
        table
    }
}

impl Figure {
    fn rate(&self) -> String {
        let Some((unit, count)) = &self.work else { return String::new() };
        let unit = if unit == "Bytes" { "B" } else { "" };
        let (rate, prefix) = match count / self.nanoseconds * 1e9 {
            rate if rate >= 1e9 => (rate / 1e9, "G"),
            rate if rate >= 1e6 => (rate / 1e6, "M"),
            rate if rate >= 1e3 => (rate / 1e3, "k"),
            rate => (rate, ""),
        };
        format!("{} {prefix}{unit}", three_digits(rate))
    }
}

/// Saves the bytes that a benchmark has written to disk for each payload byte, for [`Figures`].
///
/// # Errors
/// If criterion's output directory `dir` is not writable.
pub fn save_amplification(dir: &Path, name: &str, ratio: f64) -> io::Result<()> {
    let mut all = amplifications(dir);
    all.insert(name.to_owned(), ratio.into());
    fs::create_dir_all(dir)?;
    fs::write(dir.join(AMPLIFICATION_FILE), Value::Object(all).to_string())
}

fn amplifications(dir: &Path) -> Map<String, Value> {
    let file = fs::read(dir.join(AMPLIFICATION_FILE)).unwrap_or_default();
    serde_json::from_slice(&file).unwrap_or_default()
}

/// Reads the files that criterion wrote for one run.
fn figure(run: &Path) -> Option<(String, Figure)> {
    let json = |file| serde_json::from_slice::<Value>(&fs::read(run.join(file)).ok()?).ok();
    let (benchmark, estimates) = (json("benchmark.json")?, json("estimates.json")?);
    let work = benchmark["throughput"].as_object().and_then(|work| {
        let (unit, count) = work.iter().next()?;
        Some((unit.clone(), count.as_f64()?))
    });
    let figure = Figure {
        written: fs::metadata(run.join("estimates.json")).and_then(|file| file.modified()).ok()?,
        nanoseconds: estimates["median"]["point_estimate"].as_f64()?,
        work,
        amplification: None,
    };
    Some((benchmark["full_id"].as_str()?.to_owned(), figure))
}

fn time(nanoseconds: f64) -> String {
    let (time, unit) = match nanoseconds {
        time if time >= 1e9 => (time / 1e9, "s"),
        time if time >= 1e6 => (time / 1e6, "ms"),
        time if time >= 1e3 => (time / 1e3, "µs"),
        time => (time, "ns"),
    };
    format!("{} {unit}", three_digits(time))
}

fn three_digits(number: f64) -> String {
    let decimals = if number >= 99.95 { 0 } else { 1 + usize::from(number < 9.995) };
    format!("{number:.decimals$}")
}

fn change(last: f64, now: f64) -> String {
    let change = now / last - 1.0;
    let word = match change {
        change if change > NOISE => "  slower",
        change if change < -NOISE => "  faster",
        _ => "",
    };
    format!("{:+5.0} %{word}", change * 100.0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn run(dir: &Path, second: u64, name: &str, nanoseconds: f64) {
        let new = dir.join(name.replace('/', "_")).join("new");
        fs::create_dir_all(&new).expect("a directory");
        let benchmark = serde_json::json!({"full_id": name, "throughput": {"Elements": 50}});
        fs::write(new.join("benchmark.json"), benchmark.to_string()).expect("a file");
        let estimates = serde_json::json!({"median": {"point_estimate": nanoseconds}});
        fs::write(new.join("estimates.json"), estimates.to_string()).expect("a file");
        // Two files written in quick succession may have the same modification time.
        let file = fs::File::options().write(true).open(new.join("estimates.json"));
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
        file.and_then(|file| file.set_modified(time)).expect("a time");
    }

    #[test]
    fn the_table_compares_new_results_with_the_previous_run() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(Figures::read(&dir.path().join("nothing yet")).0.is_empty());
        run(dir.path(), 1, "wal/append", 1000.0);
        run(dir.path(), 2, "wal/left alone", 7.0);
        let before = Figures::read(dir.path());
        run(dir.path(), 3, "wal/append", 1250.0);
        run(dir.path(), 4, "wal/added", 99.96);
        fs::write(dir.path().join("wal_append/report.json"), "not a run").expect("a file");
        for (name, ratio) in [("wal/added", 9.0), ("wal/added", 1.5), ("wal/left alone", 3.0)] {
            save_amplification(dir.path(), name, ratio).expect("a file");
        }
        let table = Figures::read(dir.path()).since(&before);
        let rows: Vec<Vec<&str>> =
            table.lines().skip(1).map(|row| row.split_whitespace().collect()).collect();
        let append = ["wal/append", "1.25", "µs", "40.0", "M", "1.00", "µs", "+25", "%", "slower"];
        assert_eq!(rows, [&append[..], &["wal/added", "100", "ns", "500", "M", "1.50", "-"]]);
    }
}
