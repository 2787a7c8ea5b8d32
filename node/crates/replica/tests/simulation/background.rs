//! What happens beside a member's event loop: evictions from the page cache and the reads that undo
//! them, writes of the commit file, pulses, and streams that open and close.

use std::path::Path;
use std::sync::Arc;

use revd_raft::{RaftMessage, Rpc};
use revd_replica::raft_log::commit::CommitFile;
use revd_replica::recovery::recover::TREE_FILE;

use crate::lasting::Lasting;
use crate::member::{DIR, id};
use crate::world::World;

impl World {
    pub(crate) fn tick_storage(&mut self, idx: usize) {
        let (member, dir) = (&mut self.members[idx], Path::new(DIR));
        // The disk may be failing, and a member continues without either of these.
        if self.rng.permille(20) {
            let _ = member.disk.evict(&dir.join(TREE_FILE));
        }
        if let Some(position) =
            member.process_mut().host.committed.take_if(|_| self.rng.permille(20))
        {
            let mut file = CommitFile::new(Arc::new(member.disk.clone()), dir, member.identity());
            let _ = file.write(position);
        }
        if member.lasting != Some(Lasting::HungDisk) {
            self.totals.prefetches += u64::from(member.process_mut().prefetch());
        }
    }

    pub(crate) fn send_pulses(&mut self, idx: usize) {
        let member = &mut self.members[idx];
        let cx = &mut **member.process.as_mut().expect("the member is up");
        let Some(pulse) = cx.host.pulse else { return };
        if (member.tasks.pulse_at..cx.host.heartbeat_at + pulse.duration).contains(&cx.host.now) {
            member.tasks.pulse_at = cx.host.now + pulse.interval;
            let body = || Rpc::Pulse { silence_ns_min: pulse.minimum };
            let message = |to| RaftMessage { from: id(idx), to, term: pulse.term, body: body() };
            cx.host.out.messages.extend(cx.consensus.peers().map(|peer| message(peer.id)));
        }
    }

    /// A stream closes with its peer's process, but only seconds after its link is cut.
    pub(crate) fn update_streams(&mut self, idx: usize) {
        let notices_cuts = self.rng.permille(3);
        for peer in (0..self.members.len()).filter(|peer| *peer != idx) {
            let is_up = self.members[peer].is_up();
            let host = &mut self.members[idx].process_mut().host;
            for (closed, from, to) in
                [(&mut host.closed_from, peer, idx), (&mut host.closed_to, idx, peer)]
            {
                if is_up && self.network.reaches(from, to) {
                    closed.remove(&id(peer));
                } else if !is_up || notices_cuts {
                    closed.insert(id(peer));
                }
            }
        }
    }
}
