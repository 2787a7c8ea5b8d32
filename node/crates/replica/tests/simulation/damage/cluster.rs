//! Three members on a perfect network, with disks that take no time.

use std::time::Duration;

use revd_disk::Sim;
use revd_raft::SnapshotOutcome;
use revd_replica::event_loop::{Config, PeerEvent};
use revd_replica::peer_recovery;
use revd_replica::{Caller, Command, Incoming, Outgoing};
use revd_sim::{Checked, ensure};

use crate::member::{id, idx_of};
use crate::support::{DIR, Process, Response, config, settings};

const STEP: Duration = Duration::from_millis(20);

/// A minute.
const STEPS_MAX: u32 = 3_000;

pub(super) struct Cluster {
    pub(super) disks: [Sim; 3],
    pub(super) members: [Option<Process>; 3],
    pub(super) recoveries: u64,
    starts: u64,
}

impl Cluster {
    pub(super) fn new(seed: u64) -> Self {
        let disks = [0; 3].map(|_| Sim::new(seed));
        let mut this =
            Self { disks, members: [None, None, None], recoveries: 0, starts: seed % 1_000 };
        (0..3).for_each(|n| this.start(n));
        this
    }

    pub(super) fn start(&mut self, n: usize) {
        (self.members[n], self.starts) = (None, self.starts + 1);
        let mut settings = settings(id(n).0, 3);
        settings.founders.iter_mut().enumerate().for_each(|(n, founder)| founder.id = id(n).0);
        (settings.seed, settings.log.segment_bytes, settings.store.map_bytes) =
            (self.starts, 1 << 20, 1 << 30);
        let config = Config { scrub_delay: Duration::from_secs(15), ..config() };
        self.members[n] = Some(Process::open(&self.disks[n], settings, config));
    }

    pub(super) fn member(&mut self, n: usize) -> &mut Process {
        self.members[n].as_mut().unwrap()
    }

    pub(super) fn until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> Checked {
        for step in 0.. {
            if is_done(self) {
                break;
            }
            let states =
                self.members.iter().flatten().map(|it| (it.consensus.status(), &it.host.damage));
            ensure!(
                step < STEPS_MAX,
                "a minute has passed without {what}: {:?}",
                Vec::from_iter(states)
            );
            (0..3).try_for_each(|n| self.step(n))?;
        }
        Ok(())
    }

    pub(super) fn pass(&mut self, time: Duration) -> Checked {
        (0..3 * time.as_millis() / STEP.as_millis()).try_for_each(|n| self.step(n as usize % 3))
    }

    /// Has a member apply a command that may be repeated.
    pub(super) fn execute(&mut self, n: usize, command: &Command) -> Checked {
        let mut call = self.member(n).submit(&Caller::Anonymous, command.clone());
        self.until("a response", |it| match it.member(n).host.calls.take_response(call) {
            Some(Response::Applied(..)) => true,
            Some(_) => {
                call = it.member(n).submit(&Caller::Anonymous, command.clone());
                false
            }
            None => false,
        })
    }

    fn step(&mut self, n: usize) -> Checked {
        let Some(mut member) = self.members[n].take() else { return Ok(()) };
        member.host.now = member.host.now + STEP;
        for (other, peer) in self.members.iter().enumerate().filter(|(other, _)| *other != n) {
            let report = peer.as_ref().map(|peer| peer.host.monitor(|it, now| it.report(now)));
            member
                .host
                .monitor(|it, now| it.survey(now).map(|_| it.record(id(other), report, now)));
        }
        if let Err(fatal) = member.settle() {
            let is_intact =
                |it: &&Process| it.host.damage.is_none() && !it.consensus.status().recovering;
            let intact = self.members.iter().flatten().filter(is_intact).count();
            ensure!(intact == 2, "member {n} leaves without a quorum: {fatal}");
            drop(member);
            peer_recovery::begin(&self.disks[n], DIR.as_ref(), fatal.lost().unwrap()).unwrap();
            self.recoveries += 1;
            self.start(n);
            return Ok(());
        }
        let out = std::mem::take(&mut member.host.out);
        for message in out.messages {
            if let Some(peer) = &mut self.members[idx_of(message.to)] {
                peer.receive(message);
            }
        }
        for outgoing in out.snapshots {
            let to = outgoing.to();
            let outcome = self.transfer(n, outgoing).unwrap_or(SnapshotOutcome::Failed);
            member.notify(PeerEvent::SnapshotSent { to, outcome });
        }
        self.members[n] = Some(member);
        Ok(())
    }

    fn transfer(&mut self, from: usize, mut outgoing: Outgoing) -> Option<SnapshotOutcome> {
        let peer = self.members[idx_of(outgoing.to())].as_mut()?;
        let mut incoming = Incoming::begin(peer.machine.file()).ok()?;
        while let Some(chunk) = outgoing.next_chunk(1 << 20).ok()? {
            incoming.push(&chunk).unwrap();
        }
        let received = Box::new(incoming.finish().unwrap());
        let message = received.raft_message(id(from), outgoing.to(), outgoing.term());
        peer.notify(PeerEvent::Snapshot { received, message });
        Some(SnapshotOutcome::Delivered(outgoing.position()))
    }
}
