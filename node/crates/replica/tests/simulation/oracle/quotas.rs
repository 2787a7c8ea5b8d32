//! The model's quotas. It decides each write by counting all keys before and after it.

use std::collections::BTreeMap;

use bytes::Bytes;
use revd_mvcc::store::{Op, Rejected as Refused};
use revd_replica::Command;
use revd_replica::tenancy::{Change, quota_id};

use super::model::{Model, is_within};

type Sizes = BTreeMap<Bytes, u64>;

/// The size of a key and its value, with all bits after the first four set.
pub(crate) fn charged_bytes(key: &[u8], value: &[u8]) -> u64 {
    let bytes = (key.len() + value.len()) as u64;
    bytes | ((1 << bytes.ilog2().saturating_sub(3)) - 1)
}

impl Model {
    pub(super) fn change_quotas(&mut self, change: &Change) {
        if change.replaces_all {
            self.quotas.clear();
        }
        for quota in change.limits.iter().flat_map(|it| &it.quotas) {
            self.quotas.insert(quota.prefix.clone(), quota.clone());
        }
        self.quotas.retain(|_, it| (it.bytes, it.keys) != (0, 0));
    }

    pub(super) fn check_quotas(&self, command: &Command) -> Result<(), Refused> {
        let operation = match command {
            _ if self.quotas.is_empty() => return Ok(()),
            // An unknown lease is reported first.
            Command::Put(put) if put.lease == 0 || self.leases.contains_key(&put.lease) => {
                Op::Put(put.clone())
            }
            Command::Txn(txn) => Op::Txn(txn.clone()),
            _ => return Ok(()),
        };
        let keys = self.range(b"\0", b"\0", self.revision).into_iter();
        let before =
            Sizes::from_iter(keys.map(|kv| (kv.key.clone(), charged_bytes(&kv.key, &kv.value))));
        let mut after = before.clone();
        self.try_out(&operation, &mut after);
        for (prefix, quota) in &self.quotas {
            let [before, after] = [&before, &after].map(|sizes| {
                let sizes = sizes.iter().filter(|(key, _)| key.starts_with(prefix));
                sizes.fold([0, 0], |[keys, bytes], (_, size)| [keys + 1, bytes + size])
            });
            let exceeds = |(at, max): (usize, u64)| max > 0 && after[at] > max.max(before[at]);
            if [quota.keys, quota.bytes].into_iter().enumerate().any(exceeds) {
                return Err(Refused::OverQuota(quota_id(prefix)));
            }
        }
        Ok(())
    }

    fn try_out(&self, operation: &Op, sizes: &mut Sizes) {
        match operation {
            Op::Put(put) => _ = sizes.insert(put.key.clone(), charged_bytes(&put.key, &put.value)),
            Op::DeleteRange(it) => sizes.retain(|key, _| !is_within(&it.key, &it.range_end, key)),
            Op::Txn(txn) => {
                let holds = txn.compare.iter().all(|it| self.holds(it, self.revision));
                let branch = if holds { &txn.success } else { &txn.failure };
                branch.iter().for_each(|operation| self.try_out(operation, sizes));
            }
            Op::Range(_) | Op::Empty => {}
        }
    }
}
