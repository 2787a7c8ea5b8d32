//! The requests that a `Handle` sends to the event loop, and the channels for their responses.

use revd_replica::{RequestId, event_loop};
use tokio::sync::oneshot;

use crate::memory::MemoryGuard;
use crate::trace::RequestTrace;

pub(crate) type Request = event_loop::Request<Channels>;
pub(crate) type Responder<T> = event_loop::Responder<Channels, T>;

pub(crate) struct Channels;

impl event_loop::Calls for Channels {
    type Sender<T> = oneshot::Sender<T>;
    type Memory = MemoryGuard;
    /// The trace for the proposal with this ID, which is sent next.
    type Other = (RequestId, RequestTrace);

    fn send<T>(sender: Self::Sender<T>, response: T) {
        // Fails if the call was cancelled.
        let _ = sender.send(response);
    }

    fn is_cancelled<T>(sender: &Self::Sender<T>) -> bool {
        sender.is_closed()
    }
}
