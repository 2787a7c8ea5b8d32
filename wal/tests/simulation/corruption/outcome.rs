//! Opens and reads a corrupted WAL, and checks and classifies the outcome.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt;

use revd_disk::Sim;
use revd_wal::{Corruption, End, Error, OpenError, Recovery, Wal};

use super::kinds::Mutation;
use super::logs::Log;

/// The allowed outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    /// An error that names the segment and the offset.
    Reported,
    /// The last batch is corrupt, and reported as torn.
    Torn,
    /// All entries are there.
    Harmless,
    /// The last batch is missing as if it had never been written: see `FORMAT.md`, "What cannot be
    /// detected".
    LastLost,
    /// The newest or the oldest segment files are missing: see the same section.
    FileLost,
}

/// The number of mutations with each outcome.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outcomes(BTreeMap<Class, u64>);

impl Outcomes {
    /// The number of mutations with this outcome.
    pub(crate) fn of(&self, class: Class) -> u64 {
        self.0.get(&class).copied().unwrap_or(0)
    }

    /// The sum of both counts.
    pub(crate) fn plus(mut self, other: Outcomes) -> Outcomes {
        for (class, count) in other.0 {
            *self.0.entry(class).or_default() += count;
        }
        self
    }

    /// Corrupts a copy of the log, opens it, and counts the outcome.
    ///
    /// # Panics
    ///
    /// If the outcome is not allowed.
    pub(crate) fn check(&mut self, log: &Log, mutation: &Mutation, context: &str) {
        let disk = log.disk.fork();
        mutation.inject(&disk);
        let class = match log.open(&disk) {
            Err(OpenError::Corrupt(corruption)) => reported(&corruption),
            Err(OpenError::Foreign { .. }) => Class::Reported,
            Err(error) => panic!("{context}: {mutation:?}: {error:?}"),
            Ok((wal, recovery)) => {
                let context = format!("{context}: {mutation:?}: {recovery:?}");
                self.classify_opened(log, mutation, &disk, wal, &recovery, &context)
            }
        };
        let harmless =
            mutation.files().iter().all(|path| path.extension() == Some(OsStr::new("spare")));
        assert!(class == Class::Harmless || !harmless, "{context}: {mutation:?}: {class:?}");
        *self.0.entry(class).or_default() += 1;
    }

    fn classify_opened(
        &self,
        log: &Log,
        mutation: &Mutation,
        disk: &Sim,
        wal: Wal,
        recovery: &Recovery,
        context: &str,
    ) -> Class {
        let read: Result<Vec<_>, Error> = wal.replay(wal.bounds().0).and_then(Iterator::collect);
        // The first reader finds corruption in a sealed segment, unless a truncation has removed
        // the corrupt entries. `verify` must find it too, but only one in 16 cases checks this, to
        // save time.
        if let (Err(Error::Corrupt(found)), false) =
            (&read, self.of(Class::Reported).is_multiple_of(16))
        {
            return reported(found);
        }
        let content = match (read, wal.verify()) {
            (Ok(content), Ok(_)) => content,
            (Err(Error::Corrupt(_)), Err(Error::Corrupt(found))) => return reported(&found),
            (Ok(content), Err(Error::Corrupt(found))) if content == log.whole => {
                return reported(&found);
            }
            (read, verified) => {
                panic!("{context}: {:?}, {verified:?}", read.map(|read| read.len()));
            }
        };
        let is_torn = matches!(recovery.end, End::Torn { .. });
        let class = if content == log.whole {
            Class::Harmless
        } else if content == log.before_last && is_torn {
            assert_torn_at_last(log, recovery, context);
            Class::Torn
        } else if mutation.changes_file_names() && is_file_lost(log, &content) {
            Class::FileLost
        } else if content == log.before_last
            && (log.last_is_gone(disk) || log.last_looks_stale(disk))
        {
            Class::LastLost
        } else {
            let (held, whole, last) = (content.len(), log.whole.len(), &log.last);
            panic!("{context}: {held} entries of {whole}, the last batch at {last:?}");
        };
        // The opened log must accept more entries.
        let next = recovery.last + 1;
        wal.append(next, &["on"]).unwrap_or_else(|error| panic!("{context}: {error:?}"));
        drop(wal);
        let (wal, recovery) = log.open(disk).unwrap_or_else(|error| panic!("{context}: {error:?}"));
        assert_eq!(recovery.last, next, "{context}");
        assert_eq!(wal.read(next, next, 9).unwrap(), [b"on"], "{context}");
        class
    }
}

/// Checks that the error names the file and the offset.
fn reported(corruption: &Corruption) -> Class {
    let text = corruption.to_string();
    assert!(text.starts_with("/data/wal/") && text.contains("offset"), "{text}");
    Class::Reported
}

/// Checks that a torn end is reported at the last batch, with a length.
fn assert_torn_at_last(log: &Log, recovery: &Recovery, context: &str) {
    let End::Torn { segment, offset, bytes } = &recovery.end else {
        unreachable!("it was found to be torn");
    };
    assert_eq!((segment, *offset), (&log.last.0, log.last.1.start * 4096), "{context}");
    assert!(*bytes > 0, "{context}");
}

/// True if the entries are those of a log with missing files: those before the newest segment, the
/// newest ones, or none.
fn is_file_lost(log: &Log, content: &[(u64, Vec<u8>)]) -> bool {
    content == log.before_newest || log.whole.ends_with(content)
}

/// Corrupts a log while it is open. Reading must return the right entries or an error.
pub(crate) fn check_while_open(log: &Log, mutation: &Mutation, context: &str) -> Class {
    let disk = log.disk.fork();
    let (wal, recovery) = log.open(&disk).unwrap();
    mutation.inject(&disk);
    let read: Result<Vec<_>, Error> = wal.replay(recovery.first).unwrap().collect();
    let verified = wal.verify();
    match (read, verified) {
        (Ok(read), Ok(_)) if read == log.whole => Class::Harmless,
        // Only `verify` reads truncated entries.
        (Ok(read), Err(Error::Corrupt(_))) if read == log.whole => Class::Reported,
        (Err(Error::Corrupt(_)), Err(Error::Corrupt(_))) => Class::Reported,
        (read, verified) => {
            panic!("{context}: {mutation:?}: {:?}, {verified:?}", read.map(|read| read.len()));
        }
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total: u64 = self.0.values().sum();
        write!(f, "{total} mutations: {:?}", self.0)
    }
}
