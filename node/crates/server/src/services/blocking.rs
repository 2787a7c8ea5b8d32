//! Runs each read where its cost delays no other call.
//!
//! A read cannot yield, and its request does not show its cost. So it starts on the connection's
//! task, with a small limit of [`work`] and only the cached pages. If it reaches the limit or
//! misses the page cache, it is repeated on a blocking thread, in the next [`ReadClass`]. Little
//! work is repeated: the limits are far apart, and a range stops at once if it has too many keys.
//!
//! A read is also repeated if there is no room for its response, once it has waited for that.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use revd_mvcc::View;
use revd_mvcc::internal::{is_postponement, work};
use revd_mvcc::store::{Fatal, ReadError, WorkLimit};

use crate::errors;
use crate::limits::{Account, LARGE_BYTES, Need, ReadClass};
use crate::status::Status;

/// One run of a read.
pub(super) struct Attempt {
    /// Set when the call is dropped; `None` on the connection's task.
    canceled: Option<Arc<AtomicBool>>,
    may_wait: bool,
    limit: WorkLimit,
    /// Whether it was postponed for its work, and not for a miss of the page cache.
    is_too_long: Cell<bool>,
    /// Whether the read has waited for memory already.
    has_waited: bool,
    /// The size of its response, if it was postponed for that.
    lacks: Cell<Option<usize>>,
}

impl Attempt {
    /// Starts an attempt on the current thread.
    fn new(canceled: Option<Arc<AtomicBool>>, may_wait: bool, units: usize) -> Self {
        let (limit, is_too_long, lacks) =
            (WorkLimit::new(units), Cell::new(false), Cell::new(None));
        Self { canceled, may_wait, limit, is_too_long, has_waited: false, lacks }
    }

    /// Whether the read must be repeated once there is room for a response of this size.
    pub(super) fn lacks_memory(&self, account: &Account, bytes: usize) -> bool {
        let lacks =
            bytes >= LARGE_BYTES && !self.has_waited && !account.has_room(Need::Start, bytes);
        self.lacks.set(lacks.then_some(bytes));
        lacks
    }

    pub(super) const fn limit(&self) -> WorkLimit {
        self.limit
    }

    pub(super) const fn may_wait(&self) -> bool {
        self.may_wait
    }

    pub(super) fn is_canceled(&self) -> bool {
        self.canceled.as_ref().is_some_and(|canceled| canceled.load(Ordering::Relaxed))
    }

    pub(super) fn view(&self, view: &View) -> View {
        let view = match &self.canceled {
            None => view.cached_only(),
            Some(canceled) if self.may_wait => view.cancellable(Arc::clone(canceled)),
            Some(canceled) => view.cancellable(Arc::clone(canceled)).cached_only(),
        };
        view.limited(self.limit)
    }

    /// Whether a read that has failed with `why` needs another class. Notes which one.
    pub(super) fn postpones(&self, why: &Fatal) -> bool {
        self.is_too_long.set(matches!(why, Fatal::WorkLimit));
        is_postponement(why)
    }

    /// Returns `None` for a read that needs another class.
    pub(super) fn if_done<T>(&self, read: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
        match read {
            Err(ReadError::Fatal(why)) if self.postpones(&why) => Ok(None),
            read => read.map(Some),
        }
    }
}

/// The result of a read, or the class in which it must be repeated.
pub(super) type Tried<T> = Result<Result<T, Status>, ReadClass>;

/// Runs `read` on the connection's task. It returns `None` if it needs another class.
pub(super) fn inline<T>(read: impl FnOnce(&Attempt) -> Result<Option<T>, Status>) -> Tried<T> {
    inline_within(ReadClass::SHORT_UNITS, read)
}

/// Like [`inline`], with another limit.
pub(super) fn inline_within<T>(
    units: usize,
    read: impl FnOnce(&Attempt) -> Result<Option<T>, Status>,
) -> Tried<T> {
    let attempt = Attempt::new(None, false, units);
    let done = read(&attempt).transpose();
    done.ok_or(if attempt.is_too_long.get() {
        ReadClass::MediumCached
    } else {
        ReadClass::ShortCold
    })
}

/// Runs `read` [`inline`], and then [`on_threads`] if necessary.
pub(super) async fn read<T: Send + 'static>(
    account: &Account,
    read: impl Fn(&Attempt) -> Result<Option<T>, Status> + Send + 'static,
) -> Result<T, Status> {
    match inline(&read) {
        Ok(done) => done,
        Err(class) => on_threads(account, class, read).await,
    }
}

/// Runs `read` in `class`, and again in a further class for as long as it returns `None`.
pub(super) async fn on_threads<T: Send + 'static>(
    account: &Account,
    mut class: ReadClass,
    mut read: impl Fn(&Attempt) -> Result<Option<T>, Status> + Send + 'static,
) -> Result<T, Status> {
    let mut granted = None;
    loop {
        let has_waited = granted.is_some();
        let run = move |attempt: Attempt| {
            let attempt = Attempt { has_waited, ..attempt };
            (read(&attempt), attempt.is_too_long.get(), attempt.lacks.get(), read)
        };
        let (done, is_too_long, lacks);
        (done, is_too_long, lacks, read) = once(account, class, run).await?;
        match (done?, lacks) {
            (Some(done), _) => return Ok(done),
            (None, Some(bytes)) => {
                let reserved = account.clone().reserve(Need::Start, bytes).await;
                granted = Some(reserved.map_err(errors::exhausted)?);
            }
            (None, None) => {
                assert!(class != ReadClass::LongCold, "a long cold read is not restricted");
                class = class.next(is_too_long);
            }
        }
    }
}

/// Runs work whose cost is known in advance, such as a copy, and counts it. It needs no attempts.
pub(crate) async fn sized<T: Send + 'static>(
    account: &Account,
    units: usize,
    run: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let counted = move || {
        work::add(units);
        run()
    };
    let class = match units {
        ..=ReadClass::SHORT_UNITS => return counted(),
        _ if units <= ReadClass::MediumCached.units_max() => ReadClass::MediumCached,
        _ => ReadClass::LongCached,
    };
    once(account, class, |_| counted()).await?
}

/// Runs `read` once and without a limit, with a view whose reads stop when the call is dropped.
pub(super) async fn with_view<T: Send + 'static>(
    account: &Account,
    class: ReadClass,
    view: &View,
    read: impl FnOnce(View) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let view = view.clone();
    once(account, class, move |attempt| read(attempt.view(&view).limited(WorkLimit::NONE))).await?
}

/// Runs `read` on a blocking thread, and cancels it when the call is dropped.
async fn once<T: Send + 'static>(
    account: &Account,
    class: ReadClass,
    read: impl FnOnce(Attempt) -> T + Send + 'static,
) -> Result<T, Status> {
    let guard = CancelOnDrop(Arc::default());
    let canceled = Arc::clone(&guard.0);
    let attempt = move || Attempt::new(Some(canceled), class.may_wait(), class.units_max());
    // The result keeps the permit until the call takes it, because its memory may be uncharged.
    match account.on_thread(class, move |permit| (read(attempt()), permit)).await {
        Ok((result, _permit)) => Ok(result),
        Err(error) => Err(Status::internal(format!("the read task failed: {error}"))),
    }
}

/// Sets a read's cancellation flag when its caller is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use revd_disk::Sim;
    use revd_mvcc::store::StoreOptions;
    use revd_mvcc::{Range, Store};

    use super::*;

    #[tokio::test]
    async fn rule_2_26_canceling_a_call_stops_its_read() {
        let mut options = StoreOptions::new([3; 16]);
        options.map_bytes = 1 << 30;
        let disk = Arc::new(Sim::new(1));
        let store = Store::create(disk, Path::new("tree"), options, b"").unwrap();
        let (account, view) = (Account::unlimited(), store.view());
        let all = || Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
        assert_eq!(
            with_view(&account, ReadClass::LongCached, &view, move |view| Ok(view
                .range(&all())
                .unwrap()
                .count))
            .await
            .unwrap(),
            0
        );

        let (started, wait_started) = tokio::sync::oneshot::channel();
        let (ended, wait_ended) = tokio::sync::oneshot::channel();
        let call = with_view(&account, ReadClass::LongCached, &view, move |view| {
            started.send(()).unwrap();
            // Repeat the read until it is canceled.
            let error = loop {
                if let Err(error) = view.range(&all()) {
                    break error;
                }
                std::thread::yield_now();
            };
            ended.send(error).unwrap();
            Ok(())
        });
        tokio::select! {
            result = call => panic!("the call was not cancelled: {result:?}"),
            started = wait_started => started.unwrap(),
        }
        assert!(matches!(wait_ended.await.unwrap(), ReadError::Abandoned));
    }
}
