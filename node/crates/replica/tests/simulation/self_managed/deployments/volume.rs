//! Volumes, their copies, and backups.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::store::CompactionProgress;
use revd_mvcc::{KeyValue, Range};
use revd_raft::{HardState, Index, Position, Term};
use revd_replica::raft_log::vote::VoteFile;
use revd_replica::{Beginning, Identity, Machine, Member, NewMember};
use revd_sim::Chance;

use crate::member::DIR;

pub(super) struct Volume {
    pub(super) disk: Sim,
    pub(super) is_restored: bool,
}

impl Volume {
    pub(super) fn empty(rng: &mut Chance) -> Self {
        Self { disk: Sim::new(rng.next()), is_restored: false }
    }

    /// What a snapshot of the volume gives, even while it is in use.
    pub(super) fn copy(&self, rng: &mut Chance) -> Self {
        let disk = self.disk.fork();
        disk.crash(rng.next());
        Self { disk, ..*self }
    }

    /// `None` if the volume has no member.
    pub(super) fn vote(&self) -> Option<VoteFile> {
        VoteFile::open(&self.disk, Path::new(DIR)).ok()
    }
}

/// The keys of a cluster at one revision.
#[derive(Clone, Debug)]
pub(super) struct Backup {
    pub(super) revision: i64,
    pub(super) keys: Vec<KeyValue>,
}

impl Backup {
    pub(super) fn of(machine: &Machine) -> Self {
        let all = Range { key: vec![0].into(), range_end: vec![0].into(), ..Range::default() };
        let mut keys: Vec<KeyValue> = machine.view().range(&all).unwrap().records().collect();
        keys.sort_by_key(|it| it.mod_revision);
        Self { revision: machine.view().revision().0, keys }
    }

    pub(super) fn restore(
        &self,
        identity: Identity,
        members: Vec<Member>,
        rng: &mut Chance,
    ) -> Volume {
        let volume = Volume { is_restored: true, ..Volume::empty(rng) };
        let disk = Arc::new(volume.disk.clone());
        let mut member = NewMember::begin(disk, Path::new(DIR), identity).unwrap();
        self.keys.iter().for_each(|kv| member.keys().put(0, kv.as_ref()).unwrap());
        let revision = Some(self.revision + 1_000);
        let beginning = Beginning {
            applied: Position::new(Index(1), Term(1)),
            members,
            compactions: CompactionProgress { scheduled: revision, finished: revision },
            ..Beginning::default()
        };
        member.log(beginning).unwrap().finish(HardState::default()).unwrap();
        volume
    }
}
