//! Puts, transactions and gets of keys with 8 bytes.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest};
use tokio::sync::oneshot;

use crate::client::{Connection, MethodCall};
use crate::generator::{Outcome, closed_loop, open_loop};
use crate::interrupt::block_on;

/// The timeout for a put of an open loop, and for the first put after a start.
const PUT_TIMEOUT: Duration = Duration::from_secs(180);

const RETRY_INTERVAL: Duration = Duration::from_micros(200);

/// The call that the clients repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Writes one key.
    Put,
    /// Writes one key in a transaction, if the key exists.
    Txn,
    /// Reads the current value of one key (linearizable).
    Get,
    /// Reads one key from the local state of a member.
    SerializableGet,
    /// Reads 1,000 keys (linearizable).
    Page,
}

/// The order in which the keys are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// All keys, round-robin.
    RoundRobin,
    /// Only every nth key, round-robin.
    OneOf(u64),
    /// Random keys, some of them more than once. The number is the seed.
    Scattered(u64),
}

/// The parameters of a closed-loop load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of connections. The clients are distributed over them.
    pub connections: usize,
    /// The number of clients. Each has one call in flight.
    pub clients: usize,
    /// The bytes of a value. Keys have 8 bytes.
    pub value_bytes: usize,
    /// The number of different keys.
    pub key_space: u64,
    /// The order of the keys.
    pub order: Order,
    /// No call starts after this time.
    pub duration: Duration,
    /// No call starts after this number of calls.
    pub total: u64,
}

/// Runs a load on this thread. Its connections are distributed over these addresses.
///
/// # Errors
/// If a connection or a call fails.
pub fn run(addresses: &[&str], operation: Operation, load: Load) -> Result<Outcome, String> {
    block_on(async { run_on(&connect(addresses, load).await?, operation, load).await })
}

/// Opens the connections of a load, distributed over these addresses.
///
/// # Errors
/// If a connection fails.
pub async fn connect(addresses: &[&str], load: Load) -> Result<Vec<Connection>, String> {
    Connection::open_each(&Vec::from_iter(addresses.iter().cycle().take(load.connections))).await
}

/// Runs a load on open connections.
///
/// # Errors
/// If a call fails.
pub async fn run_on(
    connections: &[Connection],
    operation: Operation,
    load: Load,
) -> Result<Outcome, String> {
    let path = match operation {
        Operation::Put => "/etcdserverpb.KV/Put",
        Operation::Txn => "/etcdserverpb.KV/Txn",
        Operation::Get | Operation::SerializableGet | Operation::Page => "/etcdserverpb.KV/Range",
    };
    let value = incompressible(load.value_bytes);
    let clients = connections.iter().cycle().take(load.clients).map(|connection| {
        let (mut method, value) = (connection.method(path), value.clone());
        async move |n| call(&mut method, operation, load.key(n), &value).await
    });
    closed_loop(load.total, load.duration, clients).await
}

async fn call(
    method: &mut MethodCall,
    operation: Operation,
    key: Bytes,
    value: &Bytes,
) -> Result<(), String> {
    let put = |key| PutRequest { key, value: value.clone(), ..PutRequest::default() };
    match operation {
        Operation::Put => method.call(&put(key)).await?,
        Operation::Txn => method.call(&if_present(put(key))).await?,
        Operation::Page => {
            let first = key.first_chunk().map_or(0, |key| u64::from_be_bytes(*key));
            let range_end = (first + 1000).to_be_bytes().to_vec().into();
            method.call(&RangeRequest { key, range_end, ..RangeRequest::default() }).await?
        }
        Operation::Get | Operation::SerializableGet => {
            let serializable = operation == Operation::SerializableGet;
            method.call(&RangeRequest { key, serializable, ..RangeRequest::default() }).await?
        }
    };
    Ok(())
}

/// An open-loop load of puts.
#[derive(Clone, Copy, Debug)]
pub struct PacedPuts {
    /// Puts per second.
    pub rate: u32,
    /// The bytes of a value.
    pub value_bytes: usize,
    /// The number of different keys, which are written round-robin.
    pub key_space: u64,
}

impl PacedPuts {
    /// Puts until `work` completes.
    ///
    /// # Errors
    /// If `work` or a put fails.
    pub async fn during<T>(
        self,
        connections: &[Connection],
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<(Outcome, T), String> {
        let (value, (stop, stopped)) = (incompressible(self.value_bytes), oneshot::channel::<()>());
        let puts = open_loop(self.rate.into(), Duration::MAX, stopped, |n, _| {
            let connection = &connections[n as usize % connections.len()];
            let mut method = connection.method("/etcdserverpb.KV/Put");
            let key = (n % self.key_space).to_be_bytes().to_vec().into();
            let put = PutRequest { key, value: value.clone(), ..PutRequest::default() };
            async move { method.call_within(PUT_TIMEOUT, &put).await.map(drop) }
        });
        tokio::try_join!(puts, async { work.await.inspect(|_| drop(stop)) })
    }

    /// Puts for this long.
    ///
    /// # Errors
    /// If a put fails.
    pub async fn run(self, connections: &[Connection], time: Duration) -> Result<Outcome, String> {
        let wait = async {
            tokio::time::sleep(time).await;
            Ok(())
        };
        Ok(self.during(connections, wait).await?.0)
    }
}

/// Retries a put until it is acknowledged. A server that has just started to listen may reject it.
///
/// # Errors
/// If no put succeeds within three minutes.
pub async fn first_put(address: &str) -> Result<(), String> {
    let put = PutRequest { key: "first".into(), ..PutRequest::default() };
    let attempt = async || {
        let connection = Connection::open(address).await?;
        connection.method("/etcdserverpb.KV/Put").call_within(PUT_TIMEOUT, &put).await
    };
    let start = Instant::now();
    while let Err(error) = attempt().await {
        if start.elapsed() > PUT_TIMEOUT {
            return Err(format!("no put succeeded within {PUT_TIMEOUT:?}: {error}"));
        }
        // The runtime's timers have a resolution of only 1 ms.
        std::thread::sleep(RETRY_INTERVAL);
    }
    Ok(())
}

impl Load {
    /// A load on 100,000 keys with values of 256 bytes.
    pub fn new(connections: usize, clients: usize, duration: Duration) -> Self {
        let (value_bytes, key_space, order) = (256, 100_000, Order::RoundRobin);
        Self { connections, clients, value_bytes, key_space, order, duration, total: u64::MAX }
    }

    /// The key for the nth call.
    pub(crate) fn key(&self, n: u64) -> Bytes {
        let n = match self.order {
            Order::RoundRobin => n,
            Order::OneOf(step) => n * step,
            Order::Scattered(seed) => {
                BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, n))
            }
        };
        (n % self.key_space).to_be_bytes().to_vec().into()
    }
}

/// A transaction that makes the put if its key exists.
fn if_present(put: PutRequest) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        key: put.key.clone(),
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    };
    let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
    TxnRequest { compare: vec![compare], success, ..TxnRequest::default() }
}

/// Random bytes, which are the same in each run.
pub fn incompressible(length: usize) -> Bytes {
    let mut state = 0x243f_6a88_85a3_08d3_u64;
    (0..length)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state as u8
        })
        .collect::<Vec<u8>>()
        .into()
}
