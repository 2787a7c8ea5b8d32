//! `--log-outputs`: parses and opens the destinations of log lines.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::journal::{self, Journal};
use super::rotation::{InvalidRotation, RotatingFile, Rotation};

/// The destinations of log lines. Every line goes to all of them. The default is stderr.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outputs {
    outputs: Vec<Output>,
    rotation: Option<Rotation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Output {
    Stderr,
    Stdout,
    Journal,
    File(PathBuf),
}

/// Why the log outputs or their rotation settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOutputs {
    /// An output is a URL with a scheme other than `file`.
    #[error(
        "{0:?} is not a valid log output; expected stderr, stdout, systemd/journal or a file \
         path, such as /var/log/revd.log"
    )]
    Scheme(String),
    /// Rotation is enabled, but the number of file outputs is not one.
    #[error(
        "log rotation needs exactly one file among the log outputs, such as /var/log/revd.log; \
         found {0}"
    )]
    Files(usize),
    /// The rotation settings are invalid.
    #[error(transparent)]
    Rotation(#[from] InvalidRotation),
}

/// A log output cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot open log output {}: {source}", place.display())]
pub struct Unusable {
    /// The path of the file, or of the journal's socket.
    pub place: PathBuf,
    /// The underlying I/O error.
    #[source]
    pub source: io::Error,
}

impl Default for Outputs {
    fn default() -> Outputs {
        Outputs { outputs: vec![Output::Stderr], rotation: None }
    }
}

impl Outputs {
    /// Parses the value of `--log-outputs`: a comma-separated list of `stderr` (or `default`),
    /// `stdout`, `systemd/journal` and file paths. An empty string means the default.
    ///
    /// # Errors
    /// [`InvalidOutputs::Scheme`] for an unsupported URL.
    pub fn parse(text: &str) -> Result<Outputs, InvalidOutputs> {
        let mut outputs = Vec::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let output = match name.strip_prefix("file://").unwrap_or(name) {
                "default" | "stderr" => Output::Stderr,
                "stdout" => Output::Stdout,
                "systemd/journal" => Output::Journal,
                path if path.contains("://") => {
                    return Err(InvalidOutputs::Scheme(name.to_owned()));
                }
                path => Output::File(PathBuf::from(path)),
            };
            if !outputs.contains(&output) {
                outputs.push(output);
            }
        }
        if outputs.is_empty() {
            return Ok(Outputs::default());
        }
        Ok(Outputs { outputs, rotation: None })
    }

    /// Enables rotation of the single file output. `settings` is the JSON object of
    /// `--log-rotation-config-json`: `maxsize` in MiB, `maxage` in days, `maxbackups`, `localtime`
    /// and `compress`.
    ///
    /// # Errors
    /// There is not exactly one file output, or the settings are invalid.
    pub fn rotated(self, settings: &str) -> Result<Outputs, InvalidOutputs> {
        let files = self.outputs.iter().filter(|output| matches!(output, Output::File(_))).count();
        if files != 1 {
            return Err(InvalidOutputs::Files(files));
        }
        Ok(Outputs { rotation: Some(Rotation::parse(settings)?), ..self })
    }

    /// Opens all outputs.
    pub(crate) fn open(&self) -> Result<Sinks, Unusable> {
        let mut sinks = Sinks { journal: None, streams: FanOut(Vec::new()) };
        for output in &self.outputs {
            let stream: Box<dyn Write + Send> = match output {
                Output::Stderr => Box::new(io::stderr()),
                Output::Stdout => Box::new(io::stdout()),
                Output::File(path) => {
                    let file = self.file(path);
                    let file = file.map_err(|source| Unusable { place: path.clone(), source })?;
                    let (outputs, path) = (self.clone(), path.clone());
                    Box::new(LogFile { file, outputs, path, opened: REOPENINGS.load(Relaxed) })
                }
                Output::Journal => {
                    let place = PathBuf::from(journal::SOCKET_PATH);
                    let journal = Journal::connect(&place);
                    sinks.journal = Some(journal.map_err(|source| Unusable { place, source })?);
                    continue;
                }
            };
            sinks.streams.0.push(stream);
        }
        Ok(sinks)
    }

    fn file(&self, path: &Path) -> io::Result<Box<dyn Write + Send>> {
        if let Some(rotation) = &self.rotation {
            if let Some(directory) = path.parent() {
                std::fs::create_dir_all(directory)?;
            }
            let file = append(path)?;
            // Never rotate a device or a pipe, such as /dev/null: it has no size, and must not be
            // renamed.
            if file.metadata()?.is_file() {
                return Ok(Box::new(RotatingFile::new(path, file, rotation)?));
            }
        }
        Ok(Box::new(append(path)?))
    }
}

static REOPENINGS: AtomicU64 = AtomicU64::new(0);

/// Has each log file opened again before its next line, because logrotate may have moved it.
pub(crate) fn reopen() {
    REOPENINGS.fetch_add(1, Relaxed);
}

struct LogFile {
    file: Box<dyn Write + Send>,
    outputs: Outputs,
    path: PathBuf,
    /// The value of [`REOPENINGS`] when it was opened.
    opened: u64,
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let wanted = REOPENINGS.load(Relaxed);
        // If the path cannot be opened, the lines keep going to the old file.
        if std::mem::replace(&mut self.opened, wanted) != wanted
            && let Ok(file) = self.outputs.file(&self.path)
        {
            self.file = file;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Opens a file for appending, and creates it if necessary.
pub(super) fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

/// The open outputs.
pub(crate) struct Sinks {
    pub(crate) journal: Option<Journal>,
    pub(crate) streams: FanOut,
}

/// Writes the same bytes to several streams. A failure of one stream does not affect the others.
pub(crate) struct FanOut(Vec<Box<dyn Write + Send>>);

impl Write for FanOut {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for stream in &mut self.0 {
            // There is nowhere to report a failure to write a log line.
            drop(Blocking(stream).write_all(bytes));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.iter_mut().try_for_each(|stream| stream.flush())
    }
}

/// Retries a write that would block. The parent process may have made stderr non-blocking, and a
/// slow reader must not cause lost or torn lines.
struct Blocking<W>(W);

impl<W: Write> Write for Blocking<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.0.write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    std::thread::sleep(std::time::Duration::from_millis(1));
                }
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Vec<Output> {
        Outputs::parse(text).unwrap().outputs
    }

    #[test]
    fn outputs_parse_from_the_flag_value() {
        let file = |path| Output::File(PathBuf::from(path));
        assert_eq!(parse(""), [Output::Stderr]);
        assert_eq!(parse("default"), [Output::Stderr]);
        assert_eq!(
            parse(" stdout, default,stderr ,/dev/null,systemd/journal,log,"),
            [Output::Stdout, Output::Stderr, file("/dev/null"), Output::Journal, file("log")]
        );
        assert_eq!(parse("file:///var/log/x"), [file("/var/log/x")]);
        let error = Outputs::parse("stderr,syslog://host").unwrap_err().to_string();
        assert!(error.starts_with("\"syslog://host\" is not a valid log output"), "{error}");
    }

    #[test]
    fn only_one_file_can_be_rotated() {
        for (text, files) in [("stderr", 0), ("a,b", 2)] {
            let error = Outputs::parse(text).unwrap().rotated("");
            assert_eq!(error, Err(InvalidOutputs::Files(files)));
        }
        assert!(Outputs::parse("stderr,a").unwrap().rotated("{}").is_ok());
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /dev/full")]
    fn every_output_gets_every_line() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().join("a"), dir.path().join("b")];
        std::fs::write(&paths[0], "earlier\n").unwrap();
        let text = format!("{},/dev/full,{}", paths[0].display(), paths[1].display());
        let mut sinks = Outputs::parse(&text).unwrap().open().unwrap();
        // Writing to /dev/full fails, which must not affect the output after it.
        sinks.streams.write_all(b"line\n").unwrap();
        assert_eq!(std::fs::read_to_string(&paths[0]).unwrap(), "earlier\nline\n");
        assert_eq!(std::fs::read_to_string(&paths[1]).unwrap(), "line\n");
    }

    #[test]
    fn a_full_non_blocking_stream_loses_nothing() {
        let (writer, mut reader) = std::os::unix::net::UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        let reading = std::thread::spawn(move || io::copy(&mut reader, &mut io::sink()).unwrap());
        FanOut(vec![Box::new(writer)]).write_all(&vec![b'x'; 8 << 20]).unwrap();
        assert_eq!(reading.join().unwrap(), 8 << 20);
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_named_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("absent/log");
        let outputs = Outputs::parse(path.to_str().unwrap()).unwrap();
        let error = outputs.open().map(drop).unwrap_err().to_string();
        let expected = format!("cannot open log output {}: No such file", path.display());
        assert!(error.starts_with(&expected), "{error}");
        // With rotation, a missing parent directory is created, as in etcd.
        assert!(outputs.rotated("").unwrap().open().is_ok());
        assert!(path.exists());
    }
}
