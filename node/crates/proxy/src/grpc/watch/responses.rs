//! Passes the responses of a server watch to the watchers of its broadcast, in steps.
//!
//! The lock on the table is released between steps, so watchers can join and leave meanwhile. The
//! broadcast's task is aborted when the last one has left.

use revd_api::etcdserverpb::{ResponseHeader, WatchResponse};
use revd_api::mvccpb::Event;
use tonic::Status;

use super::batch::{Batch, EventOptions, Message};
use super::broadcast::Broadcasts;
use super::table::{Broadcast, Table};
use crate::grpc::work::{self, STEP_WATCHERS, pace};

/// What a broadcast's task does after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Continue,
    /// Like `Continue`, but also poll the server's progress, because the broadcast is not synced.
    CatchUp,
    /// The broadcast has been removed.
    Stop,
}

/// Where the delivery of batches continues.
struct Cursor {
    /// The serial number of the next watcher.
    watcher: u64,
    /// That watcher's options, if the batches have yet to be encoded for them.
    to_encode: Option<EventOptions>,
}

/// The first watcher of a broadcast whose serial number is at least `from`.
fn any_watcher(broadcast: &Broadcast, from: u64) -> Option<u64> {
    broadcast.watchers.range(from..).next().map(|(serial, _)| *serial)
}

/// Like [`any_watcher`], among those whose progress has been requested.
fn progress_waiter(broadcast: &Broadcast, from: u64) -> Option<u64> {
    broadcast.progress_waiters.range(from..).next().copied()
}

impl Broadcasts {
    /// Handles consecutive responses from the server watch of a broadcast. `partial` holds the
    /// events of a revision that continues in the next fragment.
    ///
    /// Each watcher gets the events of all these responses at once, so that its connection sends
    /// them in one write.
    pub(super) async fn handle_responses(
        &self,
        serial: u64,
        partial: &mut Vec<Event>,
        responses: Vec<WatchResponse>,
    ) -> NextStep {
        let mut batches = Vec::new();
        for mut response in responses {
            self.table().observe_header(response.header);
            if response.canceled || response.events.is_empty() {
                self.deliver(serial, std::mem::take(&mut batches)).await;
                self.handle_notice(serial, &response).await;
                continue;
            }
            match Batch::decode(&mut response, partial, self.namespace()).await {
                Ok(batch) => batches.extend(batch),
                Err(error) => {
                    let why = format!("cannot decode watch events from the server: {error}");
                    self.fail(serial, &Status::internal(why)).await;
                }
            }
        }
        self.deliver(serial, batches).await;
        while self.table().merge_step(serial) {
            pace().await;
        }
        pace().await;
        match self.table().broadcasts.get(&serial) {
            None => NextStep::Stop,
            Some(broadcast) if broadcast.is_synced => NextStep::Continue,
            Some(_) => NextStep::CatchUp,
        }
    }

    /// Handles a response without events.
    async fn handle_notice(&self, serial: u64, response: &WatchResponse) {
        match (response.created, response.canceled) {
            (true, true) => {
                let reason = &response.cancel_reason;
                let why = format!("the server rejected a watch of this stream: {reason}");
                self.fail(serial, &Status::unavailable(why)).await;
            }
            (true, false) => {}
            (false, true) => self.cancel(serial, response).await,
            (false, false) => self.progress(serial, response).await,
        }
    }

    /// Visits the watchers of a broadcast that `next` selects, in the order of their serial
    /// numbers.
    async fn visit(
        &self,
        serial: u64,
        next: fn(&Broadcast, u64) -> Option<u64>,
        mut visit: impl FnMut(&mut Table, u64),
    ) {
        let mut from = 0;
        let mut step = |table: &mut Table| {
            (0..STEP_WATCHERS).try_for_each(|_| {
                let watcher = next(table.broadcasts.get(&serial)?, from)?;
                work::add(1);
                visit(table, watcher);
                from = watcher + 1;
                Some(())
            })
        };
        while step(&mut self.table()).is_some() {
            pace().await;
        }
    }

    /// Removes a broadcast after a permanent error, and ends the streams of its watchers with
    /// `status`. The clients then reopen their watches with their current credentials.
    pub(super) async fn fail(&self, serial: u64, status: &Status) {
        self.table().close(serial);
        self.visit(serial, any_watcher, |table, watcher| {
            if let Some(watcher) = table.detach(watcher) {
                watcher.stream.end(status.clone());
            }
        })
        .await;
    }

    /// Handles a cancellation by the server. After a compaction, watchers that need no compacted
    /// revision move to another broadcast. All other watchers are cancelled.
    async fn cancel(&self, serial: u64, response: &WatchResponse) {
        self.table().close(serial);
        let reply = Message::of(response);
        self.visit(serial, any_watcher, |table, watcher| {
            let Some(watcher) = table.detach(watcher) else { return };
            if response.compact_revision > 0 && watcher.from >= response.compact_revision {
                return self.join_in(table, watcher);
            }
            watcher.stream.reply(reply.to(watcher.id));
            watcher.stream.release(&watcher);
        })
        .await;
    }

    async fn deliver(&self, serial: u64, mut batches: Vec<Batch>) {
        let mut from = 0;
        while let Some(Cursor { watcher, to_encode }) = self.deliver_step(serial, &batches, from) {
            from = watcher;
            if let Some(options) = to_encode {
                for batch in &mut batches {
                    batch.encode(options).await;
                }
            }
            pace().await;
        }
        for batch in batches {
            batch.discard().await;
        }
    }

    /// Queues batches for some watchers, starting at the serial number `from`. Returns `None` once
    /// all have them.
    fn deliver_step(&self, serial: u64, batches: &[Batch], from: u64) -> Option<Cursor> {
        let last = batches.last()?.last_revision();
        let mut table = self.table();
        table.advance(serial, last);
        let broadcast = table.broadcasts.get_mut(&serial)?;
        let (mut rest, mut lagging) = (None, Vec::new());
        for (count, watcher) in broadcast.watchers.range(from..).map(|entry| entry.1).enumerate() {
            let is_encoded = batches[0].is_encoded(watcher.options);
            if !is_encoded || count * batches.len() >= STEP_WATCHERS {
                let to_encode = (!is_encoded).then_some(watcher.options);
                rest = Some(Cursor { watcher: watcher.serial, to_encode });
                break;
            }
            lagging.extend(batches.iter().find_map(|batch| {
                work::add(1);
                let message = batch.message(watcher.id, watcher.from, watcher.options)?;
                let (from, bytes) =
                    (watcher.from.max(batch.first_revision()), message.held_bytes());
                (!watcher.stream.push(message)).then_some((watcher.serial, from, bytes))
            }));
        }
        if rest.is_none() {
            broadcast.synced_revision = last;
            broadcast.is_synced |= last >= broadcast.sync_target;
            let events: usize = batches.iter().map(Batch::len).sum();
            self.metrics().shared_events.add(events * (broadcast.watchers.len() - 1));
        }
        for (watcher, from, bytes) in lagging {
            let mut watcher = table.detach(watcher).expect("listed above");
            watcher.from = from;
            watcher.stream.clone().add_lagging(watcher, bytes);
        }
        rest
    }

    /// Handles a progress notification from the server.
    async fn progress(&self, serial: u64, response: &WatchResponse) {
        let header = response.header.unwrap_or_default();
        if let Some(broadcast) = self.table().broadcasts.get_mut(&serial) {
            broadcast.synced_revision = broadcast.synced_revision.max(header.revision);
            broadcast.is_synced = true;
        }
        // Periodic notifications go to watchers with `progress_notify`. The response to a progress
        // request has watch ID -1, and is only for the streams that requested it.
        if response.watch_id >= 0 {
            let notification = Message::of(response);
            self.visit(serial, any_watcher, |table, watcher| {
                let watcher = &table.broadcasts[&serial].watchers[&watcher];
                if watcher.options.progress && watcher.from <= header.revision {
                    // If the queue is full, drop it: the queued events also show progress.
                    watcher.stream.push(notification.to(watcher.id));
                }
            })
            .await;
        }
        self.visit(serial, progress_waiter, |table, watcher| {
            let latest = table.latest_header;
            let broadcast = table.broadcasts.get_mut(&serial).expect("it is being visited");
            broadcast.progress_waiters.remove(&watcher);
            let watcher = broadcast.watchers.get_mut(&watcher).expect("a waiter is a watcher");
            watcher.awaits_progress = false;
            // A watch that starts at a future revision counts as synced beyond the current one.
            let revision = broadcast.synced_revision.min(latest.revision);
            watcher.stream.complete_progress(Some(ResponseHeader { revision, ..latest }));
        })
        .await;
    }
}
