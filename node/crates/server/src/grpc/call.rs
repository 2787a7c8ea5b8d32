//! A gRPC call as a service sees it: the request, the caller's identity and the deadline. It is the
//! same for network and in-process calls.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use tokio_stream::Stream;

use super::span::RequestObserver;
use crate::auth::{CallerIdentity, IdentitySource, MethodInfo};
use crate::limits::Account;
use crate::status::Status;

/// A call to a service method.
#[derive(Debug)]
pub(crate) struct Call<T> {
    /// The request: one message, or the [`Messages`] of a stream.
    pub message: T,
    /// The caller.
    pub(crate) identity: CallerIdentity,
    pub(crate) method: &'static MethodInfo,
    /// Where the identity comes from if there is no token. JSON gateway calls never have one.
    pub(crate) identity_source: Option<Arc<IdentitySource>>,
    /// The client's deadline, if it has set one. The call is dropped when it passes.
    pub deadline: Option<Instant>,
    /// The request headers.
    pub metadata: Arc<HeaderMap>,
    /// The account for the call's memory and long-read permits.
    pub account: Account,
    /// Records the request in the call's span, if the call is sampled. The box halves the size of
    /// this field, which every waiting call has.
    pub(crate) observer: Option<Box<Arc<dyn RequestObserver>>>,
}

impl<T> Call<T> {
    /// The same call with another message.
    pub(crate) fn with<M>(self, message: M) -> Call<M> {
        let Self {
            identity, method, identity_source, deadline, metadata, account, observer, ..
        } = self;
        Call { message, identity, method, identity_source, deadline, metadata, account, observer }
    }

    /// Separates the message from the rest of the call.
    pub(crate) fn take(self) -> (Call<()>, T) {
        let Self {
            message,
            identity,
            method,
            identity_source,
            deadline,
            metadata,
            account,
            observer,
        } = self;
        (
            Call {
                message: (),
                identity,
                method,
                identity_source,
                deadline,
                metadata,
                account,
                observer,
            },
            message,
        )
    }
}

/// A response whose records are streamed, so that they need not all be in memory at once.
pub(crate) struct LargeResponse<A> {
    /// The response without its records.
    pub(crate) message: A,
    pub(crate) records: Option<Records>,
}

/// The encoded records of a response. Each chunk is produced once the client has read the previous
/// one.
pub(crate) struct Records {
    /// The total size of all chunks.
    pub(crate) bytes: usize,
    /// How many of those bytes are already in memory.
    pub(crate) ready: usize,
    pub(crate) pieces: Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>,
}

/// The stream of messages that a client sends in one call.
pub(crate) struct Messages<T>(Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>);

impl<T> Messages<T> {
    /// Wraps `stream`.
    pub(crate) fn new(stream: impl Stream<Item = Result<T, Status>> + Send + 'static) -> Self {
        Self(Box::pin(stream))
    }
}

impl<T> Stream for Messages<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl<T> fmt::Debug for Messages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Messages")
    }
}

/// Whether the metadata `name` is `true`.
pub(crate) fn is_set(metadata: &HeaderMap, name: &str) -> bool {
    metadata.get(name).is_some_and(|value| value == "true")
}
