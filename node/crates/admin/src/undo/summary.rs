//! Describes a plan to the operator.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::diff::NO_KEYS;

/// What an undo does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Puts a key that was deleted.
    Create,
    /// Puts the earlier value.
    Overwrite,
    /// Deletes a Kubernetes object, and then creates the earlier one of that name.
    Replace,
    /// Deletes a key that was created since.
    Delete,
    /// The key has changed again, and is left unchanged.
    Conflict,
    /// The key was created since, and the request keeps such keys.
    SkipCreated,
    /// The key had or has a lease, and the request excludes such keys.
    SkipLeased,
    /// The key's lease has ended, and the source does not have its TTL.
    SkipExpired,
    /// Kubernetes maintains the key itself.
    SkipEphemeral,
    /// Kubernetes was already deleting the earlier object.
    SkipTerminating,
}

impl Action {
    /// The name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Overwrite => "overwrite",
            Self::Replace => "replace",
            Self::Delete => "delete",
            Self::Conflict => "conflict",
            Self::SkipCreated => "skip-created",
            Self::SkipLeased => "skip-leased",
            Self::SkipExpired => "skip-expired",
            Self::SkipEphemeral => "skip-ephemeral",
            Self::SkipTerminating => "skip-terminating",
        }
    }

    /// Whether it changes the key.
    pub const fn writes(self) -> bool {
        matches!(self, Self::Create | Self::Overwrite | Self::Replace | Self::Delete)
    }
}

/// The totals of a plan.
#[derive(Default)]
pub struct Summary {
    /// The cluster's revision on which the plan is based.
    pub revision: i64,
    /// The number of keys of each action that occurs.
    pub counts: BTreeMap<Action, u64>,
    /// Whether the prefix has a key in any state that was read.
    pub(super) has_keys: bool,
    /// Whether the request names revisions, of which none has changed a key of the prefix.
    pub(super) has_unrelated_revisions: bool,
    /// Whether the source was checked, but had no version in common with the cluster.
    pub(super) is_unconfirmed: bool,
    /// Whether some of the later changes were compacted, so that deletions can be overlooked.
    pub(super) lacks_later_changes: bool,
    /// About the size of all puts.
    pub(super) put_bytes: i64,
    pub(super) may_exceed_quota: bool,
    pub(super) writes_objects: bool,
    pub(super) has_unreadable_objects: bool,
    /// What the API server needs to read the objects that are written.
    pub(super) encryption_keys: BTreeSet<String>,
}

impl Summary {
    /// The number of keys that the plan changes.
    pub fn writes(&self) -> u64 {
        self.counts.iter().filter(|(action, _)| action.writes()).map(|(_, count)| count).sum()
    }

    /// The number of keys with this action.
    pub fn count(&self, action: Action) -> u64 {
        self.counts.get(&action).copied().unwrap_or(0)
    }

    /// What the operator should know before the plan is applied.
    pub fn warnings(&self) -> Vec<String> {
        let encryption = format!(
            "the API server needs these encryption keys, or it cannot list the objects: {}",
            Vec::from_iter(self.encryption_keys.iter().map(String::as_str)).join(", ")
        );
        let all = [
            (!self.has_keys, NO_KEYS),
            (
                self.may_exceed_quota,
                "the writes may exceed the quota. A compaction frees space but discards the \
                 cluster's history, so use --archive, or first run `revctl snapshot save FILE` and \
                 use --snapshot FILE",
            ),
            (
                self.has_keys && self.has_unrelated_revisions,
                "these revisions changed no key with this prefix; find the change with `revctl \
                 history --prefix PREFIX`",
            ),
            (
                self.is_unconfirmed,
                "no version was found in both the source and the cluster; make sure that the \
                 source is from this cluster",
            ),
            (
                self.lacks_later_changes,
                "some later changes were compacted, so the plan may create keys that a client has \
                 deleted since",
            ),
            (
                self.writes_objects,
                "Kubernetes objects are written without admission or validation, and their volumes \
                 and load balancers do not return. Deleted secrets do: archives and snapshots keep \
                 them. For a large undo, stop kube-controller-manager first",
            ),
            (!self.encryption_keys.is_empty(), encryption.as_str()),
            (
                self.has_unreadable_objects,
                "objects that are encrypted or cannot be read were not checked for a deletion that \
                 had already begun",
            ),
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
    }
}
