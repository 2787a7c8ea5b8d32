//! Ends an open connection once the certificate of its remote side is revoked.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rustls::CommonState;

use super::context::{REFRESH_INTERVAL, TlsContext};
use super::verifier::Revocation;
use super::x509::Certificate;

/// Each read and write by a task passes this first. It may read files, so for a connection that
/// another thread uses, a task awaits [`Self::failure`]. It is empty without a revocation list.
#[derive(Clone, Default)]
pub(crate) struct RevocationCheck(Option<Arc<Chain>>);

struct Chain {
    context: TlsContext,
    serials: Vec<Vec<u8>>,
    passed_at: Mutex<Instant>,
}

impl std::fmt::Debug for RevocationCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RevocationCheck")
    }
}

impl RevocationCheck {
    pub(super) fn new(context: &TlsContext, session: &CommonState) -> Self {
        let has_list = !matches!(context.rules().revocation, Revocation::None);
        Self(session.peer_certificates().filter(|_| has_list).map(|chain| {
            let serials = chain.iter().filter_map(|der| Some(Certificate::parse(der).ok()?.serial));
            let (context, passed_at) = (context.clone(), Mutex::new(Instant::now()));
            Arc::new(Chain { context, serials: serials.collect(), passed_at })
        }))
    }

    /// Waits until [`Self::pass`] fails. Cancel safe.
    pub(crate) async fn failure(&self) -> io::Error {
        let Some(chain) = &self.0 else { return std::future::pending().await };
        loop {
            if let Err(error) = self.pass() {
                return error;
            }
            let elapsed = chain.passed_at.lock().elapsed();
            tokio::time::sleep(REFRESH_INTERVAL.saturating_sub(elapsed)).await;
        }
    }

    /// A list that cannot be read ends no connection, because it may be about to be replaced.
    pub(crate) fn pass(&self) -> io::Result<()> {
        let Some(chain) = &self.0 else { return Ok(()) };
        let mut passed_at = chain.passed_at.lock();
        if passed_at.elapsed() < REFRESH_INTERVAL {
            return Ok(());
        }
        if let Revocation::Listed(revoked) = &chain.context.rules().revocation
            && chain.serials.iter().any(|serial| revoked.contains(serial))
        {
            let why = "the certificate of the remote side has been revoked";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, why));
        }
        *passed_at = Instant::now();
        Ok(())
    }
}
