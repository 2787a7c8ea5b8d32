//! Log rotation: renames the log file at a size limit, and compresses or removes the rotated files.
//!
//! `revd.log` becomes `revd-2026-12-22T05-07-40.123.log`, with the time of the rotation, and
//! `….log.gz` after compression. etcd uses the same names, so existing log collectors find the
//! files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::outputs::append;

/// The default for `maxsize`.
const DEFAULT_SIZE_MIB: u64 = 100;

const MIB: u64 = 1024 * 1024;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The `strftime` format of the timestamp in a rotated file's name, and the pattern that recognizes
/// it (`0` matches any digit).
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const TIME_PATTERN: &str = "0000-00-00T00-00-00.000";

/// When to rotate the log file, and how long to keep rotated files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rotation {
    /// The size in bytes at which the file is rotated.
    size: u64,
    /// The age at which rotated files are removed. Zero means never.
    age: Duration,
    /// The number of rotated files to keep. 0 means all.
    backups: usize,
    /// Whether file names use local time instead of UTC.
    local_time: bool,
    /// Whether rotated files are compressed with gzip.
    compress: bool,
}

/// Why the log rotation settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRotation {
    /// The text is not a JSON object.
    #[error("invalid log rotation settings: {0}; expected JSON such as {{\"maxsize\": 100}}")]
    Malformed(String),
    /// A key has an invalid value.
    #[error("log rotation setting {key} is {found}; expected {wanted}")]
    Value {
        /// The key.
        key: String,
        /// The invalid value, as JSON.
        found: String,
        /// A description of the expected value.
        wanted: &'static str,
    },
}

impl Rotation {
    /// Parses the JSON settings. As in etcd, missing keys get their defaults and unknown keys are
    /// ignored.
    pub(crate) fn parse(text: &str) -> Result<Rotation, InvalidRotation> {
        let text = if text.trim().is_empty() { "{}" } else { text };
        let malformed = |why: String| InvalidRotation::Malformed(why);
        let value: Value =
            serde_json::from_str(text).map_err(|error| malformed(format!("{text:?}: {error}")))?;
        let Value::Object(keys) = value else { return Err(malformed(format!("found {value}"))) };
        let (mut size, mut days, mut backups) = (0, 0, 0);
        let (mut local_time, mut compress) = (false, false);
        for (key, value) in &keys {
            match key.to_ascii_lowercase().as_str() {
                "maxsize" => size = number(key, value, "a number of megabytes, such as 100")?,
                "maxage" => days = number(key, value, "a number of days, such as 7")?,
                "maxbackups" => backups = number(key, value, "a number of files, such as 5")?,
                "localtime" => local_time = boolean(key, value)?,
                "compress" => compress = boolean(key, value)?,
                _ => {}
            }
        }
        let size = if size == 0 { DEFAULT_SIZE_MIB } else { u64::from(size) };
        let (size, age) = (size * MIB, DAY * days);
        Ok(Rotation { size, age, backups: backups as usize, local_time, compress })
    }

    /// Whether rotated files are ever compressed or removed.
    fn needs_cleanup(&self) -> bool {
        self.compress || self.backups > 0 || !self.age.is_zero()
    }
}

/// Reads a non-negative integer, which may be quoted.
fn number(key: &str, value: &Value, wanted: &'static str) -> Result<u32, InvalidRotation> {
    let number = match value {
        Value::Null => Some(0),
        Value::String(text) => text.trim().parse().ok(),
        other => other.as_u64().and_then(|number| u32::try_from(number).ok()),
    };
    number.ok_or_else(|| invalid(key, value, wanted))
}

fn boolean(key: &str, value: &Value) -> Result<bool, InvalidRotation> {
    let boolean = match value {
        Value::Null => Some(false),
        Value::String(text) => text.trim().parse().ok(),
        other => other.as_bool(),
    };
    boolean.ok_or_else(|| invalid(key, value, "true or false"))
}

fn invalid(key: &str, value: &Value, wanted: &'static str) -> InvalidRotation {
    InvalidRotation::Value { key: key.to_owned(), found: value.to_string(), wanted }
}

/// The current log file, which is rotated before a line would exceed the size limit.
///
/// If rotation fails, the line is written to the same file, and the next line retries.
pub(super) struct RotatingFile {
    file: File,
    size: u64,
    names: FileNames,
    rotation: Rotation,
    /// Wakes the thread that compresses and removes rotated files.
    cleanup: Option<SyncSender<()>>,
}

impl RotatingFile {
    /// `file` must be the open file at `path`.
    pub(super) fn new(path: &Path, file: File, rotation: &Rotation) -> io::Result<RotatingFile> {
        let names = FileNames::of(path);
        let size = file.metadata()?.len();
        let cleanup = if rotation.needs_cleanup() {
            Some(start_cleanup_thread(&names, rotation)?)
        } else {
            None
        };
        Ok(RotatingFile { file, size, names, rotation: rotation.clone(), cleanup })
    }

    fn rotate(&mut self) -> io::Result<()> {
        let zone = if self.rotation.local_time { TimeZone::system() } else { TimeZone::UTC };
        let time = Timestamp::now().to_zoned(zone).strftime(TIME_FORMAT).to_string();
        let old = self.names.old(&time);
        if old.exists() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        match fs::rename(&self.names.path, old) {
            // Another process has moved or removed the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            outcome => outcome?,
        }
        let next = append(&self.names.path)?;
        // The new file gets the same permissions as the previous one.
        drop(next.set_permissions(self.file.metadata()?.permissions()));
        (self.size, self.file) = (next.metadata()?.len(), next);
        if let Some(cleanup) = &self.cleanup {
            // If the channel is full, a cleanup is already pending.
            let _ = cleanup.try_send(());
        }
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.size > 0 && self.size + bytes.len() as u64 > self.rotation.size {
            drop(self.rotate());
        }
        let written = self.file.write(bytes)?;
        self.size += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The names of a log file and of its rotated files.
#[derive(Clone)]
struct FileNames {
    path: PathBuf,
    /// The parts of a rotated file's name in front of and after the timestamp.
    prefix: String,
    suffix: String,
}

impl FileNames {
    fn of(path: &Path) -> FileNames {
        let text = |part: Option<&std::ffi::OsStr>| {
            part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
        };
        let prefix = text(path.file_stem()) + "-";
        let suffix =
            path.extension().map(|suffix| format!(".{}", text(Some(suffix)))).unwrap_or_default();
        FileNames { path: path.to_owned(), prefix, suffix }
    }

    fn old(&self, time: &str) -> PathBuf {
        self.path.with_file_name(format!("{}{time}{}", self.prefix, self.suffix))
    }

    /// The timestamp in `name`, or `None` if it is not the name of a rotated file.
    fn time<'a>(&self, name: &'a str) -> Option<&'a str> {
        let name = name.strip_suffix(".gz").unwrap_or(name);
        let time = name.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)?;
        let matches = |(found, form): (char, char)| match form {
            '0' => found.is_ascii_digit(),
            other => found == other,
        };
        (time.len() == TIME_PATTERN.len() && time.chars().zip(TIME_PATTERN.chars()).all(matches))
            .then_some(time)
    }
}

/// Starts the thread that removes and compresses rotated files, once at startup and after every
/// rotation. Compression takes seconds, and must not block logging.
fn start_cleanup_thread(names: &FileNames, rotation: &Rotation) -> io::Result<SyncSender<()>> {
    let (wake, wakeups): (_, Receiver<()>) = sync_channel(1);
    let (names, rotation) = (names.clone(), rotation.clone());
    // This cannot fail: the channel is empty.
    let _ = wake.try_send(());
    std::thread::Builder::new().name("revd-rotation".to_owned()).spawn(move || {
        while wakeups.recv().is_ok() {
            // After a failure, the next cleanup retries.
            drop(clean_up(&names, &rotation, SystemTime::now()));
        }
    })?;
    Ok(wake)
}

/// Removes the rotated files that exceed the count or age limit, and compresses the rest if
/// configured.
fn clean_up(names: &FileNames, rotation: &Rotation, now: SystemTime) -> io::Result<()> {
    let directory = names.path.parent().filter(|directory| !directory.as_os_str().is_empty());
    let mut old = Vec::new();
    for entry in fs::read_dir(directory.unwrap_or(Path::new(".")))? {
        let entry = entry?;
        if let Some(time) = entry.file_name().to_str().and_then(|name| names.time(name)) {
            old.push((time.to_owned(), entry.path()));
        }
    }
    // Sort newest first. After an interrupted compression a file exists in both forms. The
    // uncompressed, complete one sorts first and survives the deduplication.
    old.sort_unstable_by(|(a, x), (b, y)| b.cmp(a).then_with(|| x.cmp(y)));
    old.dedup_by(|(a, _), (b, _)| a == b);
    for (position, (_, path)) in old.iter().enumerate() {
        let age = now.duration_since(fs::metadata(path)?.modified()?).unwrap_or_default();
        let too_many = rotation.backups > 0 && position >= rotation.backups;
        if too_many || !rotation.age.is_zero() && age > rotation.age {
            fs::remove_file(path)?;
        } else if rotation.compress && path.extension().is_none_or(|suffix| suffix != "gz") {
            compress(path)?;
        }
    }
    Ok(())
}

/// Replaces a file with a gzip copy that has the same modification time and permissions.
fn compress(path: &Path) -> io::Result<()> {
    let mut plain = File::open(path)?;
    let metadata = plain.metadata()?;
    let mut name = path.as_os_str().to_owned();
    name.push(".gz");
    let mut compressed = GzEncoder::new(File::create(name)?, Compression::default());
    compressed.get_ref().set_permissions(metadata.permissions())?;
    io::copy(&mut plain, &mut compressed)?;
    compressed.finish()?.set_modified(metadata.modified()?)?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    fn names_in(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name();
        let mut names: Vec<_> = entries.map(|entry| name(entry).into_string().unwrap()).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn settings_parse_from_etcd_json() {
        let text = r#"{"maxsize": 7, "maxage": 2, "maxbackups": "3", "localtime": true,
                       "compress": true, "filename": "x"}"#;
        let expected =
            Rotation { size: 7 * MIB, age: 2 * DAY, backups: 3, local_time: true, compress: true };
        assert_eq!(Rotation::parse(text), Ok(expected));
        let default = Rotation::parse("{\"maxsize\": 0}").unwrap();
        assert_eq!((default.size, default.needs_cleanup()), (100 * MIB, false));
        for (text, reason) in [
            ("{\"maxsize\": \"7 MB\"}", "log rotation setting maxsize is \"7 MB\"; expected a num"),
            ("{\"MaxAge\": -1}", "log rotation setting MaxAge is -1; expected a number of days"),
            ("{\"compress\": 1}", "log rotation setting compress is 1; expected true or false"),
            ("maxsize=7", "invalid log rotation settings: \"maxsize=7\": expected value at line 1"),
            ("[]", "invalid log rotation settings: found []; expected JSON such as {\"maxsize\""),
        ] {
            let invalid = Rotation::parse(text).unwrap_err().to_string();
            assert!(invalid.starts_with(reason), "{invalid}");
        }
    }

    #[test]
    fn a_full_file_is_rotated_without_torn_or_lost_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("revd.log");
        let rotation = Rotation { size: 1_000, ..Rotation::parse("{}").unwrap() };
        let mut log = RotatingFile::new(&path, append(&path).unwrap(), &rotation).unwrap();
        for n in 0..400 {
            log.write_all(format!("line {n:03}\n").as_bytes()).unwrap();
        }
        let names = names_in(dir.path());
        assert!(names.len() > 1 && names.contains(&"revd.log".to_owned()), "{names:?}");
        // `-` sorts before `.`, so the current file comes last.
        let texts = names.iter().map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
        let expected: String = (0..400).map(|n| format!("line {n:03}\n")).collect();
        assert_eq!(texts.collect::<String>(), expected);
    }

    #[test]
    fn rotated_files_are_compressed_and_eventually_removed() {
        let dir = tempfile::tempdir().unwrap();
        let names = FileNames::of(&dir.path().join("revd.log"));
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        for day in 1..=4 {
            write(&format!("revd-2026-12-0{day}T00-00-00.000.log"), &format!("day {day}"));
        }
        // The partial result of an interrupted compression, and files that are not rotated logs.
        write("revd-2026-12-04T00-00-00.000.log.gz", "half");
        write("revd-old.log", "");
        write("revd.log", "");
        let rotation = Rotation::parse("{\"maxbackups\": 2, \"maxage\": 1, \"compress\": true}");
        let rotation = rotation.unwrap();
        clean_up(&names, &rotation, SystemTime::now()).unwrap();
        let newest = "revd-2026-12-04T00-00-00.000.log.gz";
        assert_eq!(
            names_in(dir.path()),
            ["revd-2026-12-03T00-00-00.000.log.gz", newest, "revd-old.log", "revd.log"]
        );
        let mut text = String::new();
        let compressed = File::open(dir.path().join(newest)).unwrap();
        flate2::read::GzDecoder::new(compressed).read_to_string(&mut text).unwrap();
        assert_eq!(text, "day 4");
        clean_up(&names, &rotation, SystemTime::now() + 2 * DAY).unwrap();
        assert_eq!(names_in(dir.path()), ["revd-old.log", "revd.log"]);
    }
}
