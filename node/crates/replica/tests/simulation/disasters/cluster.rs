//! Members on a perfect network, with disks that take no time, which start as the server does.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use revd_disk::{Disk, Sim};
use revd_raft::{NodeId, SnapshotOutcome};
use revd_replica::event_loop::PeerEvent;
use revd_replica::identity::{Opening, Placement, Record};
use revd_replica::raft_log::commit::CommitFile;
use revd_replica::recovery::force_new_cluster::{has_acted, survive};
use revd_replica::{Applied, Caller, Command, Fatal, Incoming, Outgoing, Settings};
use revd_sim::{Chance, Checked, Violation, ensure};

use crate::support::{DIR, Process, Response, config, settings};

const STEP: Duration = Duration::from_millis(20);

/// A minute.
const STEPS_MAX: u32 = 3_000;

pub(super) struct Node {
    pub(super) disk: Sim,
    pub(super) process: Option<Process>,
    /// Whether its settings have `--force-new-cluster`.
    pub(super) has_force_flag: bool,
    /// Whether it has exited, because it has writes that its leader lacks.
    pub(super) has_conflict: bool,
}

pub(super) struct Cluster {
    pub(super) rng: Chance,
    pub(super) nodes: BTreeMap<u64, Node>,
    pub(super) snapshots: u64,
    unix_ms: u64,
}

impl Cluster {
    pub(super) fn new(seed: u64) -> Self {
        let (rng, nodes) = (Chance::new(seed), BTreeMap::new());
        Self { rng, nodes, snapshots: 0, unix_ms: 1_800_000_000_000 }
    }

    /// Gives a member an empty disk.
    pub(super) fn create(&mut self, id: u64) -> Sim {
        let disk = Sim::new(self.rng.next());
        let node =
            Node { disk: disk.clone(), process: None, has_force_flag: false, has_conflict: false };
        self.nodes.insert(id, node);
        disk
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    fn settings(&mut self, id: u64) -> Settings {
        // The founders have the IDs 1 to 3.
        let mut settings = settings(id, if id <= 3 { 3 } else { 0 });
        (settings.seed, settings.unix_ms) = (self.rng.next(), Some(self.unix_ms));
        (settings.log.segment_bytes, settings.store.map_bytes) = (64 << 10, 1 << 30);
        settings.retention.entries = 10;
        settings
    }

    pub(super) fn start(&mut self, id: u64) {
        self.stop(id);
        self.unix_ms += self.rng.between(1, 500);
        let (settings, dir) = (self.settings(id), Path::new(DIR));
        let node = self.node(id);
        let disk: Arc<dyn Disk> = Arc::new(node.disk.clone());
        let mut opening = Opening { has_force_flag: node.has_force_flag, ..Opening::default() };
        opening.is_forced = node.has_force_flag && !has_acted(&disk, dir).unwrap();
        if opening.is_forced {
            survive(Arc::clone(&disk), dir, &settings, &[]).unwrap();
        }
        node.process = Some(Process::open(&node.disk, settings, config()));
        let stored = Record::load(&*disk, dir).unwrap();
        Record::open(stored, &Placement::default(), &opening).store(&*disk, dir).unwrap();
    }

    /// Kills the process.
    pub(super) fn stop(&mut self, id: u64) {
        let identity = settings(id, 0).identity;
        let node = self.node(id);
        if let Some(committed) = node.process.take().and_then(|it| it.host.committed) {
            let mut file = CommitFile::new(Arc::new(node.disk.clone()), Path::new(DIR), identity);
            file.write(committed).and_then(|()| file.sync()).unwrap();
        }
    }

    /// Makes a call until it has a response that `accept` takes. `None` if the member has exited.
    fn call<T>(
        &mut self,
        id: u64,
        mut send: impl FnMut(&mut Process) -> usize,
        accept: impl Fn(Response) -> Option<T>,
    ) -> Result<Option<T>, Violation> {
        let mut pending = None;
        for _ in 0..STEPS_MAX {
            let Some(process) = &mut self.node(id).process else { return Ok(None) };
            let call = *pending.get_or_insert_with(|| send(process));
            if let Some(response) = process.host.calls.take_response(call) {
                match accept(response) {
                    None => pending = None,
                    accepted => return Ok(accepted),
                }
            }
            self.step_all()?;
        }
        Err(Violation(format!("no progress: member {id} does not respond")))
    }

    /// Has a member apply a command that may be repeated.
    pub(super) fn execute(&mut self, id: u64, command: &Command) -> Result<Applied, Violation> {
        let send = |it: &mut Process| it.submit(&Caller::Anonymous, command.clone());
        let applied = self.call(id, send, |response| match response {
            Response::Applied(result, _) => Some(result),
            _ => None,
        })?;
        let result = applied.ok_or_else(|| Violation(format!("member {id} has exited")))?;
        result.map_err(|why| Violation(format!("member {id} rejects a command: {why}")))
    }

    /// Returns the process once it may serve a linearizable read; `None` if it has exited.
    pub(super) fn barrier(&mut self, id: u64) -> Result<Option<&mut Process>, Violation> {
        let send = |it: &mut Process| {
            it.barrier(1);
            1
        };
        self.call(id, send, |response| matches!(response, Response::Done).then_some(()))?;
        Ok(self.node(id).process.as_mut())
    }

    pub(super) fn pass(&mut self, time: Duration) -> Checked {
        (0..time.as_millis() / STEP.as_millis()).try_for_each(|_| self.step_all())
    }

    fn step_all(&mut self) -> Checked {
        self.unix_ms += STEP.as_millis() as u64;
        self.ids().into_iter().try_for_each(|id| self.step(id))
    }

    fn process(&mut self, id: NodeId) -> Option<&mut Process> {
        self.nodes.get_mut(&id.0)?.process.as_mut()
    }

    fn step(&mut self, id: u64) -> Checked {
        let Some(mut member) = self.node(id).process.take() else { return Ok(()) };
        member.host.now = member.host.now + STEP;
        if let Err(fatal) = member.settle() {
            ensure!(matches!(fatal, Fatal::Conflict), "member {id} fails: {fatal}");
            self.node(id).has_conflict = true;
            return Ok(());
        }
        let out = std::mem::take(&mut member.host.out);
        for message in out.messages {
            self.process(message.to).into_iter().for_each(|peer| peer.receive(message.clone()));
        }
        for outgoing in out.snapshots {
            let to = outgoing.to();
            let outcome = self.transfer(id, outgoing).unwrap_or(SnapshotOutcome::Failed);
            member.notify(PeerEvent::SnapshotSent { to, outcome });
        }
        self.node(id).process = Some(member);
        Ok(())
    }

    fn transfer(&mut self, from: u64, mut outgoing: Outgoing) -> Option<SnapshotOutcome> {
        let peer = self.process(outgoing.to())?;
        let mut incoming = Incoming::begin(peer.machine.file()).ok()?;
        while let Some(chunk) = outgoing.next_chunk(1 << 20).ok()? {
            incoming.push(&chunk).unwrap();
        }
        let received = Box::new(incoming.finish().unwrap());
        let message = received.raft_message(NodeId(from), outgoing.to(), outgoing.term());
        peer.notify(PeerEvent::Snapshot { received, message });
        self.snapshots += 1;
        Some(SnapshotOutcome::Delivered(outgoing.position()))
    }
}
