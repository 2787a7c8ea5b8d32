//! Executes a plan in rounds. The transactions of a round are concurrent, so they can be applied in
//! any order, and a step that depends on another waits for the next round.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::AtomicBool;

use futures_util::future::join_all;
use revd_client::{Channel, Client};

use super::plan::Plan;
use super::step::{Phase, Step};
use super::write::{Report, TXN_KEYS_MAX, Writer};
use crate::failure::Outcome;
use crate::kubernetes::Metadata;

const ROUND_KEYS_MAX: usize = 16 * TXN_KEYS_MAX;
const ROUND_OBJECTS_MAX: usize = 256;
const ROUND_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
struct Round {
    steps: Vec<Step>,
    bytes: usize,
    /// The UID of each Kubernetes object, if it can be read.
    uids: Vec<Option<String>>,
}

impl Round {
    /// Returns false if the step must wait. An empty round accepts any step.
    fn add(&mut self, step: &Step) -> bool {
        let phase = step.phase();
        let is_object = phase != Phase::OutsideKubernetes;
        let is_full = self.bytes >= ROUND_BYTES_MAX
            || self.steps.len() >= (if is_object { ROUND_OBJECTS_MAX } else { ROUND_KEYS_MAX });
        if is_full || self.steps.first().is_some_and(|first| first.phase() != phase) {
            return false;
        }
        if is_object {
            // The garbage collector deletes an object that appears before its owner.
            let metadata = step.value.as_deref().map_or(Some(Metadata::default()), Metadata::of);
            let may_own = |uid: &Option<String>| match (&metadata, uid) {
                (None, _) => true,
                (Some(object), None) => !object.owners.is_empty(),
                (Some(object), Some(uid)) => object.owners.iter().any(|owner| owner.uid == *uid),
            };
            if self.uids.iter().any(may_own) {
                return false;
            }
            self.uids.push(metadata.map(|it| it.uid));
        }
        self.bytes += step.bytes();
        self.steps.push(step.clone());
        true
    }

    /// A Kubernetes client resumes its watch after the last revision that it has seen, so it could
    /// miss a second object in that revision.
    fn keys_per_txn(&self) -> usize {
        if self.uids.is_empty() { TXN_KEYS_MAX } else { 1 }
    }
}

/// Writes until the plan ends, a write fails or `is_cancelled` is set. The report is valid in each
/// case. `advance` receives the number of keys of each finished round. The future is `Send` if
/// `advance` is.
pub async fn apply<C: Channel>(
    client: &Client<C>,
    plan: Plan,
    is_cancelled: &AtomicBool,
    advance: impl FnMut(u64),
) -> (Report, Outcome) {
    let writer = Writer::new(client, plan.summary.revision, is_cancelled);
    let outcome = write_rounds(client, &writer, plan, advance).await;
    let report = std::mem::take(&mut *writer.report());
    (report, outcome)
}

async fn write_rounds<C: Channel>(
    client: &Client<C>,
    writer: &Writer<'_, C>,
    plan: Plan,
    mut advance: impl FnMut(u64),
) -> Outcome {
    let (mut rows, mut leases) = (plan.steps.into_rows()?, HashMap::from([(0_i64, 0_i64)]));
    let mut next = rows.next_row()?;
    while next.is_some() {
        let mut round = Round::default();
        while let Some((_, [Some(step)])) = &next {
            if !round.add(step) {
                break;
            }
            next = rows.next_row()?;
            // A lease that is granted early could expire while those of later steps are granted.
            if round.steps.last().is_some_and(|step| !leases.contains_key(&step.lease)) {
                break;
            }
        }
        for step in &mut round.steps {
            step.lease = match leases.entry(step.lease) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    *new.insert(usable_lease(client, step.lease, plan.ttls[&step.lease]).await?)
                }
            };
        }
        // A failure does not cancel the other transactions, whose results would then be unknown.
        let writes = round.steps.chunks(round.keys_per_txn()).map(|steps| writer.write(steps));
        join_all(writes).await.into_iter().collect::<Outcome>()?;
        advance(round.steps.len() as u64);
    }
    Ok(())
}

async fn usable_lease(client: &Client<impl Channel>, old: i64, ttl: i64) -> Outcome<i64> {
    let is_alive = client.lease_time_to_live(old, false).await?.ttl > 0;
    Ok(if is_alive { old } else { client.lease_grant(ttl, 0).await?.id })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[allow(dead_code, reason = "the compiler checks it")]
    fn the_future_is_send<C: Channel>(
        client: &Client<C>,
        plan: Plan,
        flag: &AtomicBool,
    ) -> impl Send {
        apply(client, plan, flag, |_| ())
    }

    #[test]
    fn an_object_does_not_share_a_round_with_a_possible_owner() {
        let owner = r#"{"metadata":{"uid":"a"}}"#;
        let dependent = r#"{"metadata":{"uid":"b","ownerReferences":[{"uid":"a"}]}}"#;
        let encrypted = "k8s:enc:aesgcm:v1:key:x";
        let step = |key: &'static str, value: &'static str| Step {
            key: key.into(),
            value: Some(value.into()),
            ..Step::default()
        };
        for (key, first, second, is_shared) in [
            ("/registry/pods/a", owner, dependent, false),
            ("/registry/pods/a", dependent, dependent, true),
            ("/registry/pods/a", owner, encrypted, false),
            ("/registry/pods/a", encrypted, dependent, false),
            ("/registry/pods/a", encrypted, owner, true),
            ("/registry/namespaces/a", owner, owner, false),
        ] {
            let mut round = Round::default();
            assert!(round.add(&step(key, first)));
            assert_eq!(round.add(&step("/registry/pods/b", second)), is_shared, "{first} {second}");
        }
    }
}
