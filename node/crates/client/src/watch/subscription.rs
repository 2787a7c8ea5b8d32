//! The watch protocol: opens a stream, tracks the revisions delivered, and resumes after them.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::mvccpb::Event;
use tokio::sync::futures::OwnedNotified;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;
use tokio_stream::Stream;
use tonic::{Status, Streaming};

use super::{Changes, Notification};
use crate::call::{Mode, rpc, timed_out};
use crate::channel::Channel;
use crate::error::Error;
use crate::failure::FailureKind;
use crate::keys::Keys;
use crate::kv::Client;
use crate::planted::{Bug, planted};
use crate::request;
use crate::retry::Backoff;

/// The watch id of a response to a progress request.
const ALL_RANGES: i64 = -1;

/// The state of a watch. Its methods are not cancel safe.
pub(crate) struct Subscription<C> {
    client: Client<C>,
    /// Each range with the revision at which it resumes. Its watch id is its index plus one.
    pub(super) ranges: Vec<pb::WatchCreateRequest>,
    stream: Option<OpenStream>,
    /// How many streams have been opened.
    streams: u64,
    /// The highest revision that the cluster is known to have reached.
    seen: i64,
    received: VecDeque<Notification>,
    backoff: Backoff,
    /// The range that a server has rejected, until one accepts it.
    rejected: Option<usize>,
    /// Why the last stream failed.
    last_failure: Option<Error>,
    progress_requests: Arc<Notify>,
    /// Set if fragments are delivered as they arrive: the number of events of the resume revision
    /// that were delivered.
    pub(super) delivered_part: Option<usize>,
}

struct OpenStream {
    responses: Streaming<pb::WatchResponse>,
    /// How many ranges the server has created or rejected. Responses are matched by their order,
    /// because a rejection has no watch id.
    created: usize,
    /// The events of a fragment's last revision, which may continue in the next fragment.
    partial: Vec<Event>,
    /// How many of its next events an earlier stream has delivered.
    repeated: usize,
    /// Dropping this closes the request stream. HTTP/2 frees a stream only after both directions
    /// are closed.
    _requests: oneshot::Sender<()>,
}

/// The request stream: create requests, and then progress requests. It stays open, because some
/// servers cancel a watch when its request stream closes.
struct Requests {
    creates: std::vec::IntoIter<pb::WatchCreateRequest>,
    progress_requests: Arc<Notify>,
    next_progress: Pin<Box<OwnedNotified>>,
    /// `None` once the stream is closed.
    closed: Option<oneshot::Receiver<()>>,
}

impl Stream for Requests {
    type Item = pb::WatchRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.closed.as_mut().is_none_or(|closed| Pin::new(closed).poll(cx).is_ready()) {
            self.closed = None;
            return Poll::Ready(None);
        }
        let request = match self.creates.next() {
            Some(create) => RequestUnion::CreateRequest(create),
            None => {
                ready!(self.next_progress.as_mut().poll(cx));
                self.next_progress = Box::pin(Arc::clone(&self.progress_requests).notified_owned());
                RequestUnion::ProgressRequest(pb::WatchProgressRequest {})
            }
        };
        Poll::Ready(Some(pb::WatchRequest { request_union: Some(request) }))
    }
}

fn keys(range: &pb::WatchCreateRequest) -> Keys {
    Keys::from_wire(range.key.clone(), range.range_end.clone())
}

fn failed(ranges: &[pb::WatchCreateRequest], status: Status) -> Error {
    let keys: Vec<_> = ranges.iter().map(|range| keys(range).to_string()).collect();
    Error::of_call(format!("watch {}", keys.join(" and ")))(status)
}

pub(super) fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

impl<C: Channel> Subscription<C> {
    pub(crate) fn new(client: Client<C>, mut ranges: Vec<pb::WatchCreateRequest>) -> Self {
        (1..).zip(&mut ranges).for_each(|(id, range)| range.watch_id = id);
        // A start revision may be in the future, so only a revision that the client has seen counts
        // as reached.
        let start = ranges.iter().map(|range| range.start_revision).max().unwrap_or(0);
        Self {
            seen: client.seen().min(start.saturating_sub(1)),
            client,
            ranges,
            stream: None,
            streams: 0,
            received: VecDeque::new(),
            backoff: Backoff::default(),
            rejected: None,
            last_failure: None,
            progress_requests: Arc::default(),
            delivered_part: None,
        }
    }

    pub(super) fn progress_requests(&self) -> Arc<Notify> {
        Arc::clone(&self.progress_requests)
    }

    pub(super) fn call_timeout(&self) -> std::time::Duration {
        self.client.call_timeout()
    }

    /// The error for a start that took too long.
    pub(super) fn timed_out(self) -> Error {
        let status = timed_out(self.client.call_timeout());
        self.last_failure.unwrap_or_else(|| failed(&self.ranges, status))
    }

    fn is_started(&self) -> bool {
        self.stream.as_ref().map_or(0, |stream| stream.created) >= self.ranges.len()
    }

    /// Waits until a server has created all ranges.
    pub(super) async fn start(&mut self) -> Result<(), Error> {
        while !self.is_started() {
            self.step().await?;
        }
        Ok(())
    }

    pub(super) async fn next(&mut self) -> Result<Notification, Error> {
        loop {
            if let Some(notification) = self.received.pop_front() {
                return Ok(notification);
            }
            self.step().await?;
        }
    }

    /// Waits for a notification, or until the watch has resumed on a new stream.
    pub(crate) async fn change_or_reconnect(mut self) -> Result<(), Error> {
        while self.received.is_empty() && !(self.streams > 1 && self.is_started()) {
            self.step().await?;
        }
        Ok(())
    }

    /// Opens a stream or handles one response. Returns only errors that end the watch.
    async fn step(&mut self) -> Result<(), Error> {
        let result = match self.stream.take() {
            Some(stream) => self.receive(stream).await,
            // Boxed, so that an idle watch does not hold the memory of a call.
            None => Box::pin(self.open()).await.map(Some),
        };
        match result {
            Ok(stream) => self.stream = stream,
            // Before the first stream, a certificate error means a misconfiguration. Later, it may
            // be a passing state of a certificate rotation.
            Err(Failure::Call(error))
                if self.streams == 0 && error.kind().is_some_and(FailureKind::is_certificate) =>
            {
                return Err(error);
            }
            Err(Failure::Call(error)) if error.is_transient() && !self.client.is_final(&error) => {
                self.last_failure = Some(error);
            }
            Err(Failure::Call(error) | Failure::Final(error)) => return Err(error),
        }
        Ok(())
    }

    async fn open(&mut self) -> Result<OpenStream, Failure> {
        self.backoff.next().await;
        if let Some(index) = self.rejected {
            // A rejected watch has only a reason text, no status code. A read of the same keys
            // fails with a proper status, and makes the connection renew an expired token.
            let read = request::get(keys(&self.ranges[index]));
            self.client.range(pb::RangeRequest { count_only: true, ..read }).await?;
        }
        let (_requests, closed) = oneshot::channel();
        let requests = Requests {
            creates: self.ranges.clone().into_iter(),
            progress_requests: self.progress_requests(),
            next_progress: Box::pin(self.progress_requests().notified_owned()),
            closed: Some(closed),
        };
        let mode = Mode::read(!planted(Bug::WatchWithoutLeader));
        let opened = self.client.open_stream(mode, requests, rpc!(WatchClient::watch)).await;
        let responses = opened.map_err(|status| failed(&self.ranges, status))?;
        self.streams += 1;
        let repeated = self.delivered_part.unwrap_or(0);
        Ok(OpenStream { responses, created: 0, partial: Vec::new(), repeated, _requests })
    }

    /// Handles one response. Returns the stream unless it must be reopened.
    async fn receive(&mut self, mut stream: OpenStream) -> Result<Option<OpenStream>, Failure> {
        let limit = self.client.call_timeout();
        let response = match stream.created < self.ranges.len() {
            true => timeout(limit, stream.responses.message()).await,
            false => Ok(stream.responses.message().await),
        };
        let response = response.unwrap_or_else(|_| Err(timed_out(limit)));
        let Some(response) = response.map_err(|status| failed(&self.ranges, status))? else {
            return Ok(None);
        };
        let header = self.client.header(response.header);
        let index = if response.created {
            stream.created += 1;
            Some(stream.created - 1)
        } else {
            usize::try_from(response.watch_id.saturating_sub(1)).ok()
        };
        let Some(index) = index.filter(|index| *index < self.ranges.len()) else {
            // etcd 3.4 may send this ahead of events, so it does not move the resume revision.
            if response.watch_id == ALL_RANGES && !response.canceled {
                let changes = Changes { header, events: Vec::new() };
                self.received.push_back(Notification { range: None, changes, is_partial: false });
            }
            return Ok(Some(stream));
        };
        if response.canceled {
            return self.cancelled(index, &response).map(|()| None).map_err(Failure::Final);
        }
        if response.created {
            Box::pin(self.created(index, header.revision)).await?;
        } else {
            self.deliver(index, header, &response, &mut stream).map_err(Failure::Final)?;
        }
        self.seen = self.seen.max(header.revision);
        self.rejected = self.rejected.filter(|rejected| *rejected != index);
        self.backoff.reset();
        Ok(Some(stream))
    }

    async fn created(&mut self, index: usize, revision: i64) -> Result<(), Failure> {
        let (range, seen) = (&mut self.ranges[index], self.seen);
        // Revision 0 means that the response has no header. revd reports no revision from the
        // watch's start on.
        let expected = if range.start_revision > 0 { range.start_revision - 1 } else { seen };
        if (1..seen.min(expected)).contains(&revision) && !planted(Bug::IgnoreRollback) {
            // A member that lags also shows a lower revision, so a linearizable read decides.
            let key = if range.key.is_empty() { "\0".into() } else { range.key.clone() };
            let current = self.client.current_revision(key).await?;
            if current < seen {
                let keys = keys(range).to_string();
                return Err(Failure::Final(Error::RevisionWentBack { keys, seen, current }));
            }
        }
        if range.start_revision == 0 {
            range.start_revision = revision + 1;
        }
        Ok(())
    }

    fn deliver(
        &mut self,
        index: usize,
        header: pb::ResponseHeader,
        response: &pb::WatchResponse,
        stream: &mut OpenStream,
    ) -> Result<(), Error> {
        let mut events = std::mem::take(&mut stream.partial);
        events.extend(response.decode_events().map_err(|why| Error::Answer {
            attempt: "decode watch events".to_owned(),
            why: why.to_string(),
        })?);
        let (last, start) = (events.last().map(revision), self.ranges[index].start_revision);
        let is_partial = response.fragment && self.delivered_part.is_some();
        // A progress notification covers everything up to the revision of its header.
        let mut delivered = last.unwrap_or(header.revision) - i64::from(is_partial);
        if let Some(part) = &mut self.delivered_part {
            let of_start = events.partition_point(|event| revision(event) == start);
            stream.repeated -= events.drain(..of_start.min(stream.repeated)).count();
            if delivered >= start {
                (*part, stream.repeated) = (0, 0);
            }
            *part += events.iter().filter(|event| revision(event) > delivered).count();
        } else if response.fragment {
            let whole = events.partition_point(|event| Some(revision(event)) < last);
            stream.partial = events.split_off(whole);
            let Some(event) = events.last() else { return Ok(()) };
            delivered = revision(event);
        }
        if !planted(Bug::RepeatChanges) {
            self.ranges[index].start_revision = start.max(delivered + 1);
        }
        // Repeated events that were dropped are not a progress notification.
        if last.is_none() || !events.is_empty() {
            let changes = Changes { header, events };
            self.received.push_back(Notification { range: Some(index), changes, is_partial });
        }
        Ok(())
    }

    /// Handles the server's cancellation of a range. A compaction or an invalid range is final; any
    /// other reason is retried once.
    fn cancelled(&mut self, index: usize, response: &pb::WatchResponse) -> Result<(), Error> {
        if response.compact_revision > 0 {
            let keys = keys(&self.ranges[index]).to_string();
            return Err(Error::Compacted { keys, revision: response.compact_revision });
        }
        let pb::WatchCreateRequest { key, range_end, start_revision, .. } = &self.ranges[index];
        if *start_revision < 0 || !matches!(&range_end[..], b"" | b"\0") && key >= range_end {
            let status = Status::invalid_argument(response.cancel_reason.clone());
            return Err(failed(&self.ranges, status));
        }
        match self.rejected.replace(index) {
            Some(_) => Err(failed(&self.ranges, Status::aborted(response.cancel_reason.clone()))),
            None => Ok(()),
        }
    }
}

enum Failure {
    /// A call has failed. If that is transient, the watch resumes.
    Call(Error),
    /// The watch cannot continue.
    Final(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Call(error)
    }
}
