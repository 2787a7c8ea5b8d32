//! The log: lines of JSON or of tab-separated text, in etcd's form, on stderr or elsewhere.
//!
//! A line has `level`, `ts`, `caller` and `msg`, then the fields in the order in which the program
//! gives them. Events come through `tracing`, whose macros take etcd's kebab-case names as string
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
//! - A field that is a byte slice holds JSON that is already encoded: see [`list`].
//! - A field `…member-id`, `…peer-id` or `…sender-id` with another member's id adds a field
//!   `…-name` with its name to the end of the line.
//! - A fatal line is `revd::log::fatal!`, for which `tracing` has no level.
//! - Events of revd's crates are logged from the set level on, those of other crates only from
//!   warnings on.
//! - Of the lines that come from one place in the source, the first 100 in a second are written,
//!   then every hundredth. So a flood of failures cannot fill the disk.
//! - Audit lines are exempt from both the level and the sampling.
//! - Messages and text fields are truncated to 4 KiB, and passwords in URLs are hidden.
//!
//! The log is a layer of `tracing-subscriber`, so other layers can be used beside it. An event that
//! is not logged costs one comparison.

mod encode;
mod journal;
mod outputs;
mod rotation;
mod sampling;
mod subscriber;

use std::io::Write;
use std::str::FromStr;

use outputs::Sinks;
use tracing_subscriber::layer::SubscriberExt;

pub use outputs::{InvalidOutputs, Outputs, Unusable};
#[doc(inline)]
pub use revd_server::fields::{causes, list, took};
pub use rotation::InvalidRotation;
pub use subscriber::Log;

/// How severe a line is, with etcd's names and in etcd's order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for finding a fault.
    Debug,
    /// Something that an operator may want to know.
    #[default]
    Info,
    /// Something is wrong, but nothing has failed.
    Warn,
    /// A call or a task failed.
    Error,
    /// The program has broken a promise of its own.
    Panic,
    /// The last line of the process.
    Fatal,
}

impl Level {
    /// The name of the level, as it stands in a line.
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

/// A text is not the name of a level.
#[derive(Debug, thiserror::Error)]
#[error("it must be debug, info, warn, error, dpanic, panic or fatal")]
pub struct UnknownLevel;

impl FromStr for Level {
    type Err = UnknownLevel;

    /// Reads a name, in any letter case.
    fn from_str(text: &str) -> Result<Level, UnknownLevel> {
        match text.to_ascii_lowercase().as_str() {
            "debug" => Ok(Level::Debug),
            "info" => Ok(Level::Info),
            "warn" | "warning" => Ok(Level::Warn),
            "error" => Ok(Level::Error),
            // etcd has two levels for broken promises, and lines of neither are common.
            "dpanic" | "panic" => Ok(Level::Panic),
            "fatal" => Ok(Level::Fatal),
            _ => Err(UnknownLevel),
        }
    }
}

/// The form of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// One JSON object.
    #[default]
    Json,
    /// Columns separated by tabs, the fields as one JSON object in the last.
    Console,
}

/// What to log and how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The lowest level that is written.
    pub level: Level,
    /// The form of the lines.
    pub format: Format,
}

/// Starts logging to stderr for the whole process. A second call changes nothing.
pub fn start(settings: Settings) {
    install(Log::new(settings, std::io::stderr()));
}

/// As [`start`], with other places for the lines.
///
/// # Errors
/// [`Unusable`], for the first place that cannot be opened. Then there is no log yet.
pub fn start_with(settings: Settings, outputs: &Outputs) -> Result<(), Unusable> {
    let Sinks { journal, streams } = outputs.open()?;
    install(Log::new(settings, streams).with_journal(journal));
    Ok(())
}

fn install<W: Write + Send + 'static>(log: Log<W>) {
    // An error means that there is a log already. It stays.
    drop(tracing::subscriber::set_global_default(tracing_subscriber::registry().with(log)));
}

/// The target that marks fatal lines, because the highest level of `tracing` is error.
#[doc(hidden)]
pub const FATAL: &str = "fatal";

/// Logs the last line of a process that cannot go on, with the syntax of `tracing::error!`.
#[macro_export]
#[doc(hidden)]
macro_rules! __fatal {
    ($($line:tt)+) => { ::tracing::event!(target: "fatal", ::tracing::Level::ERROR, $($line)+) };
}

#[doc(inline)]
pub use crate::__fatal as fatal;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_have_etcds_names() {
        for (text, level) in
            [("info", Level::Info), ("WARN", Level::Warn), ("dpanic", Level::Panic)]
        {
            assert_eq!(text.parse::<Level>().ok(), Some(level), "{text}");
        }
        assert!("loud".parse::<Level>().is_err());
    }
}
