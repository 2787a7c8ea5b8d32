//! A buffered watch on all keys of the source cluster.
//!
//! If a watcher keeps up, etcd sends it events from memory. If the watcher lags, etcd repeatedly
//! decodes its stored history, which delays etcd's own writes. To avoid that, a task keeps reading
//! events into a buffer while this cluster is busy applying earlier ones.

use std::sync::Arc;

use prost::Message;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use revd_net::task::boxed;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Streaming};

use super::Error;
use super::source::{Source, TIMEOUT, within};

/// Backpressure threshold: the task stops reading while this many bytes are buffered.
const BUFFER_BYTES_MAX: usize = 128 << 20;

/// The memory of a buffered response in addition to its encoded size.
const RESPONSE_OVERHEAD_BYTES: usize = 256;

/// The largest response. Larger changes are copied with a snapshot. Fragments are no alternative:
/// etcd takes quadratic time to make them, minutes for a large deletion.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

type Buffered = (Result<WatchResponse, Error>, OwnedSemaphorePermit);

/// The watch stream. Dropping it cancels the watch.
pub(super) struct Watch {
    /// Bounded by the permits.
    buffer: mpsc::UnboundedReceiver<Buffered>,
    _reader: JoinSet<()>,
    /// The connection resets the stream only once both of its directions are dropped.
    _requests: mpsc::Sender<WatchRequest>,
}

impl Watch {
    pub(super) async fn open(source: &Source, start_revision: i64) -> Result<Self, Error> {
        let (key, range_end) = ("\0".into(), "\0".into());
        let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let (_requests, stream) = mpsc::channel(1);
        let requests = tokio_stream::once(create).chain(ReceiverStream::new(stream));
        let mut request = tonic::Request::new(requests);
        // A member that is cut off from its cluster would otherwise be silent.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let mut client = WatchClient::new(source.connection().await?)
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
        let responses = within(TIMEOUT, "Watch", client.watch(request)).await?.into_inner();
        let ((sender, buffer), mut reader) = (mpsc::unbounded_channel(), JoinSet::new());
        reader.spawn(boxed(read_ahead(responses, sender)));
        Ok(Self { buffer, _reader: reader, _requests })
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Error> {
        self.buffer.recv().await.ok_or(Error::WatchEnded)?.0
    }

    /// The next response, if it has arrived.
    pub(super) fn try_next(&mut self) -> Result<Option<WatchResponse>, Error> {
        self.buffer.try_recv().ok().map(|(response, _)| response).transpose()
    }
}

async fn read_ahead(mut responses: Streaming<WatchResponse>, to: mpsc::UnboundedSender<Buffered>) {
    let space = Arc::new(Semaphore::new(BUFFER_BYTES_MAX));
    loop {
        let response = match responses.message().await {
            Ok(response) => response.ok_or(Error::WatchEnded),
            Err(status) if matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted) => {
                Err(Error::WatchOverflow)
            }
            Err(status) => Err(Error::Source { what: "Watch", status }),
        };
        let bytes = response.as_ref().map_or(0, Message::encoded_len) + RESPONSE_OVERHEAD_BYTES;
        let permit =
            Arc::clone(&space).acquire_many_owned(bytes.min(BUFFER_BYTES_MAX) as u32).await;
        let is_last = response.is_err();
        if to.send((response, permit.expect("the semaphore is never closed"))).is_err() || is_last {
            return;
        }
    }
}
