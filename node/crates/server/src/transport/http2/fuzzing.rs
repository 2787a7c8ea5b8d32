//! The entry point for fuzzing HTTP/2 request headers.

use revd_http2::{Connection, Event, Limits};

use super::head::Head;
use crate::grpc::RequestHead;

/// The request headers that the server reads from the bytes of a connection.
#[must_use]
pub fn http2_requests(limits: Limits, bytes: &[u8]) -> Vec<RequestHead> {
    let (mut connection, mut found) = (Connection::<Head>::new(limits), Vec::new());
    connection.receive(bytes);
    while let Ok(Some(event)) = connection.next_event() {
        if let Event::Call { head, .. } = event {
            found.push(head.request_head().clone());
        }
    }
    found
}
