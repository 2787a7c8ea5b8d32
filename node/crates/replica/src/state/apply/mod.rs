//! Applies commands to the state machine, with one submodule per group of commands.

mod auth;
mod cluster;
mod keys;
mod leases;
mod members;
mod migration;
mod v2;

use revd_mvcc as mvcc;

use crate::command::entry::DecodedEntry;
use crate::command::{Command, Rejected, Response};
use crate::error::Fatal;
use crate::planted::{Bug, planted};
use crate::state::machine::{ApplyResult, Machine};

/// Applies one command that was committed in `term`. Alarms are checked before permissions, as in
/// etcd.
pub(crate) fn command(
    machine: &mut Machine,
    entry: &DecodedEntry,
    term: u64,
    result: &mut ApplyResult,
) -> Result<Result<Response, Rejected>, Fatal> {
    let DecodedEntry { command, author, .. } = entry;
    if let Err(rejected) = migration::check(machine, command) {
        return Ok(Err(rejected));
    }
    if let Err(rejected) = machine.check_alarms(command) {
        return Ok(Err(rejected));
    }
    if let Err(error) = auth::authorize(machine, author, command)? {
        return Ok(Err(error.into()));
    }
    match command {
        Command::Put(put) => keys::put(machine, put),
        Command::DeleteRange(delete) => keys::delete_range(machine, delete),
        Command::Txn(txn) => keys::txn(machine, txn),
        Command::Compact { revision, .. } => keys::compact(machine, *revision),
        Command::LeaseGrant { id, ttl } => leases::grant(machine, *id, *ttl, author, result),
        Command::LeaseRevoke { id } => leases::revoke(machine, *id, result),
        Command::LeaseExpire { id, term: at } => {
            let is_same_term = *at == term || planted(Bug::ExpireDeposed);
            leases::expire(machine, *id, is_same_term, result)
        }
        Command::LeaseCheckpoint { remaining, term: at } => {
            leases::checkpoint(machine, remaining, *at == term, result)
        }
        Command::Alarm { action, member, alarm } => {
            cluster::alarm(machine, *action, *member, (*alarm, author), result)
        }
        Command::Attributes { member, name, client_urls, is_read_replica } => {
            cluster::attributes(machine, *member, name, client_urls, *is_read_replica, result)
        }
        Command::ClusterVersion(version) => cluster::version(machine, version, result),
        Command::MemberUpdate { member, peer_urls } => {
            members::update(machine, *member, peer_urls, result)
        }
        Command::Membership(change) => members::change(machine, change, result),
        Command::Auth(change) => auth::change(machine, change),
        Command::V2(change) => v2::change(machine, change),
        Command::Migration(step) => migration::step(machine, step, term, result),
        Command::MigrationState(state) => migration::store_state(machine, state, result),
        Command::TokenKey(change) => auth::change_keys(machine, change),
        Command::Downgrade(change) => cluster::downgrade(machine, *change, result),
        Command::Noop => Ok(Ok(Response::Done)),
        Command::Limits(change) => Ok(machine.change_limits(change)?.map(|()| Response::Done)),
    }
}

/// An upper estimate of the storage that commands need, for admission control.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Bytes that count against the quota; see [`Command::cost`].
    pub cost: u64,
    /// The disk space needed.
    pub growth: mvcc::store::SpaceEstimate,
}

impl Demand {
    /// Adds the demand of another command.
    pub fn add(&mut self, other: Self) {
        self.cost += other.cost;
        self.growth.add(other.growth);
    }

    /// Subtracts a demand that was added before.
    pub fn subtract(&mut self, other: Self) {
        self.cost = self.cost.saturating_sub(other.cost);
        self.growth.subtract(other.growth);
    }
}

impl Command {
    /// The storage that this command needs.
    #[must_use]
    pub fn demand(&self) -> Demand {
        let growth = match self {
            Self::Put(put) => put.space_estimate(),
            Self::Txn(txn) => txn.space_estimate(),
            Self::LeaseGrant { .. } => {
                mvcc::store::SpaceEstimate { records: 1, ..Default::default() }
            }
            Self::V2(change) => v2::growth(change),
            Self::Migration(step) => step.growth(),
            _ => mvcc::store::SpaceEstimate::default(),
        };
        let mut demand = Demand { cost: self.cost().unsigned_abs(), growth };
        if let Self::V2(change) = self {
            // Not part of `cost`, which determines on all members what a NOSPACE alarm rejects.
            let growth = v2::directories(change);
            demand.add(Demand { cost: growth.bytes, growth });
        }
        demand
    }

    /// The maximum number of bytes that this command can add, as counted against the quota. 0 means
    /// that it is allowed under a NOSPACE alarm. Live migration steps cost nothing, because the
    /// source cluster's quota has already admitted their data.
    #[must_use]
    pub fn cost(&self) -> i64 {
        match self {
            Self::Put(put) => put_cost(put),
            Self::Txn(txn) => txn_cost(txn),
            Self::LeaseGrant { .. } => 64,
            Self::V2(change) => v2::cost(change),
            _ => 0,
        }
    }
}

/// The bytes that a put needs in addition to its key and value.
const PUT_OVERHEAD_BYTES: i64 = 256;

fn put_cost(put: &mvcc::Put) -> i64 {
    PUT_OVERHEAD_BYTES + put.key.len() as i64 + put.value.len() as i64
}

fn txn_cost(txn: &mvcc::Txn) -> i64 {
    let branch = |ops: &[mvcc::store::Op]| -> i64 {
        ops.iter()
            .map(|op| match op {
                mvcc::store::Op::Put(put) => put_cost(put),
                mvcc::store::Op::Txn(txn) => txn_cost(txn),
                _ => 0,
            })
            .sum()
    };
    branch(&txn.success).max(branch(&txn.failure))
}

/// Whether a command can change only keys. This excludes lease commands, which also change leases.
pub(crate) fn changes_only_keys(command: &Command) -> bool {
    matches!(command, Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_))
}

/// Whether a command is rejected under a CORRUPT alarm. Lease checkpoints are not: they change no
/// key, and a renewal may be waiting for one.
pub(crate) fn changes_keys_or_leases(command: &Command) -> bool {
    match command {
        Command::Put(_)
        | Command::DeleteRange(_)
        | Command::Txn(_)
        | Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseExpire { .. }
        | Command::V2(_)
        | Command::Migration(_)
        | Command::MigrationState(_) => true,
        Command::LeaseCheckpoint { .. }
        | Command::Alarm { .. }
        | Command::Attributes { .. }
        | Command::ClusterVersion(_)
        | Command::MemberUpdate { .. }
        | Command::Membership(_)
        | Command::Auth(_)
        | Command::TokenKey(_)
        | Command::Downgrade(_)
        | Command::Limits(_)
        | Command::Noop => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_7_28_the_quota_cost_of_each_request() {
        let cost = Command::cost;
        let put = |len: usize| mvcc::Put {
            key: "key".into(),
            value: vec![b'v'; len].into(),
            ..mvcc::Put::default()
        };
        let range =
            || mvcc::store::Op::Range(mvcc::Range { key: "key".into(), ..Default::default() });
        let txn = |success, failure| mvcc::Txn { success, failure, ..mvcc::Txn::default() };
        assert_eq!(cost(&Command::Put(put(10))), 256 + 3 + 10);
        assert_eq!(cost(&Command::LeaseGrant { id: 1, ttl: 60 }), 64);

        let two = || vec![mvcc::store::Op::Put(put(10)), range(), mvcc::store::Op::Put(put(20))];
        let one = || vec![mvcc::store::Op::Put(put(100))];
        let sum = 2 * (256 + 3) + 10 + 20;
        assert_eq!(cost(&Command::Txn(txn(two(), one()))), sum, "the larger branch");
        assert_eq!(cost(&Command::Txn(txn(one(), two()))), sum, "whichever it is");
        let nested = mvcc::store::Op::Txn(txn(one(), two()));
        let outer = vec![nested, mvcc::store::Op::Put(put(0))];
        assert_eq!(cost(&Command::Txn(txn(Vec::new(), outer))), sum + 256 + 3);

        let delete = || mvcc::DeleteRange { key: "key".into(), ..Default::default() };
        let deletes = txn(vec![mvcc::store::Op::DeleteRange(delete())], vec![range()]);
        for free in [
            Command::DeleteRange(delete()),
            Command::Txn(deletes),
            Command::Compact { revision: 1, physical: true },
            Command::LeaseRevoke { id: 1 },
        ] {
            assert_eq!(cost(&free), 0, "{free:?}");
        }
    }
}
