//! The writes of one publish, on their way to readers and watchers.

use crate::events::{Batch, Change};
use crate::view::{Snapshot, View};
use crate::watch::Hub;

/// A state that any thread may publish while the writer continues, but before any later one.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(super) snapshot: Snapshot<()>,
    pub(crate) changes: Vec<Change>,
    pub(super) view: View,
    pub(super) hub: Hub,
}

impl Staged {
    /// `publish_tree` makes the records readable, unless they are already.
    pub(crate) fn publish(self, publish_tree: impl FnOnce()) {
        let Self { snapshot, changes, view, hub } = self;
        // The revision can advance without a change, when a compaction from another store is
        // replayed.
        let (revision, has_advanced) = (snapshot.revision, snapshot.revision > view.revision().0);
        view.publish(snapshot, publish_tree);
        if has_advanced {
            hub.publish(&Batch { changes, revision });
        }
    }
}
