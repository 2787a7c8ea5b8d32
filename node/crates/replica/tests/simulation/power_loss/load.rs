//! The random workload of the power loss test.

use bytes::Bytes;
use revd_mvcc::store::{Op, Operand};
use revd_mvcc::{Compare, DeleteRange, Put, Txn};
use revd_replica::Command;
use revd_sim::Chance;

/// A placeholder for the term in which the command is proposed.
pub(super) const THIS_TERM: u64 = u64::MAX;

fn key(rng: &mut Chance) -> Bytes {
    format!("key-{:02}", rng.below(30)).into()
}

fn value(rng: &mut Chance) -> Bytes {
    // Most values are short. Some take several pages, so that extents are written, too.
    let length = match rng.below(20) {
        0 => 9_000 + rng.below(30_000),
        1..3 => 600 + rng.below(3_000),
        _ => rng.below(200),
    };
    let seed = rng.next();
    (0..length).map(|n| (seed >> (n % 57)) as u8).collect::<Vec<u8>>().into()
}

fn put(rng: &mut Chance) -> Put {
    let lease = if rng.below(6) == 0 { 1 + rng.below(5) as i64 } else { 0 };
    Put { key: key(rng), value: value(rng), lease, ..Put::default() }
}

fn delete(rng: &mut Chance) -> DeleteRange {
    let (a, b) = (key(rng), key(rng));
    let range_end = if rng.below(2) == 0 { Bytes::new() } else { b };
    DeleteRange { key: a, range_end, prev_kv: false }
}

fn txn(rng: &mut Chance) -> Txn {
    let mut txn = Txn {
        compare: vec![Compare {
            result: rng.below(4) as i32,
            key: key(rng),
            operand: Operand::Version(rng.below(3) as i64),
            ..Compare::default()
        }],
        ..Txn::default()
    };
    for branch in [&mut txn.success, &mut txn.failure] {
        for _ in 0..rng.below(4) {
            branch.push(match rng.below(3) {
                0 => Op::DeleteRange(delete(rng)),
                _ => Op::Put(put(rng)),
            });
        }
    }
    txn
}

/// The term in a leader's own command: [`THIS_TERM`], or an earlier one.
fn term(rng: &mut Chance) -> u64 {
    if rng.below(4) == 0 { 0 } else { THIS_TERM }
}

/// A command that the API layer would accept, or that a leader proposes itself.
pub(super) fn command(rng: &mut Chance, revision: i64) -> Command {
    loop {
        let command = match rng.below(42) {
            0..22 => Command::Put(put(rng)),
            22..26 => Command::DeleteRange(delete(rng)),
            26..31 => Command::Txn(txn(rng)),
            31..34 => Command::LeaseGrant { id: 1 + rng.below(5) as i64, ttl: 60 },
            34..36 => Command::LeaseRevoke { id: 1 + rng.below(5) as i64 },
            36..38 => {
                Command::Compact { revision: revision - rng.below(8) as i64, physical: false }
            }
            38..40 => Command::LeaseCheckpoint {
                remaining: (0..rng.below(4))
                    .map(|_| (1 + rng.below(5) as i64, rng.below(60) as i64))
                    .collect(),
                term: term(rng),
            },
            40 => Command::LeaseExpire { id: 1 + rng.below(5) as i64, term: term(rng) },
            _ => Command::Attributes {
                is_read_replica: false,
                member: super::member::ID,
                name: format!("name-{}", rng.below(9)),
                client_urls: vec!["http://127.0.0.1:1".to_owned()],
            },
        };
        match &command {
            Command::Txn(txn) if txn.check(128).is_err() => {}
            _ => return command,
        }
    }
}
