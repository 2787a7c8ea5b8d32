//! A background load of puts and linearizable gets that continues after failed calls, and counts
//! them.

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use tokio::sync::oneshot;

use crate::client::Connection;
use crate::generator::open_loop;
use crate::interrupt::block_on;
use crate::workloads::keys::incompressible;

/// A call that takes longer counts as failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

const KEYS: u64 = 1_000;
const VALUE_BYTES: usize = 256;

/// The calls that have ended in some period.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    /// Their number, including failed calls.
    pub count: u64,
    /// The error of each failed call.
    pub errors: Vec<String>,
    /// The highest latency.
    pub slowest: Duration,
}

/// A load on its own thread. Dropping it stops the load.
pub struct LightLoad {
    calls: Arc<Mutex<Calls>>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<(), String>>,
}

impl LightLoad {
    /// Starts `rate` puts and `rate` gets per second, round-robin over these members.
    pub fn start(addresses: &[&str], rate: u32) -> Self {
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let (calls, (stop, stopped)) = (Arc::default(), oneshot::channel());
        let shared = Arc::clone(&calls);
        let thread = std::thread::spawn(move || block_on(run(&addresses, rate, shared, stopped)));
        Self { calls, stop, thread }
    }

    /// The calls that have ended since the last use of this method.
    pub fn take(&self) -> Calls {
        take(&self.calls)
    }

    /// Stops the load, waits for the calls in flight, and returns the calls not yet taken.
    ///
    /// # Errors
    /// If the load could not connect.
    pub fn finish(self) -> Result<Calls, String> {
        drop(self.stop);
        self.thread.join().map_err(|_| "the thread of the load panicked")??;
        Ok(take(&self.calls))
    }
}

fn take(calls: &Mutex<Calls>) -> Calls {
    std::mem::take(&mut calls.lock().expect("no holder of the lock panics"))
}

async fn run(
    addresses: &[String],
    rate: u32,
    calls: Arc<Mutex<Calls>>,
    stopped: oneshot::Receiver<()>,
) -> Result<(), String> {
    let connections = Connection::open_each(addresses).await?;
    let load = open_loop(2.0 * f64::from(rate), Duration::MAX, stopped, |n, _| {
        call(connections[n as usize / 2 % connections.len()].clone(), n, Arc::clone(&calls))
    });
    load.await.map(drop)
}

async fn call(connection: Connection, n: u64, calls: Arc<Mutex<Calls>>) -> Result<(), String> {
    let (key, start) = ((n / 2 % KEYS).to_be_bytes().to_vec().into(), Instant::now());
    let result = if n.is_multiple_of(2) {
        let put = PutRequest { key, value: incompressible(VALUE_BYTES), ..PutRequest::default() };
        connection.method("/etcdserverpb.KV/Put").call_within(CALL_TIMEOUT, &put).await
    } else {
        let get = RangeRequest { key, ..RangeRequest::default() };
        connection.method("/etcdserverpb.KV/Range").call_within(CALL_TIMEOUT, &get).await
    };
    let mut calls = calls.lock().expect("no holder of the lock panics");
    calls.count += 1;
    calls.errors.extend(result.err());
    calls.slowest = calls.slowest.max(start.elapsed());
    Ok(())
}
