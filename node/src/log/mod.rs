//! Log output in etcd's JSON or tab-separated console format, to stderr, stdout, files or the
//! systemd journal.
//!
//! A line has `level`, `ts`, `caller` and `msg`, followed by the event's fields in source order.
//! Events come from `tracing`, whose macros accept etcd's kebab-case field names as string
//! literals:
//!
//! ```
//! use revd::log;
//! let urls = ["http://localhost:2379"];
//! tracing::info!(
//!     "data-dir" = "default.revd",
//!     "took" = log::took(std::time::Duration::from_micros(1500)),
//!     "listen-client-urls" = log::list(&urls).as_slice(),
//!     "opened backend db"
//! );
//! ```
//!
//! - A field whose value is a byte slice is treated as JSON that is already encoded; see [`list`].
//! - If a field `…member-id`, `…peer-id` or `…sender-id` has another member's ID, a field `…-name`
//!   with that member's name is appended to the line.
//! - `tracing` has no fatal level; use `revd::log::fatal!`.
//! - Events from revd's crates are logged at the configured level and above. Events from other
//!   crates are logged only if they also have the level `warn` or above.
//! - Lines are sampled for each callsite: the first 100 in each second are written, then every
//!   100th. This limits how fast a flood of errors can fill the disk.
//! - Audit log lines are written at any configured level. They are not sampled, with one exception:
//!   a line about a denied request is sampled if it has no `count` field, because nothing else
//!   limits the rate of such lines.
//! - Messages and text fields are truncated to 4 KiB, and passwords in URLs are redacted.
//!
//! [`Log`] is a `tracing-subscriber` layer, so it can be combined with other layers. A disabled
//! event costs one comparison.

mod encode;
mod journal;
mod outputs;
mod queue;
mod rotation;
mod sampling;
mod subscriber;

use std::io::Write;
use std::str::FromStr;
use std::sync::{Arc, Mutex, OnceLock};

use outputs::Sinks;
use queue::Queue;
use tracing_subscriber::layer::SubscriberExt;

pub(crate) use outputs::reopen;
pub use outputs::{InvalidOutputs, Outputs, Unusable};
#[doc(inline)]
pub use revd_net::fields::{causes, list, took};
pub use rotation::InvalidRotation;
pub use subscriber::Log;

/// The severity of a log line, with etcd's names and order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for troubleshooting.
    Debug,
    /// Normal operation.
    #[default]
    Info,
    /// Something is wrong, but nothing has failed.
    Warn,
    /// A request or a task failed.
    Error,
    /// An internal invariant was violated.
    Panic,
    /// The process cannot continue, and exits.
    Fatal,
}

impl Level {
    /// The name of the level, as it appears in a log line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
            Level::Panic => "panic",
            Level::Fatal => "fatal",
        }
    }
}

/// The error for a string that is not the name of a log level.
#[derive(Debug, thiserror::Error)]
#[error("unknown log level; expected debug, info, warn, error, dpanic, panic or fatal")]
pub struct UnknownLevel;

impl FromStr for Level {
    type Err = UnknownLevel;

    /// Parses a level name, ignoring case.
    fn from_str(text: &str) -> Result<Level, UnknownLevel> {
        match text.to_ascii_lowercase().as_str() {
            "debug" => Ok(Level::Debug),
            "info" => Ok(Level::Info),
            "warn" | "warning" => Ok(Level::Warn),
            "error" => Ok(Level::Error),
            // etcd has two panic levels. Both are rare, so revd does not distinguish them.
            "dpanic" | "panic" => Ok(Level::Panic),
            "fatal" => Ok(Level::Fatal),
            _ => Err(UnknownLevel),
        }
    }
}

/// The format of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// One JSON object.
    #[default]
    Json,
    /// Tab-separated columns. The last column has the fields as one JSON object.
    Console,
}

/// The log level and format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The lowest level that is written.
    pub level: Level,
    /// The format of the lines.
    pub format: Format,
}

/// Installs the global subscriber, which logs to stderr. It does nothing if one is already
/// installed.
pub fn start(settings: Settings) {
    install(Log::new(settings, std::io::stderr()));
}

/// Like [`start`], but logs to `outputs`.
///
/// # Errors
/// [`Unusable`], for the first output that cannot be opened. No subscriber is installed in that
/// case.
pub fn start_with(settings: Settings, outputs: &Outputs) -> Result<(), Unusable> {
    let Sinks { journal, streams } = outputs.open()?;
    install(Log::new(settings, streams).with_journal(journal));
    Ok(())
}

/// Like [`start_with`], for a member, which must keep working while an output is blocked. Returns
/// `None` if no thread can be started; the logging threads then write the lines themselves.
pub(crate) fn start_queued(
    settings: Settings,
    outputs: &Outputs,
) -> Result<Option<Arc<Queue>>, Unusable> {
    let Sinks { journal, streams } = outputs.open()?;
    let mut log = Log::new(settings, streams).with_journal(journal);
    let queue = log.start_queue().ok();
    install(log);
    Ok(queue)
}

/// The level of the installed subscriber.
static LEVEL: OnceLock<Arc<Mutex<Level>>> = OnceLock::new();

pub(crate) fn set_level(level: Level) {
    LEVEL.get().inspect(|current| *subscriber::lock(current) = level);
    tracing::callsite::rebuild_interest_cache();
}

fn install<W: Write + Send + 'static>(log: Log<W>) {
    LEVEL.get_or_init(|| Arc::clone(&log.level));
    // An error means that a subscriber is already installed, and remains in use.
    drop(tracing::subscriber::set_global_default(tracing_subscriber::registry().with(log)));
}

/// The target that marks fatal lines, because the highest level of `tracing` is error.
pub(crate) const FATAL: &str = "fatal";

/// Logs a fatal error, with the syntax of `tracing::error!`. It does not exit the process.
#[macro_export]
macro_rules! __fatal {
    ($($line:tt)+) => { ::tracing::event!(target: "fatal", ::tracing::Level::ERROR, $($line)+) };
}

#[doc(inline)]
pub use crate::__fatal as fatal;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_parse_from_etcd_names() {
        for (text, level) in
            [("info", Level::Info), ("WARN", Level::Warn), ("dpanic", Level::Panic)]
        {
            assert_eq!(text.parse::<Level>().ok(), Some(level), "{text}");
        }
        assert!("loud".parse::<Level>().is_err());
    }
}
