//! The changes to a range of keys, as an iterator or a future.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use bytes::Buf;

use super::error::{Error, Result};
use super::scope::Scope;
use super::shared::Shared;
use crate::watch::ThreadWaker;
use crate::{Event, Fatal, Interval, Watch, WatchStream};

/// The largest buffer that is kept for the next response. A revision may have millions of events.
const KEPT_EVENTS: usize = 64;

/// The changes to some keys. Each is durable before it is returned.
///
/// As an iterator it blocks until the next change, and ends when the [`Db`](super::Db) is closed,
/// or after an error. A slow watcher delays nothing, because it reads the history. If that is
/// compacted first, the watcher returns [`Error::Compacted`]; it never skips a change. Events have
/// no `prev_kv`: read that with [`Db::snapshot_at`](super::Db::snapshot_at).
///
/// A consumer that continues after a restart stores its position:
///
/// ```
/// # use std::time::Duration;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let db = revd_mvcc::Db::open(&dir)?;
/// # let mut position = db.revision();
/// # db.put("other", "value")?;
/// let mut watcher = db.watch_prefix("orders/", position + 1)?;
/// loop {
///     // Without changes, this stores the position once per timeout.
///     let mut events = Vec::from_iter(watcher.next_timeout(Duration::from_secs(1))?);
///     // A position cannot lie between two changes of one transaction.
///     while watcher.is_within_revision() {
///         events.extend(watcher.next().transpose()?);
///     }
///     position = watcher.complete_revision();
///     println!("store {events:?} together with {position}");
/// #   break;
/// }
/// # assert_eq!(position, 2);
/// # Ok(())
/// # }
/// ```
///
/// The [`Retention`](super::Retention) must cover the time for which the consumer is stopped.
/// Otherwise it gets [`Error::Compacted`]. After a restore, a repair or a salvage that has lost
/// changes, it gets that or [`Error::FutureRevision`]. It then starts as a new consumer does: it
/// reads its keys from a [`Db::snapshot`](super::Db::snapshot), and takes that one's revision as
/// its position.
#[derive(Debug)]
#[must_use = "a watcher does nothing unless it is read"]
pub struct Watcher {
    /// `None` after the end.
    stream: Option<WatchStream>,
    events: VecDeque<Event>,
    /// No earlier revision is needed.
    next_revision: i64,
    /// The last result of [`Watcher::complete_revision`].
    complete: i64,
    scope: Scope,
    is_range: bool,
    failure: Arc<OnceLock<Error>>,
}

impl Watcher {
    pub(super) fn new(shared: &Shared, scope: &Scope, keys: &Interval, from: i64) -> Result<Self> {
        // In a transaction, the earlier writes of its group have not been published.
        let unpublished = super::transaction::state(scope).map(|state| state.revision());
        let latest = unpublished.unwrap_or_else(|| shared.view.revision().0);
        let next_revision = if from == 0 { latest + 1 } else { from };
        let (keys, oldest) = (scope.interval(keys), shared.view.compacted().max(shared.watchable));
        if from > latest + 1 {
            return Err(Error::FutureRevision { revision: from, latest });
        }
        if from < 0 {
            return Err(Error::Invalid(format!("cannot watch from the negative revision {from}")));
        }
        if keys.is_empty() || keys.start().is_empty() {
            return Err(Error::Invalid("cannot watch an empty key or range".to_owned()));
        }
        if (1..oldest).contains(&from) {
            return Err(Error::Compacted { revision: from, oldest });
        }
        Ok(Self {
            is_range: !keys.is_single(),
            stream: Some(
                shared.hub.watch(Watch { start_revision: next_revision, ..Watch::new(keys) }),
            ),
            events: VecDeque::new(),
            next_revision,
            complete: next_revision - 1,
            scope: scope.clone(),
            failure: Arc::clone(&shared.failure),
        })
    }

    /// Waits for the next change, on any async runtime. `None` after the end. Dropping the future
    /// loses no change.
    pub fn next_async(&mut self) -> impl Future<Output = Option<Result<Event>>> + Send + '_ {
        poll_fn(|context| self.poll_next(context))
    }

    /// Blocks for at most `timeout`. `None` if there is no change by then.
    ///
    /// # Errors
    /// [`Error::Compacted`]. [`Error::Closed`] after the end.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Option<Event>> {
        match self.block(Instant::now().checked_add(timeout)) {
            Poll::Ready(next) => next.unwrap_or(Err(Error::Closed)).map(Some),
            Poll::Pending => Ok(None),
        }
    }

    /// Whether the revision of the last change has more of them, which are ready. To show only
    /// whole transactions, keep reading until this is false.
    #[must_use]
    pub fn is_within_revision(&self) -> bool {
        self.events.front().is_some_and(|next| next.kv.mod_revision < self.next_revision)
    }

    /// The revision up to which this watcher has returned all changes. To resume later, store it
    /// and watch from the next one.
    ///
    /// It follows the store while only other keys change. So store it also when no change has
    /// come, or the stored one will get compacted.
    pub fn complete_revision(&mut self) -> i64 {
        let complete = match self.events.front() {
            Some(next) => next.kv.mod_revision - 1,
            None => {
                let synced = self.stream.as_ref().and_then(WatchStream::synced_revision);
                synced.unwrap_or(self.next_revision - 1)
            }
        };
        self.complete = self.complete.max(complete);
        self.complete
    }

    /// Polls for the next change, like `Stream::poll_next`.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Event>>> {
        while let (None, Some(stream)) = (self.events.front(), &self.stream) {
            let error = match ready!(stream.poll_next(context.waker())) {
                Ok(response) if !response.canceled => {
                    let is_wanted =
                        |it: &Event| !(self.is_range && self.scope.is_excluded(&it.kv.key));
                    self.events.extend(response.changes().filter(is_wanted));
                    continue;
                }
                Ok(response) => {
                    let (revision, oldest) = (self.next_revision, response.compact_revision);
                    Some(Error::Compacted { revision, oldest })
                }
                Err(Fatal::Closed) => self.failure.get().cloned(),
                Err(fatal) => Some(Error::of_store(fatal, self.scope.path())),
            };
            self.stream = None;
            return Poll::Ready(error.map(Err));
        }
        let mut event = self.events.pop_front();
        event
            .iter_mut()
            .for_each(|event| event.kv.key.advance(self.scope.added_len(&event.kv.key)));
        if self.events.is_empty() && self.events.capacity() > KEPT_EVENTS {
            self.events = VecDeque::new();
        }
        event.iter().for_each(|event| self.next_revision = event.kv.mod_revision + 1);
        Poll::Ready(event.map(Ok))
    }

    /// The changes as a `Stream`. Needs the feature `stream`.
    #[cfg(feature = "stream")]
    pub fn into_stream(self) -> WatcherStream {
        WatcherStream(self)
    }

    fn block(&mut self, deadline: Option<Instant>) -> Poll<Option<Result<Event>>> {
        let thread = Arc::new(ThreadWaker::default());
        let waker = Waker::from(Arc::clone(&thread));
        loop {
            let next = self.poll_next(&mut Context::from_waker(&waker));
            let left = deadline.map_or(Duration::MAX, |at| at.duration_since(Instant::now()));
            if next.is_ready() || !thread.wait_timeout(left) {
                return next;
            }
        }
    }
}

/// A [`Watcher`] as a `Stream`, whose methods would clash with those of its `Iterator`.
#[cfg(feature = "stream")]
#[derive(Debug)]
#[must_use = "a watcher does nothing unless it is read"]
pub struct WatcherStream(Watcher);

#[cfg(feature = "stream")]
impl WatcherStream {
    /// The watcher, for [`Watcher::complete_revision`] and [`Watcher::is_within_revision`].
    pub fn watcher(&mut self) -> &mut Watcher {
        &mut self.0
    }
}

#[cfg(feature = "stream")]
impl futures_core::Stream for WatcherStream {
    type Item = Result<Event>;

    fn poll_next(
        self: std::pin::Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Self::Item>> {
        self.get_mut().0.poll_next(context)
    }
}

impl Iterator for Watcher {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        // No write is published before the body of a transaction returns.
        let deadline = super::transaction::state(&self.scope).map(|_| Instant::now());
        loop {
            match self.block(deadline) {
                Poll::Ready(next) => return next,
                Poll::Pending if deadline.is_some() => return Some(Err(Error::in_transaction())),
                Poll::Pending => {}
            }
        }
    }
}
