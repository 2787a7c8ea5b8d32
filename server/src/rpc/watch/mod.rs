//! `etcdserverpb.Watch`: one stream for any number of watchers.
//!
//! The key space does the work: `revd_mvcc::WatchStream` answers requests in order, and joins the
//! history to newly published events. This file connects it to one gRPC stream, and adds what needs
//! a clock: progress notifications, and the end of the stream if there is no leader for long.
//!
//! There is no task and no queue beside those of the connection: the body of the answer *is* the
//! watch stream. It is polled when the client has room for more. Then it takes the client's
//! requests first, and after them the events that are due. A client that does not read is held back
//! by the bounds of the key space. Its watchers are charged to its connection
//! ([`limits`](crate::limits)).
//!
//! No event is sent unless the published users and roles allow it. They are published before the
//! keys, so a watcher never sees a write that follows the loss of its permission.

mod auth_changes;
mod watchers;

use std::future::{Future, poll_fn};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_mvcc as mvcc;
use revd_replica::Caller;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_stream::Stream;

use super::checks::{Door, LeaderLoss};
use super::errors::{self, Refusal};
use super::receive_bytes_max;
use crate::call::{Call, Messages};
use crate::grpc::{self, PREFIX, Streamed, TOGETHER};
use crate::limits::{Reservation, WatchQueueBudget};
use crate::status::{Code, Status};
use auth_changes::{AuthChanges, Subscription};
use watchers::{Disposition, Watchers};

/// The time between two progress notifications if none is set, without the jitter.
const PROGRESS_PERIOD: Duration = Duration::from_secs(600);
/// The shortest time between two progress notifications, without the jitter.
const PROGRESS_PERIOD_MIN: Duration = Duration::from_millis(100);
/// A longer time means never, and must not exceed what clocks can count.
const PROGRESS_PERIOD_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The longest jitter, as a part of the period. With it, streams that were opened together do not
/// send at the same moment.
const PROGRESS_JITTER: f64 = 0.1;

/// The most bytes of a watcher's id in an answer.
const ID_BYTES_MAX: usize = 11;

const NO_PUT: i32 = pb::watch_create_request::FilterType::Noput as i32;
const NO_DELETE: i32 = pb::watch_create_request::FilterType::Nodelete as i32;

/// The service.
pub(crate) struct WatchService {
    door: Door,
    options: mvcc::WatchOptions,
    auth_changes: AuthChanges,
}

impl WatchService {
    pub(super) fn new(door: Door) -> Self {
        let options = mvcc::WatchOptions {
            fragment_bytes: receive_bytes_max(&door.member),
            ..mvcc::WatchOptions::default()
        };
        Self { auth_changes: AuthChanges::start(door.member.rights()), door, options }
    }
}

impl WatchService {
    pub(crate) async fn watch(
        &self,
        call: Call<Messages<pb::WatchRequest>>,
    ) -> Result<Answers, Status> {
        let watchers = Watchers::of(call.account.clone());
        let loss = self.door.admit_stream(&call)?;
        let queue_budget = Box::new(WatchQueueBudget::new(&call.account));
        let buffered = Reservation::new(&call.account);
        let (shown, requests) = call.take();
        let mut answers = Answers {
            registered: watchers,
            auth_changes: self.auth_changes.subscribe(),
            auth_version: self.door.member.rights().version(),
            shown,
            door: self.door.clone(),
            requests: Some(requests),
            watchers: self.door.member.hub().stream(self.options.clone()).with_budget(queue_budget),
            buffered,
            progress: None,
            loss,
            is_over: false,
        };
        // The watchers of the first requests see all that comes after the call, also if the client
        // reads its answers later.
        poll_fn(|cx| Poll::Ready(answers.take_requests(cx))).await?;
        Ok(answers)
    }
}

/// The answers of one stream.
pub(crate) struct Answers {
    door: Door,
    /// What the client has shown when it opened the stream. It counts for each watcher anew.
    shown: Call<()>,
    /// The client's requests; `None` after the client has closed its side, which does not end its
    /// watchers (5.19).
    requests: Option<Messages<pb::WatchRequest>>,
    watchers: mvcc::WatchStream,
    /// Pays for the responses that `watchers` has prepared ahead.
    buffered: Reservation,
    registered: Watchers,
    auth_changes: Subscription,
    /// The version of the users and roles against which all watchers were last authorized.
    auth_version: u64,
    /// Runs as soon as one watcher wants progress notifications.
    progress: Option<Interval>,
    loss: LeaderLoss,
    is_over: bool,
}

/// An answer, and the other watchers of the stream that get the same.
pub(crate) struct Alike {
    answer: pb::WatchResponse,
    others: Vec<i64>,
}

impl Streamed for Alike {
    fn size(&self) -> usize {
        self.answer.encoded_len() * (1 + self.others.len())
    }

    fn append(self, together: &mut BytesMut) -> Result<(), Status> {
        let Self { mut answer, others } = self;
        if others.is_empty() {
            return grpc::append(&answer, 0, together);
        }
        // Only the id differs, so what stands before it and behind it is encoded once.
        let first = std::mem::take(&mut answer.watch_id);
        let header = answer.header.take();
        let before = pb::WatchResponse { header, ..Default::default() }.encode_to_vec();
        let behind = answer.encode_to_vec();
        let length = before.len() + ID_BYTES_MAX + behind.len();
        together.reserve((PREFIX + length) * (1 + others.len()));
        for watch_id in std::iter::once(first).chain(others) {
            let id = pb::WatchResponse { watch_id, ..Default::default() };
            let length = before.len() + id.encoded_len() + behind.len();
            grpc::begin(length, length, together)?;
            together.put_slice(&before);
            id.encode(together).expect("a buffer grows as needed");
            together.put_slice(&behind);
        }
        Ok(())
    }
}

impl Stream for Answers {
    type Item = Result<Alike, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let answer = ready!(self.poll_answer(cx));
        self.is_over = answer.is_err();
        Poll::Ready(Some(answer))
    }
}

impl Answers {
    /// The next answer, or the error that ends the stream.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<Alike, Status>> {
        if Pin::new(&mut self.loss).poll(cx).is_ready() {
            return Poll::Ready(Err(Refusal::NoLeader.into()));
        }
        self.take_requests(cx)?;
        if let Some(progress) = &mut self.progress {
            while progress.poll_tick(cx).is_ready() {
                self.watchers.notify_progress();
            }
        }
        loop {
            let mut others = Vec::new();
            // Events are charged while they are read. Afterwards the connection charges them.
            let mut reading = None;
            let mut reserve = |bytes| {
                let reading = reading.get_or_insert_with(|| Reservation::new(&self.shown.account));
                reading.resize(bytes).is_ok()
            };
            let polled = self.watchers.poll_within(cx.waker(), TOGETHER, &mut others, &mut reserve);
            drop(reading);
            // A cancellation wakes the task again.
            self.reauthorize();
            let Poll::Ready(answer) = polled else {
                self.auth_changes.wake_on_change(cx);
                return Poll::Pending;
            };
            let answer = answer.map_err(|why| errors::broken(&self.door.member, why))?;
            self.buffered.resize(self.watchers.buffered_bytes()).map_err(errors::exhausted)?;
            if let Some(alike) = self.authorized(answer, others) {
                return Poll::Ready(Ok(alike));
            }
        }
    }

    /// Cancels the watchers that have lost their permission since the last call.
    fn reauthorize(&mut self) {
        let rights = self.door.member.rights();
        let version = rights.version();
        if std::mem::replace(&mut self.auth_version, version) != version
            && let Some(auth) = rights.pass().auth()
        {
            self.registered.reauthorize(auth).into_iter().for_each(|id| self.watchers.cancel(id));
        }
    }

    /// A response for those of its watchers that may get it; `None` if none may.
    fn authorized(
        &mut self,
        mut answer: mvcc::WatchResponse,
        mut others: Vec<i64>,
    ) -> Option<Alike> {
        others.retain(|id| !self.registered.is_revoked(*id));
        match self.registered.track(&answer) {
            Disposition::Send => {}
            Disposition::SendAndCancel => self.watchers.cancel(answer.watch_id),
            Disposition::SendRevoked(why) => answer.cancel_reason = reason(&why.into()).into(),
            Disposition::Discard => answer.watch_id = others.pop()?,
        }
        Some(Alike { answer: self.message(answer), others })
    }

    /// Passes on the client's requests, as long as there is room for their answers.
    fn take_requests(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        while let Some(requests) = &mut self.requests {
            if self.watchers.poll_ready(cx.waker()).is_pending() {
                return Ok(());
            }
            match Pin::new(requests).poll_next(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(Ok(request))) => self.take(request),
                Poll::Ready(Some(Err(status))) => return Err(end_of(status)),
            }
        }
        Ok(())
    }

    /// Checks that the client may read what a watcher would show. Returns the name and id of its
    /// user, if authentication is on.
    fn check(&self, request: &pb::WatchCreateRequest) -> Result<Option<(String, u64)>, Status> {
        // Such a request is refused for another reason.
        if request.start_revision < 0 || !self.door.member.rights().is_enabled() {
            return Ok(None);
        }
        let caller = self.door.caller_now(&self.shown);
        let need = watchers::need(&request.key, &request.range_end);
        let pass = self.door.judge(&caller, "Watch", &need)?;
        let Caller::User { name, .. } = &*caller else { return Ok(None) };
        Ok(pass.auth().and_then(|auth| auth.user(name)).map(|user| (name.clone(), user.id())))
    }

    fn take(&mut self, request: pb::WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                if request.progress_notify && self.progress.is_none() {
                    self.progress = Some(progress_timer(self.door.config.watch_progress_interval));
                }
                let user = match self.check(&request) {
                    Ok(user) => user,
                    Err(status) => {
                        self.registered.reject();
                        return self.watchers.refuse(reason(&status));
                    }
                };
                match self.registered.create(&request, user) {
                    Ok(()) => self.watchers.create(watch(request)),
                    Err(exhausted) => self.watchers.refuse(exhausted.to_string()),
                }
            }
            Some(RequestUnion::CancelRequest(request)) => self.watchers.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.watchers.request_progress(),
            // An empty request is ignored (5.16).
            None => {}
        }
    }

    fn message(&self, answer: mvcc::WatchResponse) -> pb::WatchResponse {
        pb::WatchResponse {
            header: self.door.header.at(answer.revision, self.door.member.status().term),
            watch_id: answer.watch_id,
            created: answer.created,
            canceled: answer.canceled,
            compact_revision: answer.compact_revision,
            cancel_reason: answer.cancel_reason.into_owned(),
            fragment: answer.fragment,
            events: answer.events,
        }
    }
}

/// The status of a refused watcher as clients look for it.
fn reason(status: &Status) -> String {
    format!("rpc error: code = {} desc = {}", status.code().text(), status.message())
}

fn watch(request: pb::WatchCreateRequest) -> mvcc::Watch {
    mvcc::Watch {
        key: request.key,
        range_end: request.range_end,
        start_revision: request.start_revision,
        watch_id: request.watch_id,
        prev_kv: request.prev_kv,
        fragment: request.fragment,
        progress_notify: request.progress_notify,
        // Unknown filters are ignored (5.15).
        no_put: request.filters.contains(&NO_PUT),
        no_delete: request.filters.contains(&NO_DELETE),
    }
}

/// The status that ends a stream if reading its requests fails. A client that has gone has canceled
/// its watchers.
fn end_of(status: Status) -> Status {
    match status.code() {
        Code::Cancelled => Refusal::WatchCanceled.into(),
        _ => status,
    }
}

fn progress_timer(interval: Duration) -> Interval {
    let share = RandomState::new().build_hasher().finish() as f64 / u64::MAX as f64;
    let period = if interval.is_zero() { PROGRESS_PERIOD } else { interval };
    let period = period.clamp(PROGRESS_PERIOD_MIN, PROGRESS_PERIOD_MAX);
    let period = period.mul_f64(1.0 + PROGRESS_JITTER * share);
    let mut timer = interval_at(Instant::now() + period, period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
    timer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_period_is_at_least_100_ms_and_up_to_a_tenth_longer_than_set() {
        for (set, least) in [(600_000, 600_000), (5_000, 5_000), (100, 100), (9, 100), (0, 600_000)]
        {
            for _ in 0..20 {
                let period = progress_timer(Duration::from_millis(set)).period().as_millis();
                assert!((least..=least + least / 10).contains(&period), "{set}: {period} ms");
            }
        }
    }

    #[tokio::test]
    async fn a_period_without_end_is_a_long_one() {
        assert!(progress_timer(Duration::MAX).period() >= PROGRESS_PERIOD_MAX);
    }

    #[test]
    fn a_client_that_has_gone_cancels_its_watchers() {
        let status = end_of(Status::new(Code::Cancelled, "h2 protocol error"));
        assert_eq!(
            (status.code(), status.message()),
            (Code::Cancelled, "etcdserver: watch canceled")
        );
        assert_eq!(end_of(Status::internal("x")).message(), "x");
    }

    #[test]
    fn watchers_that_get_the_same_get_whole_answers_of_their_own() {
        let answer = |watch_id| pb::WatchResponse {
            header: Some(pb::ResponseHeader { revision: 1 << 40, ..Default::default() }),
            watch_id,
            events: vec![vec![7; 300].into()],
            ..Default::default()
        };
        let others = vec![0, -1, i64::MAX, 300];
        let (mut together, mut apart) = (BytesMut::new(), BytesMut::new());
        for watcher in std::iter::once(5).chain(others.iter().copied()) {
            grpc::append(&answer(watcher), 0, &mut apart).unwrap();
        }
        Alike { answer: answer(5), others }.append(&mut together).unwrap();
        assert_eq!(together, apart);
    }

    #[test]
    fn unknown_filters_are_ignored() {
        let request = pb::WatchCreateRequest { filters: vec![7, NO_DELETE], ..Default::default() };
        let watch = watch(request);
        assert!(watch.no_delete);
        assert!(!watch.no_put);
    }
}
