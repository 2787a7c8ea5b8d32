//! Log output to the systemd journal: each line becomes an entry with a syslog priority.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use super::Level;

/// The socket of journald's native protocol.
pub(crate) const SOCKET_PATH: &str = "/run/systemd/journal/socket";

/// A client of journald.
#[derive(Debug)]
pub(crate) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
    /// The file name with which the binary was started.
    identifier: String,
}

impl Journal {
    /// Checks that journald listens at `path`, and returns a client for it.
    ///
    /// # Errors
    /// The socket does not exist, or has no listener.
    pub(crate) fn connect(path: &Path) -> io::Result<Journal> {
        UnixDatagram::unbound()?.connect(path)?;
        let binary = std::env::args_os().next().map(PathBuf::from);
        let name = binary.as_deref().and_then(Path::file_name);
        let identifier = name.map_or("revd".into(), |name| name.to_string_lossy().into_owned());
        Ok(Journal { socket: UnixDatagram::unbound()?, path: path.to_owned(), identifier })
    }

    /// Sends one log line. `caller` is its source location, as `dir/file.rs:line`.
    ///
    /// # Errors
    /// journald is not running, or the line is too long for a datagram.
    pub(crate) fn send(&self, level: Level, caller: &str, line: &[u8]) -> io::Result<()> {
        let package = caller.split('/').next().unwrap_or(caller);
        let fields = format!(
            "PRIORITY={}\nPACKAGE={package}\nSYSLOG_IDENTIFIER={}\nMESSAGE=",
            priority(level),
            self.identifier
        );
        // The line's only newline is at its end, where it also terminates the `MESSAGE` field.
        let entry = [fields.as_bytes(), line].concat();
        // The socket is not connected, so sending continues to work after journald restarts.
        self.socket.send_to(&entry, &self.path).map(drop)
    }
}

/// The syslog priority that etcd uses for a level.
fn priority(level: Level) -> u8 {
    match level {
        Level::Debug => 7,
        Level::Info => 6,
        Level::Warn => 4,
        Level::Error => 3,
        Level::Panic | Level::Fatal => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_the_line_and_its_priority() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let path = dir.path().join("socket");
        assert!(Journal::connect(&path).is_err(), "the socket does not exist yet");
        let listener = UnixDatagram::bind(&path).unwrap();
        let journal = Journal::connect(&path).unwrap();
        journal.send(Level::Warn, "server/life.rs:7", b"{\"msg\":\"m\"}\n").unwrap();
        let mut entry = [0; 1024];
        let length = listener.recv(&mut entry).unwrap();
        let entry = std::str::from_utf8(&entry[..length]).unwrap();
        let fields: Vec<&str> = entry.lines().collect();
        assert_eq!(fields[..2], ["PRIORITY=4", "PACKAGE=server"]);
        assert!(fields[2].starts_with("SYSLOG_IDENTIFIER=revd-"), "{entry}");
        assert_eq!(fields[3..], ["MESSAGE={\"msg\":\"m\"}"]);
        drop(listener);
        assert!(journal.send(Level::Info, "a/b.rs:1", b"x\n").is_err());
    }
}
