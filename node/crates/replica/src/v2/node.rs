//! The nodes (files and directories) and events of the v2 store.

use bytes::Bytes;

use super::Path;

/// A Unix time in nanoseconds, on the clock of the member that received the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

const SECOND: u64 = 1_000_000_000;

impl Moment {
    /// The time `seconds` later; `None` if it overflows an `i64`.
    #[must_use]
    pub fn after(self, seconds: u64) -> Option<Self> {
        let later = seconds.checked_mul(SECOND)?.checked_add(self.0)?;
        i64::try_from(later).is_ok().then_some(Self(later))
    }

    /// The seconds from `now` to this time, rounded up; 0 if it has passed.
    #[must_use]
    pub const fn seconds_from(self, now: Self) -> u64 {
        self.0.saturating_sub(now.0).div_ceil(SECOND)
    }
}

/// A file or a directory; or, in a removal event, the remaining attributes of one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// The node's path.
    pub path: Path,
    /// The value of a file. `None` for a directory, and for a removed node.
    pub value: Option<Bytes>,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// When the node expires.
    pub expires: Option<Moment>,
    /// The index of the change that created it; 0 for the root.
    pub created: u64,
    /// The modified index that clients see.
    pub modified: u64,
    /// The index of the last change that wrote the node, which is part of its row's key. For a
    /// directory it may be later than `modified`.
    pub(super) written: u64,
}

impl Node {
    /// A new directory.
    pub(super) fn directory(path: Path, index: u64) -> Self {
        let (created, modified, written) = (index, index, index);
        Self { path, is_dir: true, created, modified, written, ..Self::default() }
    }
}

/// The type of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Action {
    /// An unconditional write.
    Set = 1,
    /// The creation of a new node.
    Create = 2,
    /// An update of an existing node.
    Update = 3,
    /// A write conditional on the previous value or index.
    CompareAndSwap = 4,
    /// A removal.
    Delete = 5,
    /// A removal conditional on the previous value or index.
    CompareAndDelete = 6,
    /// A removal because the node's TTL has expired.
    Expire = 7,
}

impl Action {
    /// All actions, in numerical order.
    pub const ALL: [Self; 7] = [
        Self::Set,
        Self::Create,
        Self::Update,
        Self::CompareAndSwap,
        Self::Delete,
        Self::CompareAndDelete,
        Self::Expire,
    ];

    /// The action's name in the v2 API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Create => "create",
            Self::Update => "update",
            Self::CompareAndSwap => "compareAndSwap",
            Self::Delete => "delete",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }
}

/// A change to one node, as reported to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The type of change.
    pub action: Action,
    /// When the request arrived.
    pub at: Moment,
    /// The node after the change.
    pub node: Node,
    /// The node before the change, if there was one.
    pub previous: Option<Node>,
}

impl Event {
    /// The index of the change.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.node.modified
    }

    /// Whether a watcher of `path` receives this event.
    #[must_use]
    pub fn concerns(&self, path: &Path, is_recursive: bool) -> bool {
        let changed = &self.node.path;
        let is_inside = || changed.is_below(path) && !changed.is_hidden_below(path);
        changed == path || (is_recursive && is_inside()) || self.removes(path)
    }

    /// Whether this event removes a directory that contains `path`.
    pub(super) fn removes(&self, path: &Path) -> bool {
        let is_removed = matches!(self.action, Action::Delete | Action::Expire);
        is_removed && self.node.is_dir && path.is_below(&self.node.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_rounded_up_and_overflow_is_detected() {
        let now = Moment(1_500_000_000);
        let later = now.after(3).unwrap();
        assert_eq!((later.seconds_from(now), later.seconds_from(Moment(now.0 + 1))), (3, 3));
        assert_eq!((now.seconds_from(later), now.seconds_from(now)), (0, 0));
        assert_eq!(now.after(u64::MAX), None);
        assert_eq!(now.after(i64::MAX as u64 / SECOND), None);
    }
}
