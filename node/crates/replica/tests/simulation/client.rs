//! The simulated clients. Each makes one call at a time, and retries it until its own deadline as
//! etcd's Go client does. After a failure it switches to another member, unless it has only one
//! endpoint.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use revd_mvcc::store::{Op, Operand, RangeResponse, ReadError};
use revd_mvcc::{Compare, DeleteRange, Put, Range, Txn};
use revd_raft::NodeId;
use revd_replica::auth::{Change, Refused};
use revd_replica::event_loop::CallError;
use revd_replica::{Alarm, AlarmAction, Applied, Caller, Command, Membership, Rejected};
use revd_sim::{Chance, Checked, Life, Time, Violation, ensure};

use crate::event::{Event, MS, SECOND};
use crate::member::{self, Member};
use crate::oracle::{Floor, WriteId};
use crate::support::{CallId, Request, Response};
use crate::world::{Actor, World, by, note};

/// How many granted leases clients remember.
const LEASES_KNOWN: usize = 12;

/// The backoff of etcd's Go client.
const RETRY_DELAY: Time = 25 * MS;

pub(crate) struct Clients {
    pub(crate) calls: BTreeMap<CallId, Call>,
    /// The member to which each client sends its calls.
    at: Vec<usize>,
    next_call: CallId,
    /// The number of values and leases so far.
    values: u64,
    value_bits: u64,
    next_lease: i64,
    /// Granted leases that may still exist.
    leases: Vec<i64>,
    /// The time from which nothing fails, so that every call must get a response.
    pub(crate) settled: Option<Time>,
    /// True if clients make no more calls.
    pub(crate) quiet: bool,
    /// The number of calls that each member has served.
    pub(crate) served: BTreeMap<usize, u64>,
    /// The operations that have succeeded at each member.
    pub(crate) completed: BTreeSet<(usize, Operation)>,
    /// The operation that a check waits for. Clients otherwise try it too rarely.
    pub(crate) awaited: Option<Operation>,
    /// Since when calls have waited at a member without any success of their operation.
    pub(crate) waiting_since: BTreeMap<(usize, Operation), Time>,
    /// When the revocation of each lease was acknowledged.
    revoked: BTreeMap<i64, Time>,
}

/// The operations whose liveness is checked while faults last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operation {
    Put,
    Read,
    Renew,
}

impl What {
    fn operation(&self) -> Option<Operation> {
        match self {
            Self::Write { command: Command::Put(_), .. } => Some(Operation::Put),
            Self::Read { linearizable: true, .. } => Some(Operation::Read),
            Self::Renew { .. } => Some(Operation::Renew),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Call {
    client: usize,
    pub(crate) member: usize,
    /// The incarnation of the member that received the call.
    pub(crate) life: Life,
    begun: Time,
    deadline: Time,
    /// Whether a missing response is a violation.
    pub(crate) must_respond: bool,
    /// How many leaders had been elected when the call began.
    leaders: u64,
    floor: Floor,
    pub(crate) caller: Caller,
    pub(crate) what: What,
}

#[derive(Clone, Debug)]
pub(crate) enum What {
    Write {
        write: WriteId,
        command: Command,
    },
    Read {
        range: Range,
        linearizable: bool,
    },
    /// `is_sure` is true once a read index has confirmed that the member knows every lease.
    Renew {
        lease: i64,
        is_sure: bool,
    },
    Defragment,
}

impl Clients {
    pub(crate) fn new(count: usize, value_bits: u64) -> Clients {
        Clients {
            calls: BTreeMap::new(),
            at: (0..count).collect(),
            next_call: 0,
            values: 0,
            value_bits,
            next_lease: 0,
            leases: Vec::new(),
            settled: None,
            quiet: false,
            served: BTreeMap::new(),
            completed: BTreeSet::new(),
            awaited: None,
            waiting_since: BTreeMap::new(),
            revoked: BTreeMap::new(),
        }
    }

    /// A new, unique value. Most are short. The others have any order of magnitude.
    pub(crate) fn value(&mut self, rng: &mut Chance) -> Bytes {
        self.values += 1;
        let bits = match rng.below(100) {
            0 => rng.between(12, self.value_bits),
            1..25 => rng.between(4, 14),
            _ => 0,
        };
        let length = rng.below(1 << bits);
        let mut value = format!("value {}", self.values).into_bytes();
        value.resize(value.len() + length as usize, b'.');
        value.into()
    }

    fn known_lease(&self, rng: &mut Chance) -> Option<i64> {
        (!self.leases.is_empty()).then(|| self.leases[rng.place(self.leases.len())])
    }
}

impl World {
    /// Sends an operator's command to a random member. Returns false if that member is down. The
    /// leader may drop a forwarded command without a response, so once a response is required the
    /// command goes directly to the leader, as in the server.
    pub(crate) fn operator_call(&mut self, command: Command) -> bool {
        let random_member = self.rng.place(self.members.len());
        let is_settled = self.clients.settled.is_some();
        let idx = self.leader().filter(|_| is_settled).unwrap_or(random_member);
        self.operator_call_at(idx, command)
    }

    pub(crate) fn operator_call_at(&mut self, idx: usize, command: Command) -> bool {
        if !self.members[idx].is_up() {
            return false;
        }
        let what = self.write(command);
        self.call(self.plan.clients, idx, what);
        true
    }

    fn call(&mut self, client: usize, idx: usize, what: What) {
        let floor = self.oracle.floor();
        let life = self.members[idx].life;
        // A renewal may wait for an expiry in flight, which is retried after a while.
        let bound = match what {
            What::Renew { .. } if self.clients.settled.is_some() => self.plan.config.lessor.retry,
            _ => 0,
        };
        let command = match &what {
            What::Write { command, .. } => Some(command),
            _ => None,
        };
        let caller = self.caller(idx, command);
        // A member that has just joined must first catch up.
        let serves = self.clients.served.get(&idx).is_some_and(|&served| served > 0);
        let (begun, must_respond) = (self.time, serves && self.clients.settled.is_some());
        if let Some(operation) = what.operation().filter(|it| *it != Operation::Renew) {
            self.clients.waiting_since.entry((idx, operation)).or_insert(begun);
        }
        let leaders = self.totals.leaders;
        let deadline = self.time + bound + self.plan.call_timeout;
        self.attempt(
            Call {
                client,
                member: idx,
                life,
                begun,
                deadline,
                must_respond,
                leaders,
                floor,
                caller,
                what,
            },
            0,
        );
    }

    fn attempt(&mut self, call: Call, delay: Time) {
        let id = self.clients.next_call;
        self.clients.next_call += 1;
        let time = self.time + delay + 1 + self.rng.below(MS);
        self.queue.push(time, Event::Call(call.life, id, false));
        self.queue.push(call.deadline, Event::Timeout(id));
        self.clients.calls.insert(id, call);
    }

    /// A call has failed without any effect. The Go client repeats reads and renewals, but a write
    /// only after the status `DEADLINE_EXCEEDED`. The server sees a new request then.
    fn failed(&mut self, idx: usize, mut call: Call, why: &CallError) -> Checked {
        self.totals.refused += 1;
        let mut repeats =
            call.client < self.plan.clients && self.time + RETRY_DELAY < call.deadline;
        if let What::Write { write, .. } = &mut call.what {
            self.totals.not_applied += 1;
            self.oracle.not_applied(*write).map_err(by(idx))?;
            repeats &= matches!(why, CallError::NoLeaderInTime | CallError::Timeout);
            *write = self.oracle.issue();
        }
        let next =
            self.only_endpoint(call.client).unwrap_or((call.member + 1) % self.members.len());
        if repeats && self.members[next].is_up() && (call.client == 0 || self.is_healthy(next)) {
            self.totals.retries += 1;
            let life = self.members[next].life;
            self.attempt(Call { member: next, life, must_respond: false, ..call }, RETRY_DELAY);
        } else {
            self.switch_member(call.client);
        }
        Ok(())
    }

    /// Every third client knows one member, for as long as that belongs to the cluster.
    fn only_endpoint(&self, client: usize) -> Option<usize> {
        Some(client / 3 % self.plan.voters as usize)
            .filter(|idx| client % 3 == 2 && self.is_member(*idx))
    }

    /// Schedules a client's next call.
    pub(crate) fn client_later(&mut self, client: usize) {
        if client == self.plan.clients {
            self.operator.is_busy = false;
        }
        if client >= self.plan.clients {
            return;
        }
        let time = self.time + 1 + self.rng.below(self.plan.think);
        self.queue.push(time, Event::Client(client));
    }

    /// Makes a client's next call.
    pub(crate) fn client(&mut self, client: usize) -> Checked {
        if self.clients.quiet {
            return Ok(());
        }
        if !self.happens(Actor::Client(client)) {
            self.client_later(client);
            return Ok(());
        }
        let count = self.members.len();
        if self.clients.at[client] >= count || self.healing || self.rng.permille(50) {
            self.clients.at[client] = self.rng.place(count);
        }
        self.clients.at[client] = self.only_endpoint(client).unwrap_or(self.clients.at[client]);
        // Clients that wait at a member with a lasting fault would leave the others idle.
        if client > 0 && !self.is_healthy(self.clients.at[client]) && !self.serving().is_empty() {
            self.clients.at[client] = self.rng.pick(&self.serving());
        }
        let idx = self.clients.at[client];
        if !self.members[idx].is_up() {
            self.clients.at[client] = self.rng.place(count);
            self.client_later(client);
            return Ok(());
        }
        let what = self.next_call(idx);
        self.call(client, idx, what);
        Ok(())
    }

    /// Renews a lease that was just revoked, at each member that believes it leads.
    fn renew_revoked(&mut self, lease: i64) {
        self.clients.revoked.entry(lease).or_insert(self.time);
        for idx in 0..self.members.len() {
            if self.members[idx].leads() && !self.clients.quiet {
                self.totals.renewals_of_revoked += 1;
                // This client makes no other calls.
                self.call(self.plan.clients + 1, idx, What::Renew { lease, is_sure: false });
            }
        }
    }

    fn next_call(&mut self, idx: usize) -> What {
        if let Some(command) = self.clear_alarm() {
            return self.write(command);
        }
        if let Some(command) = self.migration_step().or_else(|| self.change_of_quotas()) {
            return self.write(command);
        }
        if !self.healing && self.rng.permille(2) && self.plan.compactions > 0 {
            return What::Defragment;
        }
        let is_over_quota =
            self.plan.config.limits.quota.is_some() && !self.oracle.model.alarms.is_empty();
        if self.rng.permille(if is_over_quota { 100 } else { self.plan.compactions }) {
            let back = self.rng.below(60) as i64;
            let revision = (self.members[idx].process().machine.view().revision().0 - back).max(1);
            return self.write(Command::Compact { revision, physical: false });
        }
        if self.changes_users() {
            let command = self.change_of_users();
            return self.write(command);
        }
        if self.uses_v2() {
            let command = self.change_of_v2(idx);
            return self.write(command);
        }
        if self.clients.awaited == Some(Operation::Renew) && self.rng.permille(500) {
            return match self.clients.leases.last().filter(|_| self.rng.permille(700)) {
                Some(&lease) => What::Renew { lease, is_sure: false },
                None => self.grant(),
            };
        }
        let is_read_waiting = self.clients.waiting_since.contains_key(&(idx, Operation::Read));
        if self.clients.awaited == Some(Operation::Read)
            && is_read_waiting
            && self.rng.permille(300)
        {
            return What::Read { range: self.range(), linearizable: true };
        }
        match self.rng.below(100) {
            0..36 => self.put(),
            36..41 => self.delete(),
            41..53 => self.swap(),
            53..57 => self.grant(),
            57..62 => match self.clients.known_lease(&mut self.rng) {
                Some(lease) => What::Renew { lease, is_sure: false },
                None => self.grant(),
            },
            62..63 => match self.clients.known_lease(&mut self.rng) {
                Some(id) => self.write(Command::LeaseRevoke { id }),
                None => self.grant(),
            },
            63..85 => What::Read { range: self.range(), linearizable: true },
            85..93 => What::Read { range: self.range(), linearizable: false },
            _ => {
                let told = self.oracle.model.revision;
                let revision = (told + 2 - self.rng.below(100) as i64).max(1);
                let range = Range { revision, ..self.range() };
                What::Read { range, linearizable: self.rng.permille(500) }
            }
        }
    }

    fn write(&mut self, command: Command) -> What {
        What::Write { write: self.oracle.issue(), command }
    }

    /// The operator clears the alarms once every disk has space.
    fn clear_alarm(&mut self) -> Option<Command> {
        let is_full = |member: &Member| member.is_faulty && member.lasting.is_none();
        let full = self.members.iter().any(is_full);
        // The alarm of a member with a lasting fault is the cluster's to clear.
        let mut alarms = self.oracle.model.alarms.iter().copied();
        let standing = alarms.find(|it| {
            let owner = NodeId(it.member);
            self.is_healthy(member::idx_of(owner))
                || !self.oracle.model.configuration.contains(owner)
        });
        let Alarm { member, alarm } = standing.filter(|_| !full && self.rng.permille(300))?;
        Some(Command::Alarm { action: AlarmAction::Deactivate, member, alarm })
    }

    pub(crate) fn key(&mut self) -> Bytes {
        format!("key {:02}", self.rng.below(self.plan.keys)).into()
    }

    /// A range of one key, some keys, or all keys.
    fn range(&mut self) -> Range {
        let (key, range_end) = match self.rng.below(10) {
            0..7 => (self.key(), Bytes::new()),
            7..9 => (self.key(), self.key()),
            _ => ("\0".into(), "\0".into()),
        };
        Range { key, range_end, ..Range::default() }
    }

    fn put(&mut self) -> What {
        let lease = match self.rng.below(5) {
            0 => self.clients.known_lease(&mut self.rng).unwrap_or(0),
            _ => 0,
        };
        let (key, value) = (self.key(), self.clients.value(&mut self.rng));
        let prev_kv = self.rng.permille(200);
        self.write(Command::Put(Put { key, value, lease, prev_kv, ..Put::default() }))
    }

    fn delete(&mut self) -> What {
        let key = self.key();
        let range_end = if self.rng.permille(200) { self.key() } else { Bytes::new() };
        let prev_kv = self.rng.permille(300);
        self.write(Command::DeleteRange(DeleteRange { key, range_end, prev_kv }))
    }

    /// Writes a key, and often a second one, on condition that the first has not changed since the
    /// client read it.
    fn swap(&mut self) -> What {
        let key = self.key();
        let now = self.oracle.model.range(&key, b"", self.oracle.model.revision).pop();
        let (version, modified, value) =
            now.map_or((0, 0, Bytes::new()), |kv| (kv.version, kv.mod_revision, kv.value));
        let (target, operand) = match self.rng.below(4) {
            0 => (0, Operand::Version(version)),
            1 => (3, Operand::Value(value)),
            2 => (2, Operand::Mod(modified)),
            _ => (2, Operand::Mod(modified - 1)),
        };
        let compare =
            Compare { result: 0, target, key: key.clone(), operand, ..Compare::default() };
        let put = |key, value| Op::Put(Put { key, value, prev_kv: true, ..Put::default() });
        let mut success = vec![put(key.clone(), self.clients.value(&mut self.rng))];
        let other = self.key();
        if other != key {
            // A deletion may make room for the put.
            success.push(match self.plan.has_quotas && self.rng.permille(500) {
                true => Op::DeleteRange(DeleteRange { key: other, ..DeleteRange::default() }),
                false => put(other, self.clients.value(&mut self.rng)),
            });
        }
        if self.plan.has_users && self.rng.permille(500) {
            success = vec![Op::Txn(Txn { success, ..Txn::default() })];
        }
        let failure = vec![Op::Range(Range { key, ..Range::default() })];
        self.write(Command::Txn(Txn { compare: vec![compare], success, failure }))
    }

    fn grant(&mut self) -> What {
        self.clients.next_lease += 1;
        let least = self.plan.config.lessor.election_timeout.div_ceil(SECOND);
        let ttl = least.max(self.rng.pick(&[1, 2, 4, 9])) as i64;
        let id = self.clients.next_lease;
        self.write(Command::LeaseGrant { id, ttl })
    }

    /// A call times out.
    pub(crate) fn time_out(&mut self, id: CallId) -> Checked {
        let Some(call) = self.clients.calls.remove(&id) else { return Ok(()) };
        let has_new_leader = call.leaders != self.totals.leaders;
        // The server sends such a change to the new leader itself, which then responds.
        let is_forwarded = has_new_leader
            && matches!(call.what, What::Write { command: Command::Membership(_), .. });
        // On a slow network, one timeout does not cover a leadership transfer and the call. Two do.
        if call.must_respond && has_new_leader && !is_forwarded && self.time <= call.deadline {
            self.clients.calls.insert(id, call);
            self.queue.push(self.time + self.plan.call_timeout, Event::Timeout(id));
            return Ok(());
        }
        self.totals.timed_out += 1;
        let member = &self.members[call.member];
        ensure!(
            !call.must_respond || is_forwarded || !member.is_up() || member.life != call.life,
            "member {} has not responded to a call for {} ms: {:?}; members {:#?}",
            call.member + 1,
            (self.time - call.begun) / MS,
            call.what,
            self.diagnostics()
        );
        self.members[call.member].tasks.readings.remove(&id);
        for process in self.members.iter().filter_map(|member| member.process.as_ref()) {
            process.host.calls.cancel(id);
        }
        self.switch_member(call.client);
        Ok(())
    }

    fn switch_member(&mut self, client: usize) {
        if let Some(at) = self.clients.at.get_mut(client) {
            *at = self.rng.place(self.members.len());
        }
        self.client_later(client);
    }

    /// A client receives its response.
    pub(crate) fn on_response(&mut self, idx: usize, id: CallId, response: Response) -> Checked {
        let Some(call) = self.clients.calls.remove(&id) else { return Ok(()) };
        note!(self, "{}: responds to {:?} with {response:?}", idx + 1, call.what);
        match (&call.what, response) {
            (_, Response::Failed(why)) => return self.failed(idx, call, &why),
            (_, Response::OutcomeUnknown) => {
                self.totals.unknown_outcomes += 1;
                self.switch_member(call.client);
                return Ok(());
            }
            (What::Write { write, command }, Response::Applied(Err(why), _))
                if !self.oracle.is_committed(*write) && is_checked_early(command, why) =>
            {
                self.totals.over_quota += u64::from(why == Rejected::NoSpace);
                return self.failed(idx, call, &CallError::Rejected(why));
            }
            (What::Defragment, Response::Done) => self.totals.defragmentations += 1,
            (What::Write { write, command }, Response::Applied(mut result, reads)) => {
                let read =
                    result.as_mut().ok().zip(reads).map(|(it, reads)| it.response.complete(&reads));
                if let Some(Err(fatal)) = read {
                    self.switch_member(call.client);
                    return self.found_corruption(idx, fatal);
                }
                self.oracle.on_response(*write, &result, call.floor).map_err(by(idx))?;
                self.written(&call, command, &result);
            }
            (What::Read { .. }, Response::Done) if self.plan.has_users => {
                self.clients.calls.insert(id, call);
                return self.continue_read(idx, id);
            }
            (What::Read { range, linearizable }, Response::Done) => {
                let result = self.members[idx].process().machine.view().range(range);
                self.has_read(idx, &call, range, *linearizable, result)?;
            }
            (&What::Renew { lease, is_sure }, response) => {
                return self.on_renewal(idx, (id, call), (lease, is_sure), &response);
            }
            (what, response) => {
                return Err(Violation(format!("{what:?} gets {response:?}")));
            }
        }
        self.acknowledged(idx, &call);
        Ok(())
    }

    fn on_renewal(
        &mut self,
        idx: usize,
        (id, call): (CallId, Call),
        (lease, is_sure): (i64, bool),
        response: &Response,
    ) -> Checked {
        match response {
            // A deposed leader or a lagging member may not know a lease that exists.
            Response::Renewed(None) if !is_sure => {
                let what = What::Renew { lease, is_sure: true };
                self.clients.calls.insert(id, Call { what, ..call });
                self.members[idx].process_mut().barrier(id);
                self.drive_later(idx);
            }
            Response::Done if is_sure => {
                self.clients.calls.insert(id, call);
                self.members[idx].process_mut().keep_alive(id, lease);
                self.drive_later(idx);
            }
            Response::Renewed(Some(ttl)) => {
                ensure!(
                    self.clients.revoked.get(&lease).is_none_or(|at| *at > call.begun),
                    "member {} renews lease {lease} after its revocation was acknowledged",
                    idx + 1
                );
                self.totals.renewals += 1;
                self.clients.completed.insert((call.member, Operation::Renew));
                self.oracle.promised(lease, *ttl, call.begun);
                self.acknowledged(idx, &call);
            }
            Response::Renewed(None) => {
                self.clients.leases.retain(|known| *known != lease);
                self.oracle.unknown_lease(lease, call.floor).map_err(by(idx))?;
                self.acknowledged(idx, &call);
            }
            response => return Err(Violation(format!("a renewal gets {response:?}"))),
        }
        Ok(())
    }

    /// A call has completed, and its client continues.
    pub(crate) fn acknowledged(&mut self, idx: usize, call: &Call) {
        self.totals.acknowledged += 1;
        if call.what.operation() == Some(Operation::Read) {
            self.clients.completed.insert((idx, Operation::Read));
            self.clients.waiting_since.remove(&(idx, Operation::Read));
        }
        self.totals.settled += u64::from(self.clients.settled.is_some());
        // A member serves these even before it has caught up.
        let is_easy = matches!(
            call.what,
            What::Read { linearizable: false, .. } | What::Renew { .. } | What::Defragment
        );
        *self.clients.served.entry(idx).or_default() += u64::from(!is_easy);
        self.client_later(call.client);
    }

    fn written(&mut self, call: &Call, command: &Command, result: &Result<Applied, Rejected>) {
        if matches!(command, Command::Put(_)) && result.as_ref().err() != Some(&Rejected::NoSpace) {
            self.clients.completed.insert((call.member, Operation::Put));
            self.clients.waiting_since.remove(&(call.member, Operation::Put));
        }
        let applied = match result {
            Ok(applied) => applied,
            Err(rejected) => return self.count_rejected(*rejected),
        };
        self.totals.writes += 1;
        self.totals.written_by_users += u64::from(call.caller != Caller::Anonymous);
        match (command, &applied.response) {
            (Command::LeaseGrant { id, ttl }, _) => {
                self.totals.grants += 1;
                self.oracle.promised(*id, *ttl, call.begun);
                if self.clients.leases.len() == LEASES_KNOWN {
                    self.clients.leases.remove(0);
                }
                self.clients.leases.push(*id);
            }
            (Command::LeaseRevoke { id }, _) => {
                self.totals.revoked += 1;
                self.clients.leases.retain(|known| known != id);
                self.renew_revoked(*id);
            }
            (Command::Compact { revision, .. }, _) => {
                self.totals.compactions += 1;
                self.oracle.compacted(*revision);
            }
            (Command::Migration(_), _) => self.totals.migration_steps += 1,
            (Command::Membership(Membership::Promote(_)), _) => self.totals.promoted += 1,
            (Command::Membership(Membership::Remove(_)), _) => self.totals.removed += 1,
            (Command::Txn(txn), revd_replica::Response::Txn(done)) if done.succeeded => {
                self.totals.swaps += 1;
                self.totals.nested += u64::from(matches!(txn.success[..], [Op::Txn(_)]));
            }
            (Command::Txn(_), _) => self.totals.swaps_failed += 1,
            (_, revd_replica::Response::V2(Ok(_))) => self.totals.v2_changes += 1,
            (_, revd_replica::Response::V2(Err(_))) => self.totals.v2_errors += 1,
            (Command::Auth(change), _) => {
                self.totals.user_changes += 1;
                let is_deletion = matches!(change, Change::DeleteUser { .. });
                self.totals.users_deleted += u64::from(is_deletion);
            }
            _ => {}
        }
    }

    fn count_rejected(&mut self, rejected: Rejected) {
        self.totals.rejected += 1;
        match rejected {
            Rejected::Auth(Refused::Denied) => self.totals.denied += 1,
            Rejected::Auth(Refused::Anonymous) => self.totals.nameless += 1,
            Rejected::Auth(Refused::OldRevision) => self.totals.outdated += 1,
            Rejected::KeySpace(revd_mvcc::store::Rejected::OverQuota(_)) => {
                self.totals.over_prefix_quota += 1
            }
            Rejected::Following => self.totals.left_to_source += 1,
            Rejected::Overtaken => self.totals.overtaken += 1,
            _ => {}
        }
    }

    fn found_corruption(&mut self, idx: usize, fatal: revd_mvcc::store::Fatal) -> Checked {
        ensure!(self.members[idx].is_corrupt, "a read fails at member {}: {fatal}", idx + 1);
        self.members[idx].process_mut().inbox.push(Request::Corrupted(fatal));
        Ok(())
    }

    /// Checks the result of a read as the client receives it.
    pub(crate) fn has_read(
        &mut self,
        idx: usize,
        call: &Call,
        range: &Range,
        linearizable: bool,
        result: Result<RangeResponse, ReadError>,
    ) -> Checked {
        let result = match result {
            // The read has found the corruption. The call gets no response.
            Err(ReadError::Fatal(fatal)) => return self.found_corruption(idx, fatal),
            result => result,
        };
        if linearizable {
            self.totals.reads += 1;
            self.totals.reads_by_followers += u64::from(!self.members[idx].leads());
            let configuration = self.members[idx].process().machine.configuration();
            self.totals.reads_by_learners += u64::from(configuration.is_learner(member::id(idx)));
        } else {
            self.totals.serializable += 1;
        }
        self.totals.old_reads += u64::from(range.revision > 0);
        let compacted = ReadError::Rejected(revd_mvcc::store::Rejected::Compacted);
        self.totals.compacted_reads +=
            u64::from(matches!(&result, Err(error) if error.to_string() == compacted.to_string()));
        let floor = linearizable.then_some(call.floor);
        self.oracle.read(range, &result, floor).map_err(by(idx))
    }
}

/// Whether a member may reject a command for this reason without proposing it.
fn is_checked_early(command: &Command, why: Rejected) -> bool {
    why == Rejected::NoSpace || matches!(command, Command::Membership(_))
}
