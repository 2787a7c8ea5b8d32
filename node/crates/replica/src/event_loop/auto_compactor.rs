//! Proposes the compactions that the retention policy makes due.

use super::sweeps::is_near_quota;
use super::{Config, Context, Event, Host};
use crate::{
    Applied, Author, AutoCompaction, Caller, Command, DecodedEntry, Now, Rejected, RequestId,
};

pub(super) struct AutoCompactor {
    policy: Option<AutoCompaction>,
    /// The compaction in flight, and when it was proposed.
    pending: Option<(RequestId, Now)>,
}

impl AutoCompactor {
    pub(super) fn new(config: &Config, now: Now) -> Self {
        Self {
            policy: config.limits.auto_compaction.map(|kept| AutoCompaction::new(kept, now)),
            pending: None,
        }
    }

    /// Adopts a changed retention.
    pub(super) fn reload(&mut self, config: &Config, now: Now) {
        let Some(retain) = config.limits.auto_compaction else { return self.policy = None };
        self.policy
            .get_or_insert_with(|| AutoCompaction::new(retain, now))
            .set_retention(retain, now);
    }

    pub(super) fn deadline(&self) -> Option<Now> {
        self.policy.as_ref().map(AutoCompaction::deadline)
    }

    pub(super) fn poll(&mut self, cx: &mut Context<impl Host>) {
        let Some(policy) = &mut self.policy else { return };
        if !cx.leads() && self.pending.take().is_some() {
            policy.done(cx.now, false);
        }
        let current = cx.machine.store().revision().0;
        let urgent = |policy: &mut AutoCompaction| {
            // A compaction that is running may free enough.
            let is_idle = cx.leads() && !cx.machine.is_compacting();
            is_idle.then(|| policy.urgent(cx.now, current, is_near_quota(cx.quota_bytes(), cx)))?
        };
        let Some(revision) = policy.due(cx.now, current, cx.leads()).or_else(|| urgent(policy))
        else {
            return;
        };
        // The revisions that a restore has skipped do not count as retained ones.
        if cx.machine.view().is_skipped(revision) {
            return policy.done(cx.now, false);
        }
        cx.emit(Event::AutoCompactionStarted { revision });
        let command = Command::Compact { revision, physical: false };
        let (request, author) = (cx.shared.next_request_id(), Author::from(&Caller::Internal));
        let entry = command.encode(request, &author);
        match cx.consensus.submit(entry, DecodedEntry { request, author, command }) {
            Ok(()) => self.pending = Some((request, cx.now)),
            Err(error) => {
                cx.emit(Event::AutoCompactionRejected { revision, error: &error });
                policy.done(cx.now, false);
            }
        }
    }

    /// Takes the result of any entry for which no call waits.
    pub(super) fn applied(
        &mut self,
        id: RequestId,
        result: &Result<Applied, Rejected>,
        cx: &mut Context<impl Host>,
    ) {
        let Some((_, since)) = self.pending.take_if(|(request, _)| *request == id) else { return };
        // A client may have compacted the same revision in the meantime.
        let is_compacted = matches!(
            result,
            Ok(_) | Err(Rejected::KeySpace(revd_mvcc::store::Rejected::Compacted))
        );
        cx.emit(Event::AutoCompactionEnded { is_compacted, took: cx.host.now() - since });
        self.policy.iter_mut().for_each(|policy| policy.done(cx.now, is_compacted));
    }
}
