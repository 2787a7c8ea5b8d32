//! Random test cases that compare revd's responses with etcd's. The key-value requests use only a
//! few keys, so that they often affect each other.

use std::hash::{BuildHasher, RandomState};

use revd_api::etcdserverpb as pb;
use revd_sim::Chance;

use crate::differential::comparison::Comparison;
use crate::differential::requests::{
    CompareResult, REST, TargetUnion, compact, compare_range, create, delete, grant, put, range,
    revoke, txn, value, watch, with,
};
use crate::ops;

/// The default number of requests. `REVD_RANDOM_STEPS` overrides it.
const STEPS: u64 = 1000;
/// At most 12 keys: in a longer range that is not sorted by key, etcd's order is undefined.
const KEYS: [&str; 8] = ["q/a", "q/b", "q/b\0", "q/ba", "q/c", "q/d", "q/\u{7f}", "q/é"];
const PREFIX_END: &str = "q0";
const LEASES: [i64; 2] = [801, 802];

/// Makes random requests, and compares the history that they leave.
pub async fn run(t: &mut Comparison) {
    let floor = write(t).await;
    finish(t, floor).await;
}

/// Makes random requests, seeded by `SEED` if it is set. Returns the compacted revision.
pub async fn write(t: &mut Comparison) -> i64 {
    let seed = number("SEED").unwrap_or_else(|| RandomState::new().hash_one(0));
    let steps = number("REVD_RANDOM_STEPS").unwrap_or(STEPS);
    t.call("random: no other keys", delete("\0", REST)).await;
    for lease in LEASES {
        t.call("random: a lease", grant(lease, 600)).await;
    }
    let mut generator = Generator { rng: Chance::new(seed), revision: 1 };
    let first = t.call("random: the first key", put(KEYS[0], "first")).await.revision();
    t.call("random: no earlier history", compact(first)).await;
    generator.revision = first;
    let mut floor = first;
    for step in 0..steps {
        let case = |request: &dyn std::fmt::Debug| format!("SEED={seed} step {step} {request:?}");
        let both = match generator.rng.below(100) {
            0 => {
                floor = floor.max(generator.earlier());
                t.call(&case(&floor), compact(floor)).await
            }
            1 => {
                let lease = generator.rng.pick(&LEASES);
                t.call(&case(&lease), revoke(lease)).await;
                t.call(&case(&lease), grant(lease, 600)).await
            }
            2..30 => {
                let request = generator.put();
                t.call(&case(&request), request).await
            }
            30..40 => {
                let request = generator.delete();
                t.call(&case(&request), request).await
            }
            40..70 => {
                let request = generator.range();
                t.call(&case(&request), request).await
            }
            _ => {
                let request = generator.txn(2);
                t.call(&case(&request), request).await
            }
        };
        generator.revision = generator.revision.max(both.revision());
    }
    floor
}

/// Compares the history, and removes what [`write`] has left.
pub async fn finish(t: &mut Comparison, floor: i64) {
    history(t, floor + 1).await;
    for lease in LEASES {
        t.call("random: done with a lease", revoke(lease)).await;
    }
    t.call("random: done with the keys", delete("q/", PREFIX_END)).await;
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}

/// Compares all events from a revision on, and the hash of all that is stored.
async fn history(t: &mut Comparison, start: i64) {
    let last = t.call("random: the last key", put(KEYS[0], "last")).await.revision();
    t.call("7.15 random: the hash", pb::HashKvRequest { revision: last }).await;
    let mut stream = t.open("etcdserverpb.Watch/Watch", &[]);
    let request = create(watch("q/", PREFIX_END), |r| {
        r.start_revision = start;
        r.prev_kv = true;
    });
    stream.send(request).await;
    t.next("random: a watch", &mut stream).await;
    loop {
        let both = t.next("random: the history", &mut stream).await;
        let is_last = |(path, value): (&String, &String)| {
            path.ends_with("kv.mod_revision") && *value == last.to_string()
        };
        if both.revd.fields().contains_key("status") || both.revd.fields().iter().any(is_last) {
            return;
        }
    }
}

/// A random request generator.
struct Generator {
    rng: Chance,
    /// The last revision that is known.
    revision: i64,
}

impl Generator {
    /// A revision of the recent past, or the present one.
    fn earlier(&mut self) -> i64 {
        (self.revision - self.rng.below(30) as i64).max(1)
    }

    /// A key and a range end. Some ranges are empty.
    fn interval(&mut self) -> (&'static str, &'static str) {
        let end = match self.rng.below(6) {
            0..3 => "",
            3 => self.rng.pick(&KEYS),
            4 => PREFIX_END,
            _ => REST,
        };
        (self.rng.pick(&KEYS), end)
    }

    fn range(&mut self) -> pb::RangeRequest {
        let (key, end) = self.interval();
        with(range(key, end), |r| {
            r.limit = self.rng.pick(&[0, 0, 1, 2, 5]);
            r.revision = match self.rng.below(8) {
                0..5 => 0,
                5 | 6 => self.earlier(),
                _ => self.revision + 1,
            };
            if self.rng.one_in(2) {
                r.sort_order = self.rng.below(3) as i32;
                r.sort_target = self.rng.below(5) as i32;
            }
            r.serializable = self.rng.one_in(4);
            r.count_only = self.rng.one_in(8);
            if self.rng.one_in(4) {
                r.min_mod_revision = self.earlier();
                r.max_create_revision = self.earlier();
            }
            if self.rng.one_in(4) {
                r.max_mod_revision = self.earlier();
                r.min_create_revision = self.earlier();
            }
        })
    }

    fn put(&mut self) -> pb::PutRequest {
        let value = self.rng.pick(&["", "1", "2", "3"]);
        with(put(self.rng.pick(&KEYS), value), |r| {
            r.lease = self.rng.pick(&[0, 0, LEASES[0], LEASES[1], 899]);
            r.prev_kv = self.rng.one_in(2);
            r.ignore_value = self.rng.one_in(8);
            r.ignore_lease = self.rng.one_in(8);
        })
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, end) = self.interval();
        with(delete(key, end), |r| r.prev_kv = self.rng.one_in(2))
    }

    fn condition(&mut self) -> pb::Compare {
        let (key, end) = self.interval();
        let end = if self.rng.one_in(2) { "" } else { end };
        let operand = match self.rng.below(5) {
            0 => TargetUnion::Version(self.rng.below(4) as i64),
            1 => TargetUnion::CreateRevision(self.earlier()),
            2 => TargetUnion::ModRevision(self.earlier()),
            3 => value(self.rng.pick(&["", "1", "2"])),
            _ => TargetUnion::Lease(self.rng.pick(&[0, LEASES[0]])),
        };
        let results = [
            CompareResult::Equal,
            CompareResult::Greater,
            CompareResult::Less,
            CompareResult::NotEqual,
        ];
        compare_range(key, end, self.rng.pick(&results), operand)
    }

    /// A transaction, with nested transactions up to this depth.
    fn txn(&mut self, depth: usize) -> pb::TxnRequest {
        let conditions = (0..self.rng.below(3)).map(|_| self.condition()).collect();
        let [success, failure] = [(); 2].map(|()| {
            let count = self.rng.below(4);
            (0..count).flat_map(|_| self.operation(depth)).collect()
        });
        txn(conditions, success, failure)
    }

    fn operation(&mut self, depth: usize) -> Vec<pb::RequestOp> {
        match self.rng.below(8) {
            0..3 => ops![self.put()],
            3 | 4 => {
                // etcd misses that an open-ended deletion covers a later put, and crashes if that
                // put needs the key to exist.
                let delete = with(self.delete(), |r| {
                    if r.range_end == REST {
                        r.range_end = PREFIX_END.into();
                    }
                });
                ops![delete]
            }
            5 if depth > 0 => ops![self.txn(depth - 1)],
            _ => ops![self.range()],
        }
    }
}
