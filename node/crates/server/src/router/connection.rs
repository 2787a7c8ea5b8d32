//! Serves one client connection: detects its protocol, then runs HTTP/2 or HTTP/1.1 with the
//! router.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use http::Request;
use hyper::body::Incoming;
use revd_net::closing::SharedStream;
use revd_net::connection::Connection;
use revd_net::tls::TLS_FIRST;

use super::{Offer, Router, is_open_ended};
use crate::auth::IdentitySource;
use crate::limits::Account;
use crate::transport::body::RequestBody;
use crate::transport::detect::detect_protocol;
use crate::transport::http1;
use crate::transport::http1_memory::{MeteredConnection, charged};
use crate::transport::http2::{self, Http2Settings};
use crate::transport::request::{ConnectionContext, HttpRequest};
use crate::transport::shutdown::Stopping;
use crate::transport::upgrade::UpgradeSlot;

/// Serves the connections of one client port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ClientPort {
    pub(crate) router: Router,
    pub(crate) settings: Arc<Http2Settings>,
}

impl ClientPort {
    /// The variant for TLS connections. As in etcd, it skips the host whitelist, and it does not
    /// limit client pings on a port that also serves HTTP endpoints.
    pub(crate) fn with_tls(&self) -> Self {
        let (mut router, mut settings) =
            (self.router.clone(), Http2Settings::clone(&self.settings));
        router.access = Arc::new(router.access.with_tls());
        settings.ping_interval_min =
            settings.ping_interval_min.filter(|_| router.offer == Offer::Grpc);
        Self { router, settings: Arc::new(settings) }
    }

    /// Serves one connection until it closes.
    pub(crate) async fn serve(
        self,
        mut stream: Connection,
        account: Account,
        mut stopping: Stopping,
    ) {
        let Some((first, is_http2)) = detect_protocol(&mut stream, &mut stopping).await else {
            return;
        };
        if first.first() == Some(&TLS_FIRST) {
            tracing::debug!("closed a connection that sent a TLS handshake to a cleartext port");
            return;
        }
        let certificate = stream.certificate_name().filter(|_| self.settings.has_cert_auth);
        let identity_source =
            certificate.map(|name| Arc::new(IdentitySource::Certificate(name.to_owned())));
        let context = ConnectionContext { account, identity_source, stopping: stopping.clone() };
        // Cleartext HTTP/2 is offered only on ports with gRPC. Clients do not expect it elsewhere.
        if is_http2 && (self.router.offer.has_grpc() || stream.is_secure()) {
            // Any frame would make a gRPC client count the connection as established.
            if self.router.gate.is_suspended() {
                return;
            }
            tokio::select! {
                () = self.router.gate.pass(&stream) => {}
                () = stopping.requested() => return,
            }
            return http2::serve(stream, &first, &self.settings, self.router.clone(), context)
                .await;
        }
        stream.unread(first.freeze());
        match MeteredConnection::new(stream, &context.account) {
            Ok(stream) => self.serve_http1(SharedStream::new(stream), &context).await,
            Err(error) => {
                tracing::warn!(error = %error, "rejected a connection: out of client memory")
            }
        }
    }

    async fn serve_http1(
        &self,
        stream: SharedStream<MeteredConnection>,
        context: &ConnectionContext,
    ) {
        let (router, upgrade_slot) = (&self.router, UpgradeSlot::default());
        let ends_at_eof = AtomicBool::new(false);
        let handler = |request: Request<Incoming>| {
            let (mut head, body) = request.into_parts();
            let upgrade = upgrade_slot.offer(&mut head);
            ends_at_eof.store(is_open_ended(&head.uri), Relaxed);
            let body = RequestBody::Incoming(body);
            let (request, account) =
                (HttpRequest::new(head, body, context, upgrade), &context.account);
            async move { charged(router.serve_http(request).await, account.clone()).await }
        };
        let mut stopping = context.stopping.clone();
        tokio::select! {
            biased;
            () = http1::serve(stream.clone(), stopping.clone(), handler) => {}
            // A half-close looks the same as a disconnect, which must end a watch or a lock wait.
            () = stream.eof(|| ends_at_eof.load(Relaxed)) => return,
        }
        upgrade_slot.run().await;
        tokio::select! {
            biased;
            () = stream.linger() => {}
            () = stopping.requested() => {}
        }
    }
}
