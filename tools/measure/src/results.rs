//! Reads the results that criterion saves, and stores beside them what criterion does not know
//! about a write benchmark.

use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use serde_json::{Map, Value, json};

/// The file in criterion's output directory that holds the [`Writes`] of each benchmark.
const WRITES_FILE: &str = "writes.json";

/// The last run of one benchmark.
#[derive(Clone, Debug)]
pub struct Run {
    pub(crate) name: String,
    pub(crate) finished: SystemTime,
    /// The median time of an iteration.
    pub(crate) nanoseconds: f64,
    /// The number of items that an iteration handles, or NaN.
    pub(crate) elements: f64,
    /// The number of bytes that an iteration handles, or NaN.
    pub(crate) bytes: f64,
    pub(crate) writes: Option<Writes>,
}

/// The further properties of a write benchmark.
#[derive(Clone, Debug)]
pub struct Writes {
    /// What the benchmarks of its group do.
    pub description: String,
    /// Whether a write is durable when it completes.
    pub is_durable: bool,
    /// The benchmark that writes and syncs the same bytes to a plain file.
    pub baseline: Option<String>,
    /// The bytes written to the device for each payload byte, or NaN.
    pub amplification: f64,
    /// The most disk space of the store, in MB, or NaN.
    pub megabytes: f64,
    /// Whether that space was not level.
    pub is_growing: bool,
    /// The build profile and the volume. Only runs with the same setup are compared.
    pub setup: String,
}

impl Writes {
    /// Stores the properties of the benchmark `name`.
    ///
    /// # Errors
    /// If criterion's output directory `dir` is not writable.
    pub fn save(&self, dir: &Path, name: &str) -> io::Result<()> {
        let mut all = read_object(&dir.join(WRITES_FILE));
        let properties = json!({
            "description": self.description,
            "durable": self.is_durable,
            "baseline": self.baseline,
            "amplification": self.amplification,
            "megabytes": self.megabytes,
            "growing": self.is_growing,
            "setup": self.setup,
        });
        all.insert(name.to_owned(), properties);
        fs::create_dir_all(dir)?;
        fs::write(dir.join(WRITES_FILE), Value::Object(all).to_string())
    }

    fn parse(saved: &Value) -> Option<Self> {
        let text = |name: &str| saved[name].as_str().map(str::to_owned);
        Some(Self {
            description: text("description")?,
            is_durable: saved["durable"].as_bool()?,
            baseline: text("baseline"),
            amplification: saved["amplification"].as_f64().unwrap_or(f64::NAN),
            megabytes: saved["megabytes"].as_f64().unwrap_or(f64::NAN),
            is_growing: saved["growing"] == true,
            setup: text("setup")?,
        })
    }
}

/// Reads criterion's output directory, and returns the runs in the order in which they finished. A
/// benchmark with missing or unreadable files counts as never run.
pub fn read(dir: &Path) -> Vec<Run> {
    let writes = read_object(&dir.join(WRITES_FILE));
    let (mut runs, mut directories) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(directory) = directories.pop() {
        runs.extend(read_run(&directory.join("new"), &writes));
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        directories.extend(children.map(|entry| entry.path()));
    }
    runs.sort_by_key(|run| run.finished);
    runs
}

fn read_run(dir: &Path, writes: &Map<String, Value>) -> Option<Run> {
    let estimates = dir.join("estimates.json");
    let benchmark = Value::Object(read_object(&dir.join("benchmark.json")));
    let (name, throughput) = (benchmark["full_id"].as_str()?, &benchmark["throughput"]);
    let amount = |unit: &str| {
        let combined = &throughput["ElementsAndBytes"][unit.to_lowercase()];
        throughput[unit].as_f64().or(combined.as_f64()).unwrap_or(f64::NAN)
    };
    Some(Run {
        name: name.to_owned(),
        finished: estimates.metadata().and_then(|file| file.modified()).ok()?,
        nanoseconds: read_object(&estimates).get("median")?["point_estimate"].as_f64()?,
        elements: amount("Elements"),
        bytes: amount("Bytes"),
        writes: writes.get(name).and_then(Writes::parse),
    })
}

fn read_object(path: &Path) -> Map<String, Value> {
    serde_json::from_slice(&fs::read(path).unwrap_or_default()).unwrap_or_default()
}
