//! The entry point for fuzzing the request headers of HTTP/2.

use revd_http2::{Connection, Event, Limits};

use super::head::Head;
use crate::grpc::Opening;

/// The request headers that the server reads from the bytes of a connection.
#[must_use]
pub fn http2_requests(limits: Limits, bytes: &[u8]) -> Vec<Opening> {
    let (mut connection, mut found) = (Connection::<Head>::new(limits), Vec::new());
    connection.receive(bytes);
    while let Ok(Some(event)) = connection.next_event() {
        if let Event::Call { head, .. } = event {
            found.push(head.opening().clone());
        }
    }
    found
}
