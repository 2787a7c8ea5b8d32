//! Where the lines of the log go.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::journal::{self, Journal};
use super::rotation::{InvalidRotation, Rotated, Rotation};

/// Where the lines of the log go: all of these places get each line. By default it is stderr alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outputs {
    places: Vec<Place>,
    rotation: Option<Rotation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Stderr,
    Stdout,
    Journal,
    File(PathBuf),
}

/// Why a text does not say where the log goes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidOutputs {
    /// A place is a URL of some service.
    #[error(
        "{0:?} is no place for the log: it must be stderr, stdout, systemd/journal or the path of \
         a file, such as /var/log/revd.log"
    )]
    Scheme(String),
    /// There is not exactly one file to rotate.
    #[error(
        "log rotation needs exactly one file among the log outputs, such as /var/log/revd.log; \
         there are {0}"
    )]
    Files(usize),
    /// The settings of the rotation are malformed.
    #[error(transparent)]
    Rotation(#[from] InvalidRotation),
}

/// A place for the log cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the log to {}: {source}", place.display())]
pub struct Unusable {
    /// The path of the file, or of the journal's socket.
    pub place: PathBuf,
    /// The error of the system.
    #[source]
    pub source: io::Error,
}

impl Default for Outputs {
    fn default() -> Outputs {
        Outputs { places: vec![Place::Stderr], rotation: None }
    }
}

impl Outputs {
    /// Reads a list with commas, as `--log-outputs` has it: `stderr` or `default`, `stdout`,
    /// `systemd/journal`, and paths of files. An empty text means the default.
    ///
    /// # Errors
    /// [`InvalidOutputs::Scheme`].
    pub fn parse(text: &str) -> Result<Outputs, InvalidOutputs> {
        let mut places = Vec::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let place = match name.strip_prefix("file://").unwrap_or(name) {
                "default" | "stderr" => Place::Stderr,
                "stdout" => Place::Stdout,
                "systemd/journal" => Place::Journal,
                path if path.contains("://") => {
                    return Err(InvalidOutputs::Scheme(name.to_owned()));
                }
                path => Place::File(PathBuf::from(path)),
            };
            if !places.contains(&place) {
                places.push(place);
            }
        }
        if places.is_empty() {
            return Ok(Outputs::default());
        }
        Ok(Outputs { places, rotation: None })
    }

    /// The same places, with the one file among them rotated. `settings` is a JSON object, as
    /// `--log-rotation-config-json` has it: `maxsize` in MB, `maxage` in days, `maxbackups`,
    /// `localtime` and `compress`.
    ///
    /// # Errors
    /// [`InvalidOutputs`], if there is not exactly one file or the settings are malformed.
    pub fn rotated(self, settings: &str) -> Result<Outputs, InvalidOutputs> {
        let files = self.places.iter().filter(|place| matches!(place, Place::File(_))).count();
        if files != 1 {
            return Err(InvalidOutputs::Files(files));
        }
        Ok(Outputs { rotation: Some(Rotation::parse(settings)?), ..self })
    }

    /// Opens all places.
    pub(crate) fn open(&self) -> Result<Sinks, Unusable> {
        let mut sinks = Sinks { journal: None, streams: Streams(Vec::new()) };
        for place in &self.places {
            let stream: Box<dyn Write + Send> = match place {
                Place::Stderr => Box::new(io::stderr()),
                Place::Stdout => Box::new(io::stdout()),
                Place::File(path) => {
                    self.file(path).map_err(|source| Unusable { place: path.clone(), source })?
                }
                Place::Journal => {
                    let place = PathBuf::from(journal::SOCKET);
                    let journal = Journal::at(&place);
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
            if let Some(folder) = path.parent() {
                std::fs::create_dir_all(folder)?;
            }
            let file = append(path)?;
            // Devices and pipes, such as /dev/null, have no size, and must keep their names.
            if file.metadata()?.is_file() {
                return Ok(Box::new(Rotated::new(path, file, rotation)?));
            }
        }
        Ok(Box::new(append(path)?))
    }
}

/// Opens a file for adding lines, and makes it if there is none.
pub(super) fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

/// The open places.
pub(crate) struct Sinks {
    pub(crate) journal: Option<Journal>,
    pub(crate) streams: Streams,
}

/// Writes everything to each of several streams. One that fails does not keep the others from their
/// lines.
pub(crate) struct Streams(Vec<Box<dyn Write + Send>>);

impl Write for Streams {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for stream in &mut self.0 {
            // If the log cannot be written, there is nobody to tell.
            drop(Blocking(stream).write_all(bytes));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.iter_mut().try_for_each(|stream| stream.flush())
    }
}

/// Waits while a stream is full. The parent process may have made stderr non-blocking, and a slow
/// reader must not cause lost or torn lines.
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

    fn places(text: &str) -> Vec<Place> {
        Outputs::parse(text).unwrap().places
    }

    #[test]
    fn places_are_read_as_the_flag_has_them() {
        let file = |path| Place::File(PathBuf::from(path));
        assert_eq!(places(""), [Place::Stderr]);
        assert_eq!(places("default"), [Place::Stderr]);
        assert_eq!(
            places(" stdout, default,stderr ,/dev/null,systemd/journal,log,"),
            [Place::Stdout, Place::Stderr, file("/dev/null"), Place::Journal, file("log")]
        );
        assert_eq!(places("file:///var/log/x"), [file("/var/log/x")]);
        let refused = Outputs::parse("stderr,syslog://host").unwrap_err().to_string();
        assert!(refused.starts_with("\"syslog://host\" is no place for the log"), "{refused}");
    }

    #[test]
    fn only_one_file_can_be_rotated() {
        for (text, files) in [("stderr", 0), ("a,b", 2)] {
            let refused = Outputs::parse(text).unwrap().rotated("");
            assert_eq!(refused, Err(InvalidOutputs::Files(files)));
        }
        assert!(Outputs::parse("stderr,a").unwrap().rotated("{}").is_ok());
    }

    #[test]
    fn each_place_gets_each_line() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().join("a"), dir.path().join("b")];
        std::fs::write(&paths[0], "earlier\n").unwrap();
        let text = format!("{},/dev/full,{}", paths[0].display(), paths[1].display());
        let mut sinks = Outputs::parse(&text).unwrap().open().unwrap();
        // The full device in the middle loses its lines, and nobody else does.
        sinks.streams.write_all(b"line\n").unwrap();
        assert_eq!(std::fs::read_to_string(&paths[0]).unwrap(), "earlier\nline\n");
        assert_eq!(std::fs::read_to_string(&paths[1]).unwrap(), "line\n");
    }

    #[test]
    fn a_full_non_blocking_stream_loses_nothing() {
        let (writer, mut reader) = std::os::unix::net::UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        let reading = std::thread::spawn(move || io::copy(&mut reader, &mut io::sink()).unwrap());
        Streams(vec![Box::new(writer)]).write_all(&vec![b'x'; 8 << 20]).unwrap();
        assert_eq!(reading.join().unwrap(), 8 << 20);
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_named_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("absent/log");
        let outputs = Outputs::parse(path.to_str().unwrap()).unwrap();
        let error = outputs.open().map(drop).unwrap_err().to_string();
        let expected = format!("cannot write the log to {}: No such file", path.display());
        assert!(error.starts_with(&expected), "{error}");
        // The folder of a file that is rotated is made, as in etcd.
        assert!(outputs.rotated("").unwrap().open().is_ok());
        assert!(path.exists());
    }
}
