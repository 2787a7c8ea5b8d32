//! Checks the start and the end of each response for errors after which the client should switch to
//! another endpoint.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Response;
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::futures::OwnedNotified;
use tonic::body::Body;
use tonic::{Code, Status};

use super::diagnosis::causes;
use super::endpoints::{Endpoint, Endpoints};
use crate::status_kind::StatusKind;

/// Whether this status indicates a failed endpoint, so that another one may succeed.
pub(super) fn is_endpoint_failure(status: &Status) -> bool {
    // A removed etcd member returns the error of its Raft library.
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
        || StatusKind::of(status) == Some(StatusKind::RaftStopped)
}

/// The start of a response: its headers, and optionally its first frame.
pub(super) struct Reply {
    response: Response<Incoming>,
    first: Option<Frame<Bytes>>,
}

impl Reply {
    /// With TLS, etcd sends an error in trailers after the headers, not in the headers. Only the
    /// first frame then shows whether the call was rejected.
    pub(super) async fn read(
        mut response: Response<Incoming>,
        awaits_first_frame: bool,
    ) -> hyper::Result<Self> {
        let mut first = None;
        if awaits_first_frame && !response.headers().contains_key(Status::GRPC_STATUS) {
            first = response.body_mut().frame().await.transpose()?;
        }
        Ok(Self { response, first })
    }

    /// The error status, if the call failed before the first response message.
    pub(super) fn error(&self) -> Option<Status> {
        let trailers = self.first.as_ref().and_then(Frame::trailers_ref);
        let status = Status::from_header_map(trailers.unwrap_or(self.response.headers()));
        status.filter(|status| status.code() != Code::Ok)
    }

    /// The response for the caller. Its body fails when `abort` resolves.
    pub(super) fn into_response(
        self,
        endpoints: &Arc<Endpoints>,
        endpoint: &Arc<Endpoint>,
        abort: Option<OwnedNotified>,
    ) -> Response<Body> {
        let (endpoints, endpoint) = (Arc::clone(endpoints), Arc::clone(endpoint));
        let (first, abort) = (self.first, abort.map(Box::pin));
        self.response
            .map(|rest| Body::new(MonitoredBody { first, rest, abort, endpoints, endpoint }))
    }
}

/// A response body that triggers failover for later calls if it ends with an endpoint failure.
struct MonitoredBody {
    first: Option<Frame<Bytes>>,
    rest: Incoming,
    abort: Option<Pin<Box<OwnedNotified>>>,
    endpoints: Arc<Endpoints>,
    endpoint: Arc<Endpoint>,
}

impl MonitoredBody {
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.rest).poll_frame(cx) {
            // tonic would derive the code from the reset, such as `Cancelled`. The proxy passes the
            // status on, and etcd's Go client would then repeat a write that was applied.
            let status = |error: hyper::Error| {
                Status::unavailable(format!("the response was interrupted: {}", causes(&error)))
            };
            return Poll::Ready(frame.map(|frame| frame.map_err(status)));
        }
        let Some(abort) = &mut self.abort else { return Poll::Pending };
        ready!(abort.as_mut().poll(cx));
        let text = format!("{} is unresponsive or has no leader", self.endpoint.address.url);
        Poll::Ready(Some(Err(Status::unavailable(text))))
    }
}

impl HttpBody for MonitoredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        let frame = ready!(self.poll_rest(cx));
        let has_failed = match &frame {
            Some(Ok(frame)) => {
                let end = frame.trailers_ref().and_then(Status::from_header_map);
                end.is_some_and(|status| is_endpoint_failure(&status))
            }
            Some(Err(_)) => true,
            None => false,
        };
        if has_failed {
            self.endpoints.fail_over_from(&self.endpoint);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }
}
