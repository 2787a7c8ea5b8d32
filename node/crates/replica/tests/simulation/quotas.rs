//! Simulates quotas by prefix: changes them during a run, and checks each member's usage against a
//! recount of its keys.

use revd_mvcc::KeyValue;
use revd_replica::tenancy::{Change, Limits, PrefixQuota};
use revd_replica::{Command, Machine};
use revd_sim::{Checked, ensure};

use crate::oracle::{Model, charged_bytes};
use crate::world::World;

/// They nest, and the last one covers no key.
const PREFIXES: [&str; 6] = ["key", "key 0", "key 00", "key 03", "key 1", "kez"];

impl World {
    /// A random change of a quota, if the next call is one. Many are below the usage.
    pub(crate) fn change_of_quotas(&mut self) -> Option<Command> {
        if !self.plan.has_quotas || !self.rng.permille(15) {
            return None;
        }
        let quota = PrefixQuota {
            prefix: self.rng.pick(&PREFIXES).into(),
            bytes: self.rng.pick(&[0, 0, 100, 3_000, 30_000]),
            keys: self.rng.pick(&[0, 0, 1, 6, 30]),
            write_rate: 0,
        };
        let limits = Some(Limits { quotas: vec![quota], ..Limits::default() });
        let replaces_all = self.rng.permille(100);
        Some(Command::Limits(Box::new(Change { limits, replaces_all, sets_cluster_bytes: false })))
    }
}

/// The limits that a member has.
pub(crate) fn quotas_of(machine: &Machine) -> Vec<PrefixQuota> {
    machine.tenancy().current().map(|it| it.limits.quotas.clone()).unwrap_or_default()
}

/// Recounts each of a member's quotas at the member's revision. Returns how many it has.
pub(crate) fn recount(machine: &Machine, model: &Model) -> Checked<u64> {
    let keys = model.range(b"\0", b"\0", machine.store().revision().0);
    let current = machine.tenancy().current().unwrap_or_default();
    for (quota, usage) in current.usage() {
        let covered = keys.iter().filter(|kv| kv.key.starts_with(&quota.prefix));
        let sizes =
            Vec::from_iter(covered.map(|KeyValue { key, value, .. }| charged_bytes(key, value)));
        let expected = (sizes.len() as u64, sizes.iter().sum());
        ensure!(
            (usage.keys, usage.bytes) == expected,
            "counts {usage:?} for {quota:?}, not {expected:?}"
        );
    }
    Ok(current.limits.quotas.len() as u64)
}
