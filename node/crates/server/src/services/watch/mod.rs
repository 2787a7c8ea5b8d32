//! The `etcdserverpb.Watch` service: multiplexes any number of watchers on one gRPC stream.
//!
//! `WatchStream` does most of the work: it responds to requests in order, and sends each
//! watcher the past events that it requested, followed by new events as they are applied. This
//! module connects it to a gRPC stream and adds what needs a clock: progress notifications, and
//! failing the stream after a prolonged loss of the leader.
//!
//! A stream has no task or queue of its own: the connection polls the watch stream directly, as the
//! body of the gRPC response. It does so only when it has capacity to send, which provides
//! backpressure. Each poll first processes the client's requests, and then the pending events. If a
//! client stops reading, the queue limits in `revd_mvcc` bound the events that wait for it. The
//! memory of a watcher is charged to its connection ([`limits`](crate::limits)).
//!
//! An event is sent only if the current users and roles permit it. After the member has applied log
//! entries, readers see the changes to users and roles before they see the changes to keys, so a
//! watcher never sees a write that was made after its user lost the permission.
//!
//! The work that produces no response is done in steps of about [`YIELD_UNITS`]: processing
//! requests, discarding responses, and checking idle watchers after a change of users or roles.

mod auth_changes;
mod disposal;
mod events;
mod progress;
mod watchers;

use std::future::{Future, poll_fn};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut;
use prost::Message;
use prost::encoding::{self, WireType};
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_mvcc as mvcc;
use revd_mvcc::internal::work;
use revd_replica::Caller;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_stream::Stream;

use super::checks::{LeaderLoss, ServiceContext};
use super::receive_bytes_max;
use crate::errors::{self, EtcdError};
use crate::grpc::call::{Call, Messages};
use crate::grpc::{self, Batch, PREFIX, Streamed};
use crate::limits::clients::Resource;
use crate::limits::{Reservation, SHARED_BYTES_MIN, WatchQueueBudget};
use crate::status::{Code, Status};
use auth_changes::{AuthChanges, Subscription};
use events::{EventMemory, EventReader};
use progress::ProgressRequests;
use watchers::{Disposition, Watchers};

/// The default interval between progress notifications, without jitter.
const PROGRESS_PERIOD: Duration = Duration::from_secs(600);
/// The minimum interval between progress notifications, without jitter.
const PROGRESS_PERIOD_MIN: Duration = Duration::from_millis(100);
/// Longer intervals effectively mean never, and are clamped so that timers do not overflow.
const PROGRESS_PERIOD_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The maximum jitter, as a fraction of the interval. It keeps streams that were opened together
/// from sending at the same moment.
const PROGRESS_JITTER: f64 = 0.1;

/// The work after which a stream yields its thread. It suffices to check about 700 watchers.
const YIELD_UNITS: u64 = 2_048;

/// The maximum encoded size of the `watch_id` field.
const ID_BYTES_MAX: usize = 11;

/// `events` of a `WatchResponse`, which is its last field.
const EVENTS_FIELD: u32 = 11;

const NO_PUT: i32 = pb::watch_create_request::FilterType::Noput as i32;
const NO_DELETE: i32 = pb::watch_create_request::FilterType::Nodelete as i32;

/// The handler of the Watch service.
pub(crate) struct WatchService {
    context: ServiceContext,
    options: mvcc::store::WatchOptions,
    auth_changes: AuthChanges,
}

impl WatchService {
    pub(super) fn new(context: ServiceContext) -> Self {
        let options = mvcc::store::WatchOptions {
            fragment_bytes: receive_bytes_max(&context.member),
            ..mvcc::store::WatchOptions::default()
        };
        Self { auth_changes: AuthChanges::start(context.member.permissions()), context, options }
    }
}

impl WatchService {
    pub(crate) async fn watch(
        &self,
        call: Call<Messages<pb::WatchRequest>>,
    ) -> Result<ResponseStream, Status> {
        let watchers = Watchers::of(call.account.clone());
        let leader_loss = self.context.admit_stream(&call)?;
        let queue_budget = Box::new(WatchQueueBudget::new(&call.account));
        let buffered = Reservation::new(&call.account);
        let (credentials, requests) = call.take();
        let mut stream = OpenStream {
            registered: watchers,
            auth_changes: self.auth_changes.subscribe(),
            credentials,
            context: self.context.clone(),
            requests: Some(requests),
            watchers: self
                .context
                .member
                .hub()
                .stream(self.options.clone())
                .with_budget(queue_budget)
                .into(),
            events: EventReader::default(),
            buffered,
            progress: None,
            progress_requests: ProgressRequests::default(),
            leader_loss,
            step_units: 0,
            is_finished: false,
        };
        // Register the first watchers now, so that they see every write after this call even if the
        // client starts reading later.
        poll_fn(|cx| Poll::Ready(stream.process_requests(cx))).await?;
        Ok(ResponseStream(Some(stream)))
    }
}

/// The response stream of one Watch call.
pub(crate) struct ResponseStream(
    /// `None` only during the drop.
    Option<OpenStream>,
);

struct OpenStream {
    context: ServiceContext,
    /// The credentials with which the stream was opened. They are checked again for each watcher.
    credentials: Call<()>,
    /// `None` after the client has half-closed the stream, which does not cancel its watchers.
    requests: Option<Messages<pb::WatchRequest>>,
    watchers: Arc<mvcc::store::WatchStream>,
    events: EventReader,
    /// The memory reservation for the responses that `watchers` has buffered.
    buffered: Reservation,
    registered: Watchers,
    auth_changes: Subscription,
    /// Starts when the first watcher requests progress notifications.
    progress: Option<Interval>,
    progress_requests: ProgressRequests,
    leader_loss: LeaderLoss,
    /// The work for requests and discarded responses since the stream last returned `Pending`. It
    /// spans polls, because the caller polls again at once after each response.
    step_units: u64,
    is_finished: bool,
}

/// A response, and the IDs of the other watchers on the stream that receive the same events.
pub(crate) struct SharedResponse {
    response: pb::WatchResponse,
    others: Vec<i64>,
    memory: EventMemory,
}

impl SharedResponse {
    /// The size of the events that are sent without a copy.
    fn shared_bytes(&self) -> usize {
        let lengths = self.response.events.iter().map(|event| event.len());
        lengths.filter(|length| *length >= SHARED_BYTES_MIN && self.others.is_empty()).sum()
    }
}

impl Streamed for SharedResponse {
    fn size(&self) -> usize {
        self.response.encoded_len() * (1 + self.others.len()) - self.shared_bytes()
    }

    fn events(&self) -> usize {
        self.response.events.len()
    }

    fn append(self, batch: &mut Batch) -> Result<(), Status> {
        let shared_bytes = self.shared_bytes();
        let Self { mut response, others, memory: _memory } = self;
        if shared_bytes > 0 {
            let (length, events) = (response.encoded_len(), std::mem::take(&mut response.events));
            grpc::begin(length, length - shared_bytes, &mut batch.tail)?;
            response.encode(&mut batch.tail).expect("encoding into a growable buffer cannot fail");
            for event in events {
                encoding::encode_key(EVENTS_FIELD, WireType::LengthDelimited, &mut batch.tail);
                encoding::encode_varint(event.len() as u64, &mut batch.tail);
                match event.len() {
                    SHARED_BYTES_MIN.. => batch.push(event),
                    _ => batch.tail.put_slice(&event),
                }
            }
            return Ok(());
        }
        let buffer = &mut batch.tail;
        if others.is_empty() {
            return grpc::append(&response, 0, buffer);
        }
        // Only the watch ID differs, so the fields before and after it are encoded once.
        let first = std::mem::take(&mut response.watch_id);
        let header = response.header.take();
        let prefix = pb::WatchResponse { header, ..Default::default() }.encode_to_vec();
        let suffix = response.encode_to_vec();
        let length = prefix.len() + ID_BYTES_MAX + suffix.len();
        buffer.reserve((PREFIX + length) * (1 + others.len()));
        for watch_id in std::iter::once(first).chain(others) {
            let id = pb::WatchResponse { watch_id, ..Default::default() };
            let length = prefix.len() + id.encoded_len() + suffix.len();
            grpc::begin(length, length, buffer)?;
            buffer.put_slice(&prefix);
            id.encode(buffer).expect("encoding into a growable buffer cannot fail");
            buffer.put_slice(&suffix);
        }
        Ok(())
    }
}

impl Stream for ResponseStream {
    type Item = Result<SharedResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(stream) = self.0.as_mut().filter(|stream| !stream.is_finished) else {
            return Poll::Ready(None);
        };
        let response = ready!(stream.poll_step(cx));
        stream.is_finished = response.is_err();
        Poll::Ready(Some(response))
    }
}

impl Drop for ResponseStream {
    fn drop(&mut self) {
        if let Some(OpenStream { events, registered, watchers, .. }) = self.0.take() {
            // A pending read shares the watchers, and must not be the last to drop them.
            drop(events);
            disposal::dispose(registered.len(), (watchers, registered));
        }
    }
}

impl OpenStream {
    /// Like [`Self::poll_response`], but yields if the step's work is done.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<SharedResponse, Status>> {
        let polled = if self.is_step_done() { Poll::Pending } else { self.poll_response(cx) };
        if polled.is_pending() {
            if self.is_step_done() || self.registered.has_unchecked() {
                cx.waker().wake_by_ref();
            }
            self.step_units = 0;
        }
        polled
    }

    const fn is_step_done(&self) -> bool {
        self.step_units >= YIELD_UNITS
    }

    /// The next response, or the error that ends the stream.
    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<SharedResponse, Status>> {
        if Pin::new(&mut self.leader_loss).poll(cx).is_ready() {
            return Poll::Ready(Err(EtcdError::NoLeader.into()));
        }
        self.reply_to_progress_requests(cx);
        self.process_requests(cx)?;
        if let Some(progress) = &mut self.progress {
            while progress.poll_tick(cx).is_ready() {
                self.watchers.notify_progress();
            }
        }
        loop {
            let before = work::done();
            let polled = self.events.poll(cx, &self.watchers, &self.credentials.account)?;
            // After the poll, so that the users and roles are at least as new as the response.
            let permissions = self.context.member.permissions();
            if self.registered.observe(permissions.restrictions())
                && permissions.auth().has_new_password(&self.credentials.identity)
            {
                // With this code, clients log in again and resume their watches.
                let why = "revd: the user's password has changed; log in again";
                return Poll::Ready(Err(Status::new(Code::Unavailable, why)));
            }
            let Poll::Ready((response, memory)) = polled else {
                self.reauthorize_idle();
                self.auth_changes.wake_on_change(cx);
                return Poll::Pending;
            };
            let (response, others) =
                response.map_err(|why| errors::broken(&self.context.member, why))?;
            self.buffered.resize(self.watchers.buffered_bytes()).map_err(errors::exhausted)?;
            self.reauthorize_recipients(&response, &others);
            if let Some(shared) = self.authorized(response, others, memory) {
                return Poll::Ready(Ok(shared));
            }
            work::add(1);
            self.step_units += work::done() - before;
            if self.is_step_done() {
                return Poll::Pending;
            }
        }
    }

    /// Does one step of the checks after a change of users or roles. A cancellation wakes the task.
    fn reauthorize_idle(&mut self) {
        if self.registered.has_unchecked() {
            let pass = self.context.member.permissions().pass();
            self.registered.check_requested(pass.auth());
            let revoked = self.registered.check_some(YIELD_UNITS, pass.auth());
            revoked.into_iter().for_each(|id| self.watchers.cancel(id));
        }
    }

    /// Checks a response's unchecked recipients, and cancels those that have lost their permission.
    fn reauthorize_recipients(&mut self, response: &mvcc::store::WatchResponse, others: &[i64]) {
        if !self.registered.has_unchecked() {
            return;
        }
        let pass = self.context.member.permissions().pass();
        self.registered.check_requested(pass.auth());
        // One more, so that a stream that is never idle also reaches its idle watchers.
        let mut revoked = self.registered.check_some(1, pass.auth());
        let recipients = others.iter().chain([&response.watch_id]).copied();
        revoked.extend(recipients.filter(|id| self.registered.check(*id, pass.auth())));
        // The client may already have reused the ID of a canceled watcher.
        revoked.retain(|id| !response.canceled || *id != response.watch_id);
        revoked.into_iter().for_each(|id| self.watchers.cancel(id));
    }

    /// Drops revoked watchers from a response's recipients. Returns `None` if no recipient is left.
    fn authorized(
        &mut self,
        mut response: mvcc::store::WatchResponse,
        mut others: Vec<i64>,
        memory: EventMemory,
    ) -> Option<SharedResponse> {
        others.retain(|id| !self.registered.is_revoked(*id));
        match self.registered.track(&response) {
            Disposition::Send => {}
            Disposition::SendAndCancel => self.watchers.cancel(response.watch_id),
            Disposition::SendRevoked(why) => response.cancel_reason = reason(&why.into()).into(),
            Disposition::Discard => response.watch_id = others.pop()?,
        }
        Some(SharedResponse { response: self.message(response), others, memory })
    }

    /// Processes the client's requests while the stream has capacity for their responses, and
    /// the step's work is not done.
    fn process_requests(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        while !self.is_step_done()
            && let Some(requests) = &mut self.requests
        {
            if self.watchers.poll_ready(cx.waker()).is_pending() {
                return Ok(());
            }
            let before = work::done();
            match Pin::new(requests).poll_next(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(Ok(request))) => self.process_request(cx, request),
                Poll::Ready(Some(Err(status))) => return Err(request_error_status(status)),
            }
            work::add(1);
            self.step_units += work::done() - before;
        }
        Ok(())
    }

    /// Checks that the client may read the watched keys. Returns the user's name and ID if
    /// authentication is enabled.
    fn check(&self, request: &pb::WatchCreateRequest) -> Result<Option<(String, u64)>, Status> {
        // A negative start revision is rejected later, with its own error.
        if request.start_revision < 0 || !self.context.member.permissions().is_enabled() {
            return Ok(None);
        }
        let caller = self.context.current_identity(&self.credentials);
        let need = watchers::need(&request.key, &request.range_end);
        let pass = self.context.authorize(&caller, "Watch", &need)?;
        let Caller::User { name, .. } = &*caller else { return Ok(None) };
        Ok(pass.auth().and_then(|auth| auth.user(name)).map(|user| (name.clone(), user.id())))
    }

    fn reply_to_progress_requests(&mut self, cx: &mut Context<'_>) {
        self.progress_requests.poll(cx, &self.context.member, || self.watchers.request_progress());
    }

    fn process_request(&mut self, cx: &mut Context<'_>, request: pb::WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                if request.progress_notify && self.progress.is_none() {
                    self.progress =
                        Some(progress_timer(self.context.config.watch_progress_interval));
                }
                let (limits, account) = (&self.context.limits, &self.credentials.account);
                account.meter().inspect(|meter| meter.add_key(&request.key));
                let hold = |user| Ok((user, limits.hold(account, Resource::Watcher)?));
                let (user, held) = match self.check(&request).and_then(hold) {
                    Ok(admitted) => admitted,
                    Err(status) => {
                        self.registered.reject();
                        return self.watchers.reject(reason(&status));
                    }
                };
                match self.registered.create(&request, user, held) {
                    Ok(()) => self.watchers.create(watch(request)),
                    Err(exhausted) => self.watchers.reject(exhausted.to_string()),
                }
            }
            Some(RequestUnion::CancelRequest(request)) => {
                self.registered.release(request.watch_id);
                self.watchers.cancel(request.watch_id);
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.progress_requests.add();
                self.reply_to_progress_requests(cx);
            }
            // As in etcd, an empty request is ignored.
            None => {}
        }
    }

    fn message(&self, response: mvcc::store::WatchResponse) -> pb::WatchResponse {
        pb::WatchResponse {
            header: super::header::at(&self.context.member, response.revision),
            watch_id: response.watch_id,
            created: response.created,
            canceled: response.canceled,
            compact_revision: response.compact_revision,
            cancel_reason: response.cancel_reason.into_owned(),
            fragment: response.fragment,
            events: response.events,
        }
    }
}

/// Formats a status as the `cancel_reason` that etcd clients match on.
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
        // As in etcd, unknown filters are ignored.
        no_put: request.filters.contains(&NO_PUT),
        no_delete: request.filters.contains(&NO_DELETE),
    }
}

/// The status that ends a stream whose requests cannot be read. Cancellation by the client becomes
/// etcd's "watch canceled".
fn request_error_status(status: Status) -> Status {
    match status.code() {
        Code::Cancelled => EtcdError::WatchCanceled.into(),
        _ => status,
    }
}

fn progress_timer(interval: Duration) -> Interval {
    let jitter_fraction = RandomState::new().build_hasher().finish() as f64 / u64::MAX as f64;
    let period = if interval.is_zero() { PROGRESS_PERIOD } else { interval };
    let period = period.clamp(PROGRESS_PERIOD_MIN, PROGRESS_PERIOD_MAX);
    let period = period.mul_f64(1.0 + PROGRESS_JITTER * jitter_fraction);
    let mut timer = interval_at(Instant::now() + period, period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
    timer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn progress_period_is_at_least_100_ms_plus_up_to_10_percent_jitter() {
        for (set, minimum) in
            [(600_000, 600_000), (5_000, 5_000), (100, 100), (9, 100), (0, 600_000)]
        {
            for _ in 0..20 {
                let period = progress_timer(Duration::from_millis(set)).period().as_millis();
                assert!((minimum..=minimum + minimum / 10).contains(&period), "{set}: {period} ms");
            }
        }
    }

    #[tokio::test]
    async fn a_huge_progress_period_does_not_overflow() {
        assert!(progress_timer(Duration::MAX).period() >= PROGRESS_PERIOD_MAX);
    }

    #[test]
    fn client_cancellation_maps_to_watch_canceled() {
        let status = request_error_status(Status::new(Code::Cancelled, "h2 protocol error"));
        assert_eq!(
            (status.code(), status.message()),
            (Code::Cancelled, "etcdserver: watch canceled")
        );
        assert_eq!(request_error_status(Status::internal("x")).message(), "x");
    }

    #[test]
    fn a_shared_response_encodes_like_one_response_per_watcher() {
        let response = |watch_id| pb::WatchResponse {
            header: Some(pb::ResponseHeader { revision: 1 << 40, ..Default::default() }),
            watch_id,
            events: vec![vec![7; 300].into()],
            ..Default::default()
        };
        let others = vec![0, -1, i64::MAX, 300];
        let (mut buffer, mut separate) = (Batch::default(), bytes::BytesMut::new());
        for watcher in std::iter::once(5).chain(others.iter().copied()) {
            grpc::append(&response(watcher), 0, &mut separate).unwrap();
        }
        SharedResponse { response: response(5), others, memory: EventMemory::default() }
            .append(&mut buffer)
            .unwrap();
        assert_eq!(buffer.tail, separate);
    }

    #[tokio::test]
    async fn large_events_are_sent_without_a_copy() {
        use tokio_stream::StreamExt;
        let events = [10, SHARED_BYTES_MIN, 20, 1 << 20].map(|bytes| vec![7; bytes].into());
        let response =
            pb::WatchResponse { watch_id: 5, events: events.to_vec(), ..Default::default() };
        let (mut whole, memory) = (bytes::BytesMut::new(), EventMemory::default());
        grpc::append(&response, 0, &mut whole).unwrap();
        let shared = tokio_stream::once(Ok(SharedResponse { response, others: vec![], memory }));
        let parts = grpc::work::encoded(shared, crate::limits::Account::unlimited());
        let parts: Vec<_> = parts.map(Result::unwrap).collect().await;
        assert!(whole == parts.concat());
        assert!([1, 3].iter().all(|at| parts[*at].as_ptr() == events[*at].as_ptr()));
    }

    #[test]
    fn unknown_filters_are_ignored() {
        let request = pb::WatchCreateRequest { filters: vec![7, NO_DELETE], ..Default::default() };
        let watch = watch(request);
        assert!(watch.no_delete);
        assert!(!watch.no_put);
    }
}
