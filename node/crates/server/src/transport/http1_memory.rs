//! Charges the buffers of an HTTP/1.1 connection, which hyper manages, to that connection's share
//! of the client memory budget.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt, Full};
use revd_net::connection::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_stream::StreamExt;

use super::body::{BodyAborted, ResponseBody, response_exhausted, trimmed};
use crate::limits::turn::WriteTicket;
use crate::limits::{self, Account, Activity, Exhausted, Reservation, UNCHARGED_BYTES};

/// The memory for each byte of a long request: the read buffer, which grows by doubling, and the
/// parts of the header that the request keeps.
const READ_COPIES: usize = 3;

/// The memory of hyper's buffers and the request handler, beyond the fixed charge of a connection.
const BASE_BYTES: usize = 32 << 10;

/// [`BASE_BYTES`] covers requests up to this size.
const SMALL_REQUEST_BYTES: usize = 4 << 10;

/// A connection that is charged for the read buffer that its longest request has needed.
pub(crate) struct MeteredConnection {
    stream: Connection,
    write_ticket: WriteTicket,
    account: Account,
    reservation: Reservation,
    /// The output that the last write has left.
    backlog: usize,
    /// The bytes read since the last write, and the peak of that count.
    request_bytes: usize,
    request_bytes_max: usize,
}

impl MeteredConnection {
    pub(crate) fn new(stream: Connection, account: &Account) -> Result<Self, Exhausted> {
        let mut reservation = Reservation::new(account);
        reservation.resize(BASE_BYTES)?;
        Ok(Self {
            stream,
            write_ticket: WriteTicket::default(),
            account: account.clone(),
            reservation,
            backlog: 0,
            request_bytes: 0,
            request_bytes_max: SMALL_REQUEST_BYTES,
        })
    }
}

impl AsyncRead for MeteredConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
        let read = buffer.filled().len() - before;
        this.account.record(read, Activity { backlog: this.backlog, is_busy: true });
        this.request_bytes = (this.request_bytes + read).min(limits::HTTP1_BUFFER);
        if this.request_bytes > this.request_bytes_max {
            this.request_bytes_max = this.request_bytes;
            let reserved = this.reservation.resize(BASE_BYTES + READ_COPIES * this.request_bytes);
            reserved.map_err(|why| io::Error::new(io::ErrorKind::QuotaExceeded, why))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.request_bytes = 0;
        let polled = this.write_ticket.poll_write(cx, &mut this.stream, parts);
        let written = if let Poll::Ready(Ok(written)) = polled { written } else { 0 };
        let is_busy = this.write_ticket.is_waiting();
        let left = parts.iter().map(|part| part.len()).sum::<usize>() - written;
        this.backlog = if is_busy { 0 } else { left };
        this.account.record(written, Activity { backlog: this.backlog, is_busy });
        polled
    }

    /// hyper then queues the bodies themselves, with their charges, and does not copy them.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Charges a response until it is sent. Without memory, a complete response is replaced by status
/// 429, and a stream is aborted.
pub(crate) async fn charged(
    response: Response<ResponseBody>,
    account: Account,
) -> Response<ResponseBody> {
    let (head, body) = response.into_parts();
    let body =
        match body {
            ResponseBody::Whole(whole) => {
                let Ok(whole) = whole.collect().await;
                match tied(whole.to_bytes(), &account) {
                    Ok(bytes) => Full::new(bytes).into(),
                    Err(why) => return response_exhausted(why),
                }
            }
            ResponseBody::Stream(pieces) => ResponseBody::stream(pieces.map(move |piece| {
                tied(piece?, &account).map_err(|why| BodyAborted(why.to_string()))
            })),
        };
    Response::from_parts(head, body)
}

fn tied(bytes: Bytes, account: &Account) -> Result<Bytes, Exhausted> {
    if bytes.len() <= UNCHARGED_BYTES {
        return Ok(bytes);
    }
    Ok(account.charge(bytes.len())?.tie(trimmed(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Budget;

    #[tokio::test]
    async fn a_response_is_charged_until_it_is_sent_and_rejected_without_memory() {
        let budget = Budget::new(1 << 20);
        let account = budget.open(None);
        let before = budget.held();
        let whole = |bytes| Response::new(Full::new(Bytes::from(vec![7; bytes])).into());
        let response = charged(whole(100_000), account.clone()).await;
        assert_eq!((response.status().as_u16(), budget.held() - before), (200, 100_000));
        drop(response);
        let response = charged(whole(1 << 20), account.clone()).await;
        assert_eq!((response.status().as_u16(), budget.held()), (429, before));

        let pieces = [100_000, 1 << 20].map(|bytes| Ok(Bytes::from(vec![7; bytes])));
        let response = Response::new(ResponseBody::stream(tokio_stream::iter(pieces)));
        let mut body = charged(response, account).await.into_body();
        let first = body.frame().await.unwrap();
        assert_eq!((first.is_ok(), budget.held() - before), (true, 100_000));
        assert!(body.frame().await.unwrap().is_err());
    }
}
