//! A client that makes small calls while others load the server, and records the slowest ones. It
//! has its own thread and runtime, so that the tasks of the load generator cannot delay it.

use std::time::{Duration, Instant};

use prost::Message;
use revd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    PutRequest, RangeRequest,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use crate::client::Connection;
use crate::interrupt::block_on;

/// The TTL of the lease in seconds.
const TTL: i64 = 5;

/// The pause between a response and the next call of the same kind.
const PAUSE: Duration = Duration::from_millis(10);

/// How long the last calls may take after [`Bystander::stop`].
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The calls of one kind.
#[derive(Debug, Default)]
pub struct Calls {
    /// The longest wait, also for a failed call.
    pub slowest: Duration,
    /// The number of calls that have failed or still had no response at the end.
    pub failed: u64,
}

/// What the bystander has observed.
#[derive(Debug)]
pub struct Outcome {
    /// Renewals of its lease, on a stream that stays open.
    pub renewals: Calls,
    /// Requests for `/livez`, each on a new connection.
    pub livez: Calls,
    /// The same for `/readyz`, which also waits until earlier writes are applied.
    pub readyz: Calls,
    /// Linearizable lists of a prefix with one key.
    pub lists: Calls,
    /// Whether a renewal found that the lease had expired.
    pub has_expired: bool,
}

/// A running bystander. Dropping it stops its thread.
pub struct Bystander {
    stop: watch::Sender<bool>,
    outcome: oneshot::Receiver<Result<Outcome, String>>,
}

impl Bystander {
    /// Returns when the bystander has its lease and its key, and begins its calls.
    ///
    /// # Errors
    /// If one of its first calls fails.
    pub async fn start(address: &str, token: Option<&str>) -> Result<Self, String> {
        let (address, token) = (address.to_owned(), token.map(str::to_owned));
        let (stop, stopped) = watch::channel(false);
        let ((ready, is_ready), (sender, outcome)) = (oneshot::channel(), oneshot::channel());
        std::thread::spawn(move || sender.send(block_on(run(&address, token, ready, stopped))));
        let bystander = Self { stop, outcome };
        match is_ready.await {
            Ok(()) => Ok(bystander),
            Err(_) => Err(bystander.stop().await.err().unwrap_or_default()),
        }
    }

    /// Waits for the last calls.
    ///
    /// # Errors
    /// If the bystander could not start, or a signal has arrived.
    pub async fn stop(self) -> Result<Outcome, String> {
        self.stop.send_replace(true);
        let outcome = self.outcome.await.map_err(|_| "the thread of the bystander panicked")?;
        outcome.map_err(|error| format!("the bystander has failed: {error}"))
    }
}

async fn run(
    address: &str,
    token: Option<String>,
    ready: oneshot::Sender<()>,
    stopped: watch::Receiver<bool>,
) -> Result<Outcome, String> {
    let mut connection = Connection::open(address).await?;
    if let Some(token) = token {
        connection = connection.with_token(&token)?;
    }
    let method = |name: &str| connection.method(&format!("/etcdserverpb.{name}"));
    let put = PutRequest { key: "/bystander/key".into(), ..PutRequest::default() };
    method("KV/Put").call(&put).await?;
    let granted = method("Lease/LeaseGrant").call(&LeaseGrantRequest { id: 0, ttl: TTL }).await?;
    let id = LeaseGrantResponse::decode(granted).map_err(|e| e.to_string())?.id;

    let (mut requests, mut responses) = method("Lease/LeaseKeepAlive").stream().await?;
    let mut has_expired = false;
    let mut renew = async || {
        requests.send(&LeaseKeepAliveRequest { id })?;
        let response = LeaseKeepAliveResponse::decode(&responses.latest().await?[..]);
        has_expired |= response.map_err(|e| e.to_string())?.ttl <= 0;
        Ok(())
    };
    let probe =
        async |path| get(address, path).await.map_err(|e| format!("cannot get {path}: {e}"));
    let (livez, readyz) = (async || probe("/livez").await, async || probe("/readyz").await);
    let (key, range_end) = ("/bystander/".into(), "/bystander0".into());
    let (mut range, prefix) =
        (method("KV/Range"), RangeRequest { key, range_end, ..<_>::default() });
    let mut list = async || Ok(range.call(&prefix).await.map(drop)?);

    // The first calls open the stream, and show that later failures are due to the load.
    tokio::try_join!(renew(), livez(), readyz(), list())?;
    ready.send(()).map_err(|()| "the load has ended")?;
    let (renewals, livez, readyz, lists) = tokio::join!(
        repeat(renew, &stopped),
        repeat(livez, &stopped),
        repeat(readyz, &stopped),
        repeat(list, &stopped)
    );
    Ok(Outcome { renewals, livez, readyz, lists, has_expired })
}

/// The last call starts after the stop, so that a lease that has expired at the end is noticed.
async fn repeat(
    mut call: impl AsyncFnMut() -> Result<(), String>,
    stopped: &watch::Receiver<bool>,
) -> Calls {
    let (mut calls, mut stop) = (Calls::default(), stopped.clone());
    let mut timeout = std::pin::pin!(async {
        // An error means that the bystander was dropped, which stops it too.
        let _ = stop.wait_for(|is_stopped| *is_stopped).await;
        sleep(STOP_TIMEOUT).await;
    });
    loop {
        let (is_last, start) = (*stopped.borrow(), Instant::now());
        let result = tokio::select!(result = call() => Some(result), () = &mut timeout => None);
        calls.slowest = calls.slowest.max(start.elapsed());
        calls.failed += u64::from(result != Some(Ok(())));
        if is_last || result.is_none() {
            return calls;
        }
        sleep(PAUSE).await;
    }
}

async fn get(address: &str, path: &str) -> std::io::Result<()> {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    match response.starts_with("HTTP/1.1 200") {
        true => Ok(()),
        false => Err(std::io::Error::other(response)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_call_and_a_failure_after_the_stop_are_recorded() {
        let (stop, stopped) = watch::channel(false);
        let call = async || {
            if stop.send_replace(true) {
                return Err("rejected".to_owned());
            }
            sleep(3 * PAUSE).await;
            Ok(())
        };
        let calls = block_on(async { Ok(repeat(call, &stopped).await) }).unwrap();
        assert!(calls.slowest >= 3 * PAUSE);
        assert_eq!(calls.failed, 1);
    }
}
