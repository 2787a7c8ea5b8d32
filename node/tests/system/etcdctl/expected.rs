//! The expected differences in `etcdctl` output between revd and each etcd release.
//!
//! revd matches the newest release, except for etcd's bugs. Each difference is a row with etcd's
//! text, revd's text and a reason. A row whose reason starts with "TO MEND" is a known bug in revd.
//! The numbers in the rows are those of the rules in `tools/xtask/rules.txt`.
//!
//! A row explains the difference between two lines if replacing etcd's text with revd's makes them
//! equal; several rows can combine. A difference without a row fails the test, and so does a row
//! whose difference does not occur.

use crate::support::etcds::Release;

/// Stands for a line that only the other server's client has printed.
pub const ABSENT: &str = "<no line>";

/// One expected difference.
#[derive(Debug)]
pub struct Row {
    /// The reason, prefixed with its number in `tools/xtask/rules.txt`.
    #[expect(dead_code, reason = "shown when the row is not used")]
    pub rule: &'static str,
    /// A prefix of the script's heading; empty for all headings.
    pub heading: &'static str,
    /// A prefix of the command.
    pub command: &'static str,
    /// The text that `etcdctl` prints with etcd.
    pub etcd: &'static str,
    /// The corresponding text with revd. `*` matches any characters.
    pub revd: &'static str,
}

macro_rules! rows {
    ($($rule:literal, $heading:literal, $command:literal: $etcd:expr => $revd:literal;)+) => {
        &[$(Row {
            rule: $rule, heading: $heading, command: $command, etcd: $etcd, revd: $revd,
        }),+]
    };
}

/// The expected differences from a release.
pub fn rows(release: Release) -> &'static [Row] {
    match release {
        Release::Debian => DEBIAN,
        Release::Newest => NEWEST,
    }
}

const NEWEST: &[Row] = rows! {
    "2.13 3.7 leaves out the lease if only keys are asked for", "put", "get leased/1 --keys-only":
        "\"version\":1}" => "\"version\":1,\"lease\":<FIRST>}";
    "7.25 revd's own version", "", "endpoint status": "3.7.5" => "3.7.0";
};

const DEBIAN: &[Row] = rows! {
    "1.20 3.4 has no header in Alarm", "alarm", "alarm list": "{}" => "{\"header\":{*}}";
    "1.20 the same with an alarm", "alarm NOSPACE", "alarm list":
        "{\"alarms\"" => "{\"header\":{*},\"alarms\"";
    "5.7 3.4 removes a tombstone at the floor", "a tombstone", "watch c": "" => "DELETE";
    "5.7 the key of that event", "a tombstone", "watch c": ABSENT => "c";
    "5.7 its value and the last line's end", "a tombstone", "watch c": ABSENT => "";
    "7.25 revd follows 3.7", "", "endpoint status": "3.4.23" => "3.7.0";
};
