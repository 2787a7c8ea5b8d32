//! A connection of a client, from its first bytes on, which tell its protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::BytesMut;
use http::Request;
use hyper::body::Incoming;
use revd_http2::PREFACE;
use revd_member::connection::Connection;
use revd_member::tls::TLS_FIRST;
use revd_net::closing::SharedStream;
use tokio::io::AsyncReadExt;

use super::body::RequestBody;
use super::door::{Entrance, Offer, Origin, PageRequest, is_open_ended};
use super::http1;
use super::http1_memory::{MeteredConnection, charged};
use super::http2::{self, Rules};
use super::serve::Stopping;
use super::upgrade::Successor;
use crate::call::Voucher;
use crate::limits::{self, Account};

/// Serves the connections of clients at one port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) entrance: Entrance,
    pub(crate) rules: Arc<Rules>,
}

impl Clients {
    /// The same for connections with TLS, for which two rules do not hold, as in etcd: host names
    /// do not matter, and where there are pages beside the services, clients may ping as they like.
    pub(crate) fn with_tls(&self) -> Self {
        let (mut entrance, mut rules) = (self.entrance.clone(), Rules::clone(&self.rules));
        entrance.access = Arc::new(entrance.access.with_tls());
        rules.pings_apart = rules.pings_apart.filter(|_| entrance.offer == Offer::Grpc);
        Self { entrance, rules: Arc::new(rules) }
    }

    /// Serves one connection to its end.
    pub(crate) async fn serve(
        self,
        mut stream: Connection,
        account: Account,
        mut stopping: Stopping,
    ) {
        let Some((first, is_http2)) = begin(&mut stream, &mut stopping).await else { return };
        if first.first() == Some(&TLS_FIRST) {
            tracing::debug!("a client speaks TLS to a port without it, and is closed");
            return;
        }
        let certificate = stream.certificate_name().filter(|_| self.rules.names_users);
        let voucher = certificate.map(|name| Arc::new(Voucher::Certificate(name.to_owned())));
        let origin = Origin { account, voucher, stopping: stopping.clone() };
        // Without TLS, no client expects pages by HTTP/2 where there is no gRPC.
        if is_http2 && (self.entrance.offer.has_grpc() || stream.is_secure()) {
            tokio::select! {
                () = self.entrance.gate.pass(&stream) => {}
                () = stopping.requested() => return,
            }
            return http2::serve(stream, &first, &self, origin).await;
        }
        stream.unread(first.freeze());
        match MeteredConnection::new(stream, &origin.account) {
            Ok(stream) => self.serve_http1(SharedStream::new(stream), &origin).await,
            Err(error) => tracing::warn!(error = %error, "a connection is closed at once"),
        }
    }

    async fn serve_http1(&self, stream: SharedStream<MeteredConnection>, origin: &Origin) {
        let (entrance, successor) = (&self.entrance, Successor::default());
        let ends_at_eof = AtomicBool::new(false);
        let answer = |request: Request<Incoming>| {
            let (mut head, body) = request.into_parts();
            let upgrade = successor.offer(&mut head);
            ends_at_eof.store(is_open_ended(&head.uri), Relaxed);
            let body = RequestBody::Incoming(body);
            let (request, account) =
                (PageRequest::new(head, body, origin, upgrade), &origin.account);
            async move { charged(entrance.page(request).await, account.clone()).await }
        };
        let mut stopping = origin.stopping.clone();
        tokio::select! {
            biased;
            () = http1::serve(stream.clone(), stopping.clone(), answer) => {}
            // A half-close looks the same as a disconnect, which must end a watch or a lock wait.
            () = stream.eof(|| ends_at_eof.load(Relaxed)) => return,
        }
        successor.take_over().await;
        tokio::select! {
            biased;
            () = stream.linger() => {}
            () = stopping.requested() => {}
        }
    }
}

/// Reads the first bytes of a connection, and tells whether it speaks HTTP/2. `None` if the other
/// side has gone, or lets the server wait, or the server stops.
pub(super) async fn begin(
    stream: &mut Connection,
    stopping: &mut Stopping,
) -> Option<(BytesMut, bool)> {
    tokio::select! {
        first = tokio::time::timeout(limits::BEGINNING_TIMEOUT, first(stream)) => first.ok()?,
        () = stopping.requested() => None,
    }
}

/// Reads until it is clear whether a client speaks HTTP/2. `None` if it has gone before.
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
