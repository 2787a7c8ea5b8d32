//! Detects from the first bytes of a connection whether the client speaks HTTP/2 or HTTP/1.1.

use bytes::BytesMut;
use revd_http2::PREFACE;
use revd_net::connection::Connection;
use tokio::io::AsyncReadExt;

use super::shutdown::Stopping;
use crate::limits;

/// Returns the first bytes of a connection, and whether they are the HTTP/2 preface. Returns `None`
/// on a disconnect, a timeout or shutdown.
pub(crate) async fn detect_protocol(
    stream: &mut Connection,
    stopping: &mut Stopping,
) -> Option<(BytesMut, bool)> {
    tokio::select! {
        first = tokio::time::timeout(limits::BEGINNING_TIMEOUT, first(stream)) => first.ok()?,
        () = stopping.requested() => None,
    }
}

/// Reads until the protocol is known. Returns `None` if the client disconnects first.
async fn first(stream: &mut Connection) -> Option<(BytesMut, bool)> {
    let mut first = BytesMut::with_capacity(1024);
    loop {
        if stream.read_buf(&mut first).await.ok()? == 0 {
            return None;
        }
        let length = first.len().min(PREFACE.len());
        if first[..length] != PREFACE[..length] {
            return Some((first, false));
        }
        if length == PREFACE.len() {
            return Some((first, true));
        }
    }
}
