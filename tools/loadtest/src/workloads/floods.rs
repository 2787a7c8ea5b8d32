//! Floods of puts, large transactions or lists, and a modest client that runs beside them.

use std::future::pending;
use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};

use crate::client::{Connection, MethodCall};
use crate::generator::{Outcome, closed_loop, open_loop};
use crate::interrupt::block_on;
use crate::workloads::keys::{self, Load, Operation, incompressible};

/// The number of keys that must exist for a flood of lists.
pub const LISTED_KEYS: u64 = 1_000;

/// A transaction has about 1 MiB.
const TXN_PUTS: u64 = 128;
const TXN_VALUE_BYTES: usize = 8 << 10;

const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// What a flooding client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Flood {
    /// 2,000 concurrent puts of 256 bytes.
    Puts,
    /// 32 concurrent transactions, each with 128 puts of 8 KiB.
    Txns,
    /// 200 concurrent lists of 1,000 keys.
    Lists,
}

impl Flood {
    /// Runs the flood on this thread.
    ///
    /// # Errors
    /// If a connection or a call fails.
    pub fn run(self, address: &str, connections: usize, time: Duration) -> Result<Outcome, String> {
        let load = |clients| Load::new(connections, clients, time);
        match self {
            Self::Puts => keys::run(&[address], Operation::Put, load(2_000)),
            Self::Txns => block_on(transactions(address, load(32))),
            // With one key in its key space, each page starts at the first key.
            Self::Lists => {
                keys::run(&[address], Operation::Page, Load { key_space: 1, ..load(200) })
            }
        }
    }
}

async fn transactions(address: &str, load: Load) -> Result<Outcome, String> {
    let connections = Connection::open_each(&vec![address; load.connections]).await?;
    let value = incompressible(TXN_VALUE_BYTES);
    let clients = connections.iter().cycle().take(load.clients).map(|connection| {
        let (mut method, value) = (connection.method("/etcdserverpb.KV/Txn"), value.clone());
        async move |n: u64| {
            let put =
                |k| PutRequest { key: load.key(k), value: value.clone(), ..Default::default() };
            let op = |k| RequestOp { request: Some(Request::RequestPut(put(k))) };
            let success = (n * TXN_PUTS..(n + 1) * TXN_PUTS).map(op).collect();
            method.call(&TxnRequest { success, ..TxnRequest::default() }).await?;
            Ok(())
        }
    });
    closed_loop(load.total, load.duration, clients).await
}

/// The latencies of the modest client.
#[derive(Debug)]
pub struct ModestOutcome {
    /// Its first put, which the server could not anticipate.
    pub first_put: Duration,
    /// Its later puts.
    pub puts: Outcome,
    /// Its linearizable gets.
    pub gets: Outcome,
}

/// Connects and makes one put. Then starts `rate` puts and `rate` gets per second, in open loops.
///
/// # Errors
/// If the connection or a call fails.
pub async fn modest(address: &str, rate: f64, time: Duration) -> Result<ModestOutcome, String> {
    let (connection, key) = (Connection::open(address).await?, Bytes::from_static(b"modest"));
    let put = PutRequest { key: key.clone(), value: incompressible(256), ..Default::default() };
    let get = RangeRequest { key, ..RangeRequest::default() };
    let put = || call(connection.method("/etcdserverpb.KV/Put"), put.clone());
    let get = || call(connection.method("/etcdserverpb.KV/Range"), get.clone());
    let start = Instant::now();
    put().await?;
    let first_put = start.elapsed();
    let (puts, gets) = tokio::try_join!(
        open_loop(rate, time, pending::<()>(), |_, _| put()),
        open_loop(rate, time, pending::<()>(), |_, _| get()),
    )?;
    Ok(ModestOutcome { first_put, puts, gets })
}

async fn call(mut method: MethodCall, request: impl prost::Message) -> Result<(), String> {
    method.call_within(CALL_TIMEOUT, &request).await.map(drop)
}
