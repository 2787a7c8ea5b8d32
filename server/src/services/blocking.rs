//! Runs reads on blocking threads, so that they do not delay the other calls of an I/O thread.
//!
//! A read first runs on the cached pages only: a short one on the connection's task, a long one on
//! a blocking thread. If it misses the page cache, it is repeated on a thread that may wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use revd_mvcc::{ReadError, View};
use revd_net::task::spawn_blocking;

use crate::limits::{Account, ReadClass};
use crate::status::Status;

/// One run of a read on a blocking thread.
pub(super) struct Attempt {
    /// Set when the call is dropped.
    pub(super) canceled: Arc<AtomicBool>,
    pub(super) class: ReadClass,
}

impl Attempt {
    pub(super) fn may_wait(&self) -> bool {
        self.class != ReadClass::LongCached
    }

    pub(super) fn view(&self, view: &View) -> View {
        let view = view.cancellable(Arc::clone(&self.canceled));
        if self.may_wait() { view } else { view.cached_only() }
    }
}

/// Returns `None` for a read that has missed the page cache and may not wait.
pub(super) fn if_cached<T>(read: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
    match read {
        Err(ReadError::Fatal(why)) if why.is_not_cached() => Ok(None),
        read => read.map(Some),
    }
}

/// Runs `read` in `class`. If it returns `None`, because it has missed the page cache or is not
/// short after all, runs it again as a long cold read.
pub(super) async fn read<T: Send + 'static>(
    account: &Account,
    class: ReadClass,
    read: impl Fn(&Attempt) -> Result<Option<T>, Status> + Send + 'static,
) -> Result<T, Status> {
    let done = match once(account, class, move |attempt| (read(attempt), read)).await? {
        (Ok(None), read) => once(account, ReadClass::LongCold, read).await?,
        (done, _) => done,
    };
    Ok(done?.expect("a long cold read is not restricted"))
}

/// Runs `read` once, with a view whose reads stop when the call is dropped.
pub(super) async fn with_view<T: Send + 'static>(
    account: &Account,
    class: ReadClass,
    view: &View,
    read: impl FnOnce(View) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let view = view.clone();
    once(account, class, move |attempt| read(attempt.view(&view))).await?
}

/// Waits for a permit, which bounds the number of threads, and runs `read`.
pub(super) async fn once<T: Send + 'static>(
    account: &Account,
    class: ReadClass,
    read: impl FnOnce(&Attempt) -> T + Send + 'static,
) -> Result<T, Status> {
    let permit = account.read_permit(class).await;
    let guard = CancelOnDrop(Arc::default());
    let attempt = Attempt { canceled: Arc::clone(&guard.0), class };
    // The thread holds the permit, because a canceled read may still be waiting for the disk.
    match spawn_blocking(move || (read(&attempt), permit)).await {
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
    use revd_mvcc::{Options, Range, Store};

    use super::*;

    #[tokio::test]
    async fn rule_2_26_canceling_a_call_stops_its_read() {
        let mut options = Options::new([3; 16]);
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
