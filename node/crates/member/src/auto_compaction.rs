//! Parses `--auto-compaction-mode` and `--auto-compaction-retention`.
//!
//! As in etcd, the mode determines how the retention is interpreted. A plain integer means hours in
//! periodic mode and revisions in revision mode. Anything else is parsed as a Go duration. In
//! revision mode, a duration retains one revision per nanosecond. That is rarely intended, but
//! existing scripts may rely on it.

use revd_net::fields::parse_duration as duration;
use revd_replica::Retain;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// How the retained history is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionMode {
    /// By time.
    Periodic,
    /// By the number of revisions.
    Revision,
}

impl CompactionMode {
    /// Parses `periodic` or `revision`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "periodic" => Some(Self::Periodic),
            "revision" => Some(Self::Revision),
            _ => None,
        }
    }

    /// Returns the mode as it is spelled in the flag.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Periodic => "periodic",
            Self::Revision => "revision",
        }
    }
}

/// The automatic compaction policy. It is disabled by default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AutoCompaction {
    /// How the retained history is measured.
    pub mode: CompactionMode,
    /// How much history to retain, as it was configured.
    pub retention: String,
    retain: Option<Retain>,
}

impl Default for AutoCompaction {
    fn default() -> Self {
        Self { mode: CompactionMode::Periodic, retention: "0".to_owned(), retain: None }
    }
}

impl AutoCompaction {
    /// Parses a retention. Returns `None` if it is neither an integer nor a duration.
    #[must_use]
    pub fn new(mode: CompactionMode, retention: &str) -> Option<Self> {
        let retain = match (mode, retention.parse::<u32>()) {
            (CompactionMode::Periodic, Ok(hours)) => {
                Retain::Period(u64::from(hours) * 3_600 * NANOS_PER_SECOND)
            }
            (CompactionMode::Revision, Ok(revisions)) => Retain::Revisions(i64::from(revisions)),
            (CompactionMode::Periodic, Err(_)) => Retain::Period(duration(retention)?),
            (CompactionMode::Revision, Err(_)) => {
                let count = retention.parse::<u64>().ok().or_else(|| duration(retention))?;
                Retain::Revisions(i64::try_from(count).ok()?)
            }
        };
        let is_on = !matches!(retain, Retain::Period(0) | Retain::Revisions(0));
        let retain = is_on.then_some(retain);
        Some(Self { mode, retention: retention.to_owned(), retain })
    }

    /// Returns how much history to retain, or `None` if automatic compaction is disabled.
    #[must_use]
    pub fn retain(&self) -> Option<Retain> {
        self.retain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_7_11_retentions_are_parsed_like_etcd() {
        use CompactionMode::{Periodic, Revision};
        let minute = 60 * NANOS_PER_SECOND;
        for (mode, text, expected) in [
            (Periodic, "0", Some(None)),
            (Periodic, "0s", Some(None)),
            (Periodic, "1", Some(Some(Retain::Period(60 * minute)))),
            (Periodic, "5m", Some(Some(Retain::Period(5 * minute)))),
            (Periodic, "1h30m", Some(Some(Retain::Period(90 * minute)))),
            (Periodic, "1.5s", Some(Some(Retain::Period(3 * NANOS_PER_SECOND / 2)))),
            (Periodic, "100ms", Some(Some(Retain::Period(NANOS_PER_SECOND / 10)))),
            (Revision, "1000", Some(Some(Retain::Revisions(1000)))),
            (Revision, "0", Some(None)),
            (Revision, "5m", Some(Some(Retain::Revisions(5 * minute as i64)))),
            (Periodic, "", None),
            (Periodic, "-1", None),
            (Periodic, "-5m", None),
            (Periodic, "5", Some(Some(Retain::Period(300 * minute)))),
            (Periodic, "5 m", None),
            (Periodic, "five", None),
            (Periodic, "1.2.3s", None),
            (Periodic, "1d", None),
            (Periodic, "9999999999999h", None),
            (Revision, "x", None),
        ] {
            let read = AutoCompaction::new(mode, text).map(|auto| auto.retain());
            assert_eq!(read, expected, "{mode:?} {text}");
        }
    }
}
