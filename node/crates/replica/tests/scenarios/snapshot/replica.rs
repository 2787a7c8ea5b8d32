//! A member whose snapshots a test transfers by hand.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use revd_disk::Sim;
use revd_mvcc::store::Lease;
use revd_raft::{Configuration, Index, RaftMessage, Rpc};
use revd_replica::event_loop::PeerEvent;
use revd_replica::peer_recovery;
use revd_replica::{Alarm, Fatal, Incoming, Member, ReceiveError, Received, Retention, Settings};

use crate::support::{self, DIR, Process};

pub(crate) struct Replica {
    pub(crate) disk: Sim,
    process: Process,
    /// A snapshot that has arrived, until its message does.
    pub(crate) received: Option<Received>,
}

impl Deref for Replica {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Replica {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

/// The replicated state, for comparison.
#[derive(Debug, PartialEq)]
pub(crate) struct State {
    pub(crate) applied: Index,
    pub(crate) revision: i64,
    compacted: i64,
    hash: u32,
    state_hash: Option<u64>,
    leases: Vec<(i64, Lease)>,
    members: Vec<Member>,
    removed: Vec<u64>,
    alarms: Vec<Alarm>,
    configuration: Configuration,
}

fn settings(id: u64) -> Settings {
    let retention =
        Retention { entries: 10, bytes: 1 << 20, decode_again: true, ..Retention::default() };
    let mut settings = Settings { retention, ..support::settings(id, 3) };
    let store = &mut settings.store;
    (store.map_bytes, store.reserve_bytes, store.import_bytes) = (1 << 30, 1 << 20, 4 << 10);
    settings.log.segment_bytes = 64 << 10;
    // Raft sends cached entries even if the WAL has released them, so cache almost none.
    settings.raft.tail_bytes = 1;
    settings
}

impl Replica {
    pub(crate) fn open(disk: &Sim, id: u64) -> Self {
        let mut config = support::config();
        // Otherwise a member that is cut off would change the leader, or get the entries later.
        (config.options.hand_over_if_slow, config.deferral.entries_per_second) = (false, u64::MAX);
        Self {
            disk: disk.clone(),
            process: Process::open(disk, settings(id), config),
            received: None,
        }
    }

    /// Handles a message. After [`Replica::receive`], that must be the one for the snapshot.
    pub(crate) fn step(&mut self, message: RaftMessage) -> Result<(), Fatal> {
        self.process.notify(match self.received.take() {
            Some(received) => PeerEvent::Snapshot { received: Box::new(received), message },
            None => PeerEvent::Message(message),
        });
        self.iterate(false)?;
        self.check_messages();
        self.settle().map(|()| self.check_messages())
    }

    fn check_messages(&self) {
        let decides = |message: &RaftMessage| match message.body {
            Rpc::VoteResponse { granted, .. } => granted,
            Rpc::AppendResponse { counts_for_quorum, .. } => counts_for_quorum,
            _ => false,
        };
        let is_recovering =
            || peer_recovery::is_under_way(&self.disk, Path::new(DIR)).unwrap_or(false);
        assert!(
            !(self.host.out.messages.iter().any(decides) && is_recovering()),
            "a recovering member votes or acknowledges"
        );
    }

    /// Writes two checkpoints, so that the log can remove entries.
    pub(crate) fn release(&mut self) {
        for _ in 0..2 {
            self.machine.renew_checkpoint().unwrap();
            self.checkpoint().unwrap();
        }
    }

    /// Receives a whole stream, unless the disk fails.
    pub(crate) fn receive(&mut self, chunks: &[Vec<u8>]) -> Result<(), ReceiveError> {
        let mut incoming = Incoming::begin(self.machine.file())?;
        for chunk in chunks {
            incoming.push(chunk)?;
        }
        self.received = Some(incoming.finish()?);
        Ok(())
    }

    pub(crate) fn state(&self) -> State {
        let view = self.machine.view();
        assert_eq!(self.machine.configuration(), self.consensus.configuration());
        State {
            applied: self.machine.applied().index,
            revision: view.revision().0,
            compacted: view.compacted(),
            hash: view.hash_kv(0).unwrap().hash,
            state_hash: self.machine.state_hash(),
            leases: self.machine.store().leases().map(|(id, lease)| (id.0, lease)).collect(),
            members: self.machine.members().iter().cloned().collect(),
            removed: self.machine.members().removed().collect(),
            alarms: self.machine.alarms().collect(),
            configuration: self.machine.configuration().clone(),
        }
    }
}
