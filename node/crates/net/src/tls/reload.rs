//! Certificate reload: a value that is loaded from files, and reloaded when they change.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, SystemTime};

use super::TlsError;

/// A file that was modified this recently can change again without getting a new modification
/// time, so the next check reads it again.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The size limit of a file. A revocation list of a million entries fits.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The content of a file.
#[derive(Hash)]
pub(super) struct File {
    /// The flag and the path, for messages.
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
}

/// A set of files, and the value that was last loaded from them.
pub(super) struct Reloadable<T> {
    /// The flag and the path of each file.
    paths: Vec<(String, String)>,
    load: fn(&[File]) -> Result<T, String>,
    value: Option<T>,
    /// The modification times and sizes at the last read.
    stamps: Vec<Option<(SystemTime, u64)>>,
    /// A hash of the result of the last read. The content is not kept, because it may be a key.
    digest: u64,
    is_settled: bool,
}

impl<T> Reloadable<T> {
    /// Does not read the files; [`Reloadable::refresh`] does.
    pub(super) fn new(
        paths: Vec<(String, String)>,
        load: fn(&[File]) -> Result<T, String>,
    ) -> Self {
        Self { paths, load, value: None, stamps: Vec::new(), digest: 0, is_settled: false }
    }

    /// The value, if the files were ever valid.
    pub(super) const fn value(&self) -> Option<&T> {
        self.value.as_ref()
    }

    /// Drops the value until the files change and are valid.
    pub(super) fn clear(&mut self) {
        self.value = None;
    }

    /// The path of the first file.
    pub(super) fn path(&self) -> &str {
        self.paths.first().map_or("", |(_, path)| path)
    }

    /// Reloads the value if the files have changed. Returns whether it did.
    ///
    /// # Errors
    /// The changed files are invalid. The old value is kept, and each change is reported once.
    pub(super) fn refresh(&mut self) -> Result<bool, TlsError> {
        let stamps: Vec<_> = self.paths.iter().map(|(_, path)| stamp(path)).collect();
        if self.is_settled && stamps == self.stamps {
            return Ok(false);
        }
        let now = SystemTime::now();
        let is_old = |(changed, _): (SystemTime, u64)| {
            now.duration_since(changed).is_ok_and(|age| age > SETTLE_TIME)
        };
        self.is_settled = stamps.iter().all(|stamp| stamp.is_none_or(is_old));
        self.stamps = stamps;
        let files = self.paths.iter().map(read).collect::<Result<Vec<_>, _>>();
        // An error can go away without a new modification time, as after `chmod`.
        self.is_settled &= files.is_ok();
        let mut hasher = DefaultHasher::new();
        files.hash(&mut hasher);
        // Zero stands for files that were never read.
        let digest = hasher.finish().max(1);
        if digest == self.digest {
            return Ok(false);
        }
        self.digest = digest;
        let files = files.map_err(|(paths, why)| TlsError::for_files(&[paths], why))?;
        self.value =
            Some((self.load)(&files).map_err(|why| TlsError::for_files(&self.paths, why))?);
        Ok(true)
    }
}

fn stamp(path: &str) -> Option<(SystemTime, u64)> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}

fn read(paths: &(String, String)) -> Result<File, ((String, String), String)> {
    let (flag, path) = paths;
    let result = revd_files::read_text(path.as_ref(), FILE_BYTES_MAX)
        .map(|bytes| File { name: format!("{flag} {path}"), bytes: bytes.to_vec() });
    result.map_err(|error| (paths.clone(), error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value that is the length of its file, which must not be empty.
    fn length(files: &[File]) -> Result<usize, String> {
        if files[0].bytes.is_empty() {
            Err("it is empty".to_owned())
        } else {
            Ok(files[0].bytes.len())
        }
    }

    #[test]
    fn a_file_that_becomes_invalid_keeps_its_value_and_is_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a").display().to_string();
        let mut file = Reloadable::new(vec![("--a-file".to_owned(), path.clone())], length);
        let why = file.refresh().unwrap_err().to_string();
        assert!(why.starts_with(&format!("cannot use --a-file {path}: No such file")), "{why}");
        assert!(matches!(file.refresh(), Ok(false)) && file.value().is_none());
        std::fs::write(&path, "abc").unwrap();
        assert!(matches!(file.refresh(), Ok(true)));
        assert!(matches!(file.refresh(), Ok(false)), "it is read again, and is the same");
        std::fs::write(&path, "").unwrap();
        assert!(file.refresh().is_err());
        assert!(matches!(file.refresh(), Ok(false)));
        assert_eq!(file.value(), Some(&3));
        // A change of the same size, possibly with the same modification time.
        std::fs::write(&path, "abcd").unwrap();
        assert!(matches!(file.refresh(), Ok(true)));
        std::fs::write(&path, "efgh").unwrap();
        assert!(matches!(file.refresh(), Ok(true)));
    }

    #[test]
    fn a_file_beyond_the_limit_is_rejected() {
        let large = tempfile::NamedTempFile::new().unwrap();
        large.as_file().set_len(FILE_BYTES_MAX as u64 + 1).unwrap();
        let paths = vec![("--a-file".to_owned(), large.path().display().to_string())];
        let why = Reloadable::new(paths, length).refresh().unwrap_err().to_string();
        assert!(why.ends_with("it is longer than 64 MiB"), "{why}");
    }
}
