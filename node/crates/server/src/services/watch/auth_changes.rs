//! Wakes idle watch streams when a user may have lost a permission, so that they cancel the
//! watchers that are no longer authorized. A stream with events to send checks that itself.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use revd_net::task::boxed;
use revd_replica::PublishedPermissions;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::task::JoinSet;

/// The minimum time between two wakeups, so that a burst of changes wakes each stream only a few
/// times.
const WAKEUP_INTERVAL: Duration = Duration::from_millis(100);

/// Broadcasts auth changes to all watch streams. Dropping it stops its task.
pub(super) struct AuthChanges {
    changed: Arc<Notify>,
    _task: JoinSet<()>,
}

impl AuthChanges {
    /// Must be called in a tokio runtime.
    pub(super) fn start(permissions: &PublishedPermissions) -> Self {
        let (changed, mut task) = (Arc::new(Notify::new()), JoinSet::new());
        let (permissions, streams) = (permissions.clone(), Arc::clone(&changed));
        let mut seen = permissions.restrictions();
        task.spawn(boxed(async move {
            loop {
                seen = poll_fn(|cx| permissions.poll_restriction(seen, cx.waker())).await;
                streams.notify_waiters();
                tokio::time::sleep(WAKEUP_INTERVAL).await;
            }
        }));
        Self { changed, _task: task }
    }

    pub(super) fn subscribe(&self) -> Subscription {
        let changed = Arc::clone(&self.changed);
        Subscription { next: Box::pin(Arc::clone(&changed).notified_owned()), changed }
    }
}

/// One watch stream's subscription to auth changes.
pub(super) struct Subscription {
    changed: Arc<Notify>,
    next: Pin<Box<OwnedNotified>>,
}

impl Subscription {
    /// Wakes the task at the next change, or at once if there was one since the last call.
    pub(super) fn wake_on_change(&mut self, cx: &mut Context<'_>) {
        if self.next.as_mut().poll(cx).is_ready() {
            self.next.set(Arc::clone(&self.changed).notified_owned());
            cx.waker().wake_by_ref();
        }
    }
}
