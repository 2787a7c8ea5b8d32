//! The random workload of the power loss test.

use bytes::Bytes;
use revd_mvcc::{Compare, DeleteRange, Op, Operand, Put, Txn};
use revd_replica::RaftCommand;

/// A placeholder for the term in which the command is proposed.
pub(super) const THIS_TERM: u64 = u64::MAX;

/// A small random number generator (SplitMix64). A seed gives the same numbers in every version.
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }
}

fn key(rng: &mut Rng) -> Bytes {
    format!("key-{:02}", rng.below(30)).into()
}

fn value(rng: &mut Rng) -> Bytes {
    // Most values are short. Some take several pages, so that extents are written, too.
    let length = match rng.below(20) {
        0 => 9_000 + rng.below(30_000),
        1..3 => 600 + rng.below(3_000),
        _ => rng.below(200),
    };
    let seed = rng.next();
    (0..length).map(|n| (seed >> (n % 57)) as u8).collect::<Vec<u8>>().into()
}

fn put(rng: &mut Rng) -> Put {
    let lease = if rng.below(6) == 0 { 1 + rng.below(5) as i64 } else { 0 };
    Put { key: key(rng), value: value(rng), lease, ..Put::default() }
}

fn delete(rng: &mut Rng) -> DeleteRange {
    let (a, b) = (key(rng), key(rng));
    let range_end = if rng.below(2) == 0 { Bytes::new() } else { b };
    DeleteRange { key: a, range_end, prev_kv: false }
}

fn txn(rng: &mut Rng) -> Txn {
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
fn term(rng: &mut Rng) -> u64 {
    if rng.below(4) == 0 { 0 } else { THIS_TERM }
}

/// A command that the API layer would accept, or that a leader proposes itself.
pub(super) fn command(rng: &mut Rng, revision: i64) -> RaftCommand {
    loop {
        let command = match rng.below(42) {
            0..22 => RaftCommand::Put(put(rng)),
            22..26 => RaftCommand::DeleteRange(delete(rng)),
            26..31 => RaftCommand::Txn(txn(rng)),
            31..34 => RaftCommand::LeaseGrant { id: 1 + rng.below(5) as i64, ttl: 60 },
            34..36 => RaftCommand::LeaseRevoke { id: 1 + rng.below(5) as i64 },
            36..38 => {
                RaftCommand::Compact { revision: revision - rng.below(8) as i64, physical: false }
            }
            38..40 => RaftCommand::LeaseCheckpoint {
                remaining: (0..rng.below(4))
                    .map(|_| (1 + rng.below(5) as i64, rng.below(60) as i64))
                    .collect(),
                term: term(rng),
            },
            40 => RaftCommand::LeaseExpire { id: 1 + rng.below(5) as i64, term: term(rng) },
            _ => RaftCommand::Attributes {
                member: super::member::ID,
                name: format!("name-{}", rng.below(9)),
                client_urls: vec!["http://127.0.0.1:1".to_owned()],
            },
        };
        match &command {
            RaftCommand::Txn(txn) if txn.check(128).is_err() => {}
            _ => return command,
        }
    }
}
