//! Resumable watches. This module starts a watch in the background and makes it cancel safe;
//! `subscription` implements the protocol.

mod subscription;

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use revd_api::etcdserverpb as pb;
use revd_api::mvccpb::Event;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::Stream;
use tonic::Status;

use crate::channel::Channel;
use crate::error::Error;
use crate::keys::Keys;
use crate::kv::Client;
use crate::request;
pub(crate) use subscription::Subscription;

/// A watch that survives the loss of its server: it resumes at the next revision on a member that
/// has a leader, with no change missing or repeated. Fragments are joined into whole revisions.
///
/// The first error ends the watch. From then on [`Watch::next`] returns that error, and the
/// [`Stream`] returns `None`. Dropping the watch cancels it.
pub struct Watch<C> {
    state: State<C>,
    progress_requests: Arc<Notify>,
}

/// A subscription after an operation, with the result.
type Step<C> = (Box<Subscription<C>>, Result<Option<Notification>, Error>);

/// Resolves to `None` if the task that starts the watch was cancelled.
type Stepping<C> = Pin<Box<dyn Future<Output = Option<Step<C>>> + Send>>;

enum State<C> {
    Idle(Box<Subscription<C>>),
    /// The future owns the subscription, so it survives a cancelled call. The mutex is never
    /// locked: it makes the watch `Sync`.
    Busy(Mutex<Stepping<C>>),
    Ended(Error),
}

/// Changes of one or more whole revisions.
#[derive(Clone, Debug)]
pub struct Changes {
    /// The member that sent them, and a revision that it had reached. To start another watch where
    /// this one is, use the `mod_revision` of the last event: etcd's header can be ahead of changes
    /// that it has yet to send, and so can that of a fragment.
    pub header: pb::ResponseHeader,
    /// The changes, in order.
    pub events: Vec<Event>,
}

/// Changes or a progress notification. See [`Watch::next_notification`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Notification {
    /// The index of the range in [`Client::watch_all`]; `None` in the response to
    /// [`Watch::request_progress`], which is for all ranges.
    pub range: Option<usize>,
    /// Without events, this is a progress notification.
    pub changes: Changes,
    /// Whether more changes of the last revision may follow, in [`Client::watch_in_parts`].
    pub is_partial: bool,
}

/// Requests progress notifications, which advance an idle watch's resume revision. Otherwise that
/// revision would eventually be compacted.
fn from_revision(keys: impl Into<Keys>, start_revision: i64) -> Vec<pb::WatchCreateRequest> {
    vec![pb::WatchCreateRequest { start_revision, progress_notify: true, ..request::watch(keys) }]
}

impl<C: Channel> Client<C> {
    /// Watches keys from now on, and waits for the server's confirmation. Every change after this
    /// returns is delivered.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn watch(&self, keys: impl Into<Keys>) -> Result<Watch<C>, Error> {
        self.watch_with(from_revision(keys, 0)).await
    }

    /// Like [`Client::watch_all`], but waits until a server has confirmed each range.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn watch_with(&self, ranges: Vec<pb::WatchCreateRequest>) -> Result<Watch<C>, Error> {
        Watch::idle(Box::new(Subscription::new(self.clone(), ranges))).started().await
    }

    /// Watches keys from a past or future revision. Revision 0 means from now on.
    pub fn watch_from(&self, keys: impl Into<Keys>, revision: i64) -> Watch<C> {
        self.watch_all(from_revision(keys, revision))
    }

    /// Watches several ranges, each with all options of a `WatchCreateRequest`. Changes are ordered
    /// within each range.
    ///
    /// The watch starts in the background. A range without a start revision sees every later write
    /// of this client and its clones, because those writes wait for the watch to start, for at most
    /// the call timeout. Outside a tokio runtime, the watch starts when it is first polled.
    pub fn watch_all(&self, ranges: Vec<pb::WatchCreateRequest>) -> Watch<C> {
        let is_from_now = ranges.iter().any(|range| range.start_revision == 0);
        let mut subscription = Box::new(Subscription::new(self.clone(), ranges));
        let Ok(runtime) = Handle::try_current() else { return Watch::idle(subscription) };
        let progress_requests = subscription.progress_requests();
        let (barrier, limit) = (is_from_now.then(|| self.starting.register()), self.call_timeout());
        let start = async move {
            let started = {
                let mut start = std::pin::pin!(subscription.start());
                let in_time = timeout(limit, &mut start).await;
                drop(barrier);
                match in_time {
                    Ok(started) => started,
                    Err(_) => start.await,
                }
            };
            (subscription, started.map(|()| None))
        };
        // The set aborts the task when the watch is dropped.
        let mut task = JoinSet::new();
        task.spawn_on(start, &runtime);
        let started = async move { task.join_next().await?.ok() };
        Watch { state: State::Busy(Mutex::new(Box::pin(started))), progress_requests }
    }

    /// Watches one range, and delivers a large revision in several parts, so that it need not fit
    /// in memory. The watch starts when it is first polled, or by [`Watch::started`].
    pub fn watch_in_parts(&self, range: pb::WatchCreateRequest) -> Watch<C> {
        let ranges = vec![pb::WatchCreateRequest { fragment: true, ..range }];
        let mut subscription = Box::new(Subscription::new(self.clone(), ranges));
        subscription.delivered_part = Some(0);
        Watch::idle(subscription)
    }

    /// Like [`Client::watch_from`] without a background task, for a caller that polls immediately.
    pub(crate) fn watch_lazily(&self, keys: impl Into<Keys>, revision: i64) -> Watch<C> {
        Watch::idle(Box::new(Subscription::new(self.clone(), from_revision(keys, revision))))
    }
}

impl<C: Channel> Watch<C> {
    fn idle(subscription: Box<Subscription<C>>) -> Self {
        let progress_requests = subscription.progress_requests();
        Self { state: State::Idle(subscription), progress_requests }
    }

    /// The next changes. Cancel safe. While no server can be reached, this waits.
    ///
    /// # Errors
    /// [`Error::Compacted`]; [`Error::RevisionWentBack`]; [`Error::Call`] if the server rejects the
    /// watch. Each of them ends the watch.
    pub async fn next(&mut self) -> Result<Changes, Error> {
        // A loop that ignores the terminal error must not block its thread.
        tokio::task::coop::consume_budget().await;
        poll_fn(|cx| self.poll_changes(cx)).await
    }

    /// As [`Watch::next`], but also returns progress notifications, and names the range.
    ///
    /// # Errors
    /// As [`Watch::next`].
    pub async fn next_notification(&mut self) -> Result<Notification, Error> {
        tokio::task::coop::consume_budget().await;
        poll_fn(|cx| self.poll_notification(cx)).await
    }

    /// Requests a progress notification. The server ignores the request while the watch is catching
    /// up.
    pub fn request_progress(&self) {
        self.progress_requests.notify_one();
    }

    /// Waits until a server has confirmed a watch that starts when it is first polled.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn started(self) -> Result<Self, Error> {
        let State::Idle(mut subscription) = self.state else { return Ok(self) };
        match timeout(subscription.call_timeout(), subscription.start()).await {
            Ok(started) => started.map(|()| Self::idle(subscription)),
            Err(_) => Err(subscription.timed_out()),
        }
    }

    /// Whether the watch has returned an error, and so has ended.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        matches!(self.state, State::Ended(_))
    }

    fn poll_changes(&mut self, cx: &mut Context<'_>) -> Poll<Result<Changes, Error>> {
        loop {
            let Notification { changes, .. } = ready!(self.poll_notification(cx))?;
            if !changes.events.is_empty() {
                return Poll::Ready(Ok(changes));
            }
        }
    }

    fn poll_notification(&mut self, cx: &mut Context<'_>) -> Poll<Result<Notification, Error>> {
        loop {
            match &mut self.state {
                State::Ended(error) => return Poll::Ready(Err(error.clone())),
                State::Idle(_) => self.receive(),
                State::Busy(step) => match ready!(step.get_mut().as_mut().poll(cx)) {
                    Some((subscription, Ok(received))) => {
                        self.state = State::Idle(subscription);
                        if let Some(notification) = received {
                            return Poll::Ready(Ok(notification));
                        }
                    }
                    Some((_, Err(error))) => self.state = State::Ended(error),
                    None => {
                        let status = Status::cancelled(
                            "the tokio runtime that created the watch has shut down",
                        );
                        let error = Error::of_call("start a watch".to_owned())(status);
                        self.state = State::Ended(error);
                    }
                },
            }
        }
    }

    /// Makes an idle watch wait for its next notification.
    fn receive(&mut self) {
        let placeholder = State::Busy(Mutex::new(Box::pin(std::future::pending())));
        self.state = match std::mem::replace(&mut self.state, placeholder) {
            State::Idle(mut subscription) => State::Busy(Mutex::new(Box::pin(async move {
                let received = subscription.next().await;
                Some((subscription, received.map(Some)))
            }))),
            other => other,
        };
    }
}

impl<C: Channel> Stream for Watch<C> {
    type Item = Result<Changes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended() { Poll::Ready(None) } else { self.poll_changes(cx).map(Some) }
    }
}

impl<C> fmt::Debug for Watch<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let error = if let State::Ended(error) = &self.state { Some(error) } else { None };
        f.debug_struct("Watch").field("error", &error).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::time::{Instant, interval};

    use super::subscription::revision;
    use super::*;
    use crate::scripted::{self, Reply, WATCH_CREATED, changes};

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_is_polled_in_a_select_resumes_after_an_outage() {
        let started = Instant::now();
        let client = scripted::client(&["http://a"], move |_, _| {
            match started.elapsed() < Duration::from_secs(2) {
                true => Reply::Error(Status::unavailable("an outage")),
                false => Reply::Stream(vec![WATCH_CREATED.to_vec(), changes(&[7], false)], None),
            }
        });
        let mut watch = client.await.watch_from("key", 7);
        let mut ticks = interval(Duration::from_millis(300));
        let received = async {
            loop {
                tokio::select! {
                    changes = watch.next() => return changes,
                    _ = ticks.tick() => {}
                }
            }
        };
        let received = timeout(Duration::from_secs(60), received).await;
        assert_eq!(received.expect("the ticks do not delay it").unwrap().events.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_revision_interrupted_between_fragments_is_delivered_once_and_whole() {
        let calls = Arc::new(AtomicUsize::new(0));
        let client = scripted::client(&["http://a"], move |_, _| {
            let (delivered, end) = match calls.fetch_add(1, Ordering::Relaxed) {
                0 => (
                    vec![changes(&[7, 8], true)],
                    Some(Status::unavailable("the server is stopping")),
                ),
                _ => (vec![changes(&[8], true), changes(&[8, 8, 9], false)], None),
            };
            Reply::Stream([vec![WATCH_CREATED.to_vec()], delivered].concat(), end)
        });
        let mut watch = client.await.watch_from("key", 7);
        let mut delivered = Vec::new();
        while delivered.last() != Some(&9) {
            delivered.extend(watch.next().await.unwrap().events.iter().map(revision));
            let next = delivered.last().unwrap() + 1;
            let State::Idle(subscription) = &watch.state else { panic!("{watch:?} is not idle") };
            assert_eq!(
                subscription.ranges[0].start_revision, next,
                "it resumes after the delivered revisions"
            );
        }
        assert_eq!(delivered, [7, 8, 8, 8, 9]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_resumes_after_its_last_event_whatever_the_header_is() {
        // A part of a catch-up: as revd sends it, and with etcd's newest revision.
        for header in [8, 5_000] {
            let client = scripted::client(&["http://a"], move |_, _| {
                let with_revision = |message: &[u8], revision| {
                    let header = Some(pb::ResponseHeader { revision, ..Default::default() });
                    pb::WatchResponse { header, ..prost::Message::decode(message).unwrap() }
                };
                let responses = [
                    with_revision(&WATCH_CREATED, 5_000),
                    with_revision(&changes(&[7, 8], false), header),
                ];
                Reply::Stream(responses.iter().map(prost::Message::encode_to_vec).collect(), None)
            });
            let mut watch = client.await.watch_from("key", 7);
            assert_eq!(watch.next().await.unwrap().header.revision, header);
            let State::Idle(subscription) = &watch.state else { panic!("{watch:?} is not idle") };
            assert_eq!(subscription.ranges[0].start_revision, 9);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn parts_of_a_revision_are_delivered_once_across_failovers() {
        let calls = Arc::new(AtomicUsize::new(0));
        let client = scripted::client(&["http://a"], move |_, _| {
            let responses = match calls.fetch_add(1, Ordering::Relaxed) {
                0 => vec![changes(&[7, 8], true), changes(&[8], true)],
                1 => vec![changes(&[8], true)],
                2 => vec![changes(&[8, 8, 8, 9], true)],
                3 => vec![changes(&[9], false)],
                _ => vec![changes(&[10], false)],
            };
            let end = Some(Status::unavailable("the server is stopping"));
            Reply::Stream([vec![WATCH_CREATED.to_vec()], responses].concat(), end)
        });
        let range = pb::WatchCreateRequest { start_revision: 7, ..request::watch("key") };
        let mut watch = client.await.watch_in_parts(range);
        for expected in [(vec![7, 8], true), (vec![8], true), (vec![8, 9], true), (vec![10], false)]
        {
            let Notification { changes, is_partial, .. } = watch.next_notification().await.unwrap();
            assert_eq!((changes.events.iter().map(revision).collect(), is_partial), expected);
        }
    }
}
