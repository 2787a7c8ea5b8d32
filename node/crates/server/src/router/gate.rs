//! The startup gate, which delays gRPC connections until the member is ready to serve them.
//!
//! A gRPC client considers a server connected once it receives the server's first HTTP/2 frame, and
//! sends calls only to connected servers. A starting member therefore stays silent on HTTP/2
//! connections, and clients use the other members meanwhile. HTTP/1.1 connections, which carry
//! probes and metrics, are served immediately.
//!
//! The gate of a read replica that is cut off is *suspended*: it rejects all but those probes and
//! metrics. Clients that try their endpoints in turn would wait at a silent one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use revd_net::connection::Connection;
use tokio::sync::SetOnce;

/// How often a waiting connection checks whether its client has disconnected.
const DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a client of a suspended gate is told.
pub(crate) const SUSPENDED: &str =
    "revd: this read replica cannot reach a leader; use another member";

/// A gate that starts closed and opens once. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gate(Arc<State>);

#[derive(Debug)]
struct State {
    opened: SetOnce<()>,
    is_suspended: AtomicBool,
    prefers_http1: Arc<AtomicBool>,
}

impl Default for State {
    fn default() -> Self {
        let prefers_http1 = Arc::new(AtomicBool::new(true));
        Self { opened: SetOnce::new(), is_suspended: AtomicBool::new(false), prefers_http1 }
    }
}

impl Gate {
    /// Opens the gate permanently.
    pub(crate) fn open(&self) {
        // An error means that it is open already.
        let _ = self.0.opened.set(());
        self.0.prefers_http1.store(self.is_suspended(), SeqCst);
    }

    /// Whether the gate is open.
    #[must_use]
    pub(crate) fn is_open(&self) -> bool {
        self.0.opened.initialized()
    }

    /// Returns whether it was suspended before.
    pub(crate) fn set_suspended(&self, is_suspended: bool) -> bool {
        self.0.prefers_http1.store(is_suspended || !self.is_open(), SeqCst);
        self.0.is_suspended.swap(is_suspended, SeqCst)
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.0.is_suspended.load(SeqCst)
    }

    /// Set while HTTP/2 is not served. A probe over TLS usually offers both protocols.
    pub(crate) fn prefers_http1(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0.prefers_http1)
    }

    /// Waits up to `time` for the gate to open. Returns whether it is open.
    pub(crate) async fn opens_within(&self, time: Duration) -> bool {
        self.is_open() || tokio::time::timeout(time, self.0.opened.wait()).await.is_ok()
    }

    /// Waits until the gate opens or the client disconnects.
    pub(crate) async fn pass(&self, connection: &Connection) {
        let gone = async {
            while !connection.is_closed().await {
                tokio::time::sleep(DISCONNECT_CHECK_INTERVAL).await;
            }
        };
        if !self.is_open() {
            tokio::select! {
                _ = self.0.opened.wait() => {}
                () = gone => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    /// Connects and sends `bytes`. Returns the client's and the server's end.
    async fn dialled(bytes: &[u8]) -> (TcpStream, Connection) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(bytes).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        (client, Connection::accepted(stream.into_std().unwrap()).unwrap())
    }

    #[tokio::test]
    async fn a_connection_waits_until_the_gate_opens_or_it_closes() {
        let gate = Gate::default();
        let (client, gone) = dialled(b"PRI * HTTP/2.0\r\n").await;
        drop(client);
        gate.pass(&gone).await;
        let (_client, mut grpc) = dialled(b"PRI * HTTP/2.0\r\n").await;
        let early = tokio::time::timeout(Duration::from_millis(50), gate.pass(&grpc)).await;
        assert!(early.is_err(), "HTTP/2 has passed the closed gate");
        gate.open();
        gate.pass(&grpc).await;
        let mut first = [0; 5];
        grpc.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"PRI *", "the gate consumed no input");
    }
}
