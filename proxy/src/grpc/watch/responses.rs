//! Passes the responses of a server watch to the watchers of its broadcast, in steps.
//!
//! The lock on the table is released between steps, so watchers can join and leave meanwhile. The
//! broadcast's task is aborted when the last one has left.

use revd_api::etcdserverpb::{ResponseHeader, WatchResponse};
use revd_api::mvccpb::Event;
use tonic::Status;

use super::batch::{Batch, EventOptions, Message, NotEncoded};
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

/// Where the delivery of a batch continues.
struct Cursor {
    /// The serial number of the next watcher.
    watcher: u64,
    /// That watcher's options, if the batch has yet to be encoded for them.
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
    /// Handles a response from the server watch of a broadcast. `partial` holds the events of a
    /// revision that continues in the next fragment.
    pub(super) async fn handle_response(
        &self,
        serial: u64,
        partial: &mut Vec<Event>,
        mut response: WatchResponse,
    ) -> NextStep {
        self.table().observe_header(response.header);
        if response.canceled && response.created {
            let why =
                format!("the server rejected a watch of this stream: {}", response.cancel_reason);
            self.fail(serial, &Status::unavailable(why)).await;
        } else if response.canceled {
            self.cancel(serial, &response).await;
        } else if !response.events.is_empty() {
            match Batch::decode(&mut response, partial, self.namespace()).await {
                Ok(batch) => self.deliver(serial, batch).await,
                Err(error) => {
                    let why = format!("cannot decode watch events from the server: {error}");
                    self.fail(serial, &Status::internal(why)).await;
                }
            }
        } else if !response.created {
            self.progress(serial, &response).await;
        }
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

    async fn deliver(&self, serial: u64, mut batch: Batch) {
        let mut from = 0;
        while let Some(Cursor { watcher, to_encode }) = self.deliver_step(serial, &batch, from) {
            from = watcher;
            match to_encode {
                Some(options) => batch.encode(options).await,
                None => pace().await,
            }
        }
        batch.discard().await;
    }

    /// Queues a batch for some watchers, starting at the serial number `from`. Returns `None` once
    /// all have it.
    fn deliver_step(&self, serial: u64, batch: &Batch, from: u64) -> Option<Cursor> {
        let (first, last) = batch.revisions()?;
        let mut table = self.table();
        table.advance(serial, last);
        let broadcast = table.broadcasts.get_mut(&serial)?;
        let (mut rest, mut lagging) = (None, Vec::new());
        for (count, watcher) in broadcast.watchers.range(from..).map(|entry| entry.1).enumerate() {
            let cursor = |to_encode| Some(Cursor { watcher: watcher.serial, to_encode });
            if count == STEP_WATCHERS {
                rest = cursor(None);
                break;
            }
            work::add(1);
            match batch.message(watcher.id, watcher.from, watcher.options) {
                Ok(None) => {}
                Ok(Some(message)) => {
                    let bytes = message.held_bytes();
                    if !watcher.stream.push(message) {
                        lagging.push((watcher.serial, watcher.from.max(first), bytes));
                    }
                }
                Err(NotEncoded) => {
                    rest = cursor(Some(watcher.options));
                    break;
                }
            }
        }
        if rest.is_none() {
            broadcast.synced_revision = last;
            broadcast.is_synced |= last >= broadcast.sync_target;
            self.metrics().shared_events.add(batch.len() * (broadcast.watchers.len() - 1));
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
