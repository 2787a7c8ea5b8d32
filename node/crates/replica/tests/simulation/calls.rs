//! A call at a member, outside of its event loop: the fast paths, and forwarding to the leader.

use revd_replica::Bug::RequestIdsAsInEtcd;
use revd_replica::event_loop::{CallError, REJECTION_GRACE};
use revd_replica::{Command, Rejected};
use revd_sim::{Checked, ensure};

use crate::client::What;
use crate::event::Event;
use crate::member::{id, idx_of};
use crate::planted::Bug;
use crate::support::{CallId, Request, Response};
use crate::world::World;

impl World {
    pub(crate) fn call_arrives(&mut self, idx: usize, call: CallId, is_forwarded: bool) -> Checked {
        let Some(waiting) = self.clients.calls.get(&call).cloned() else { return Ok(()) };
        let process = self.members[idx].process_mut();
        let is_here = is_forwarded || process.consensus.status().leader == Some(id(idx));
        let (calls, rejects_calls) = (process.host.calls.clone(), process.host.rejects_calls.get());
        match waiting.what {
            What::Read { linearizable: false, .. } => calls.respond(call, Response::Done),
            What::Renew { .. } | What::Write { command: Command::Membership(_), .. }
                if !is_here =>
            {
                self.forward(idx, call)
            }
            What::Renew { lease, .. } => {
                self.totals.fast_renewals += u64::from(process.keep_alive(call, lease))
            }
            What::Defragment => process.call(call, Request::Defragment),
            _ if rejects_calls => calls.respond(call, Response::Failed(CallError::DiskFull)),
            What::Read { .. } => process.barrier(call),
            What::Write { write, command } => {
                if let Some(report) = process.shared.shortage(command.cost().unsigned_abs()) {
                    process.inbox.push(report);
                    calls.respond(call, Response::Applied(Err(Rejected::NoSpace), None));
                    return Ok(());
                }
                let request = process.shared.next_request_id();
                let entry = process.propose(call, request, &waiting.caller, command);
                let is_new = self.oracle.proposed(write, request, entry);
                // This bug must be found by its harm to clients.
                let may_repeat = self.bug == Some(Bug::Replica(RequestIdsAsInEtcd));
                ensure!(is_new || may_repeat, "member {} uses {request:?} again", idx + 1);
                let end = process.host.now + process.config.request_timeout + REJECTION_GRACE;
                // Otherwise this would count as the response that the member owes.
                if !waiting.must_respond {
                    let member = &self.members[idx];
                    self.queue.push(member.time_of(end), Event::RequestTimeout(member.life, call));
                }
            }
        }
        Ok(())
    }

    /// Only the leader tracks lease deadlines, and proposes membership changes.
    fn forward(&mut self, idx: usize, call: CallId) {
        let leader = self.members[idx].process().consensus.status().leader.map(idx_of);
        let arrival = leader.and_then(|leader| Some((leader, self.rpc_arrival(idx, leader)?)));
        match arrival.filter(|(leader, _)| self.members[*leader].is_up()) {
            Some((leader, time)) => {
                self.queue.push(time, Event::Call(self.members[leader].life, call, true))
            }
            None => self.members[idx]
                .process()
                .host
                .calls
                .respond(call, Response::Failed(CallError::NoLeader)),
        }
    }

    /// The responses that leave a member now. Those to revocations may have to wait.
    pub(crate) fn due_responses(&mut self, idx: usize) -> Vec<(CallId, Response)> {
        let member = &mut self.members[idx];
        let (mut due, until) = (
            member.process().host.calls.take_responses(),
            member.process().shared.revocations_from(),
        );
        let is_revocation = |(call, _): &mut (CallId, _)| {
            let what = self.clients.calls.get(call).map(|it| &it.what);
            matches!(what, Some(What::Write { command: Command::LeaseRevoke { .. }, .. }))
        };
        let (now, delayed) = (member.process().host.now, &mut member.tasks.revocations);
        delayed.extend(due.extract_if(.., is_revocation).map(|(call, it)| (until, call, it)));
        due.extend(delayed.extract_if(.., |it| it.0 <= now).map(|(_, call, it)| (call, it)));
        due
    }
}
