//! A closed-loop load generator for puts or gets: each client sends its next request when the
//! previous response arrives.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest};
use tokio::task::LocalSet;

use crate::client::Connection;
use crate::statistics::Latencies;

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
    InTurn,
    /// Only every nth key, round-robin.
    OneOf(u64),
    /// Random keys, some of them more than once. The number is the seed.
    Scattered(u64),
}

/// The parameters of a load.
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

/// The results of a load.
#[derive(Debug)]
pub struct Outcome {
    /// The number of completed calls.
    pub calls: u64,
    /// The time from the first request to the last response.
    pub took: Duration,
    /// The latencies of the calls.
    pub latencies: Latencies,
}

impl Outcome {
    /// Completed calls per second.
    pub fn rate(&self) -> f64 {
        self.calls as f64 / self.took.as_secs_f64()
    }
}

/// Runs a load of puts on this thread.
///
/// # Errors
/// If a connection or a call fails.
pub fn puts(address: &str, load: Load) -> Result<Outcome, String> {
    run(&[address], Operation::Put, load)
}

/// Runs a load on this thread. Its connections are distributed over these addresses.
///
/// # Errors
/// If a connection or a call fails.
pub fn run(addresses: &[&str], operation: Operation, load: Load) -> Result<Outcome, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("cannot start a runtime: {e}"))?;
    LocalSet::new().block_on(&runtime, clients(addresses, operation, load))
}

struct Shared {
    next: Cell<u64>,
    done: Cell<u64>,
    latencies: RefCell<Latencies>,
    operation: Operation,
    load: Load,
    start: Instant,
}

async fn clients(addresses: &[&str], operation: Operation, load: Load) -> Result<Outcome, String> {
    let mut connections = Vec::new();
    for address in addresses.iter().cycle().take(load.connections) {
        let connection = Connection::open(address).await;
        connections.push(connection.map_err(|e| format!("cannot connect to {address}: {e}"))?);
    }
    let shared = Rc::new(Shared {
        next: Cell::new(0),
        done: Cell::new(0),
        latencies: RefCell::default(),
        operation,
        load,
        start: Instant::now(),
    });
    let clients: Vec<_> = (0..load.clients)
        .map(|n| {
            let connection = connections[n % connections.len()].clone();
            tokio::task::spawn_local(client(connection, Rc::clone(&shared)))
        })
        .collect();
    for client in clients {
        client.await.map_err(|e| e.to_string())??;
    }
    let took = shared.start.elapsed();
    let latencies = shared.latencies.take();
    Ok(Outcome { calls: shared.done.get(), took, latencies })
}

async fn client(connection: Connection, shared: Rc<Shared>) -> Result<(), String> {
    let path = match shared.operation {
        Operation::Put => "/etcdserverpb.KV/Put",
        Operation::Txn => "/etcdserverpb.KV/Txn",
        Operation::Get | Operation::SerializableGet | Operation::Page => "/etcdserverpb.KV/Range",
    };
    let mut method = connection.method(path);
    let value = incompressible(shared.load.value_bytes);
    loop {
        let n = shared.next.get();
        let sent = Instant::now();
        if n >= shared.load.total || sent - shared.start >= shared.load.duration {
            return Ok(());
        }
        shared.next.set(n + 1);
        let key = shared.load.key(n);
        let put = |key| PutRequest { key, value: value.clone(), ..PutRequest::default() };
        let response = match shared.operation {
            Operation::Put => method.call(&put(key)).await,
            Operation::Txn => method.call(&if_present(put(key))).await,
            Operation::Page => {
                let first = key.first_chunk().map_or(0, |key| u64::from_be_bytes(*key));
                let range_end = (first + 1000).to_be_bytes().to_vec().into();
                method.call(&RangeRequest { key, range_end, ..RangeRequest::default() }).await
            }
            get => {
                let serializable = get == Operation::SerializableGet;
                method.call(&RangeRequest { key, serializable, ..RangeRequest::default() }).await
            }
        };
        response.map_err(|e| e.to_string())?;
        shared.latencies.borrow_mut().add(sent.elapsed());
        shared.done.set(shared.done.get() + 1);
    }
}

impl Load {
    /// The key for the nth call.
    pub(crate) fn key(&self, n: u64) -> Bytes {
        let n = match self.order {
            Order::InTurn => n,
            Order::OneOf(step) => n * step,
            Order::Scattered(order) => {
                (n + (order << 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20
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
