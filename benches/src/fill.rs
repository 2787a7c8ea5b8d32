//! Preloads a server with records as fast as it accepts them, to prepare a benchmark.

use std::cell::Cell;
use std::rc::Rc;

use prost::Message;
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, TxnResponse};

use crate::client::{Connection, MethodCall};
use crate::load::incompressible;

/// The puts in one transaction.
const BATCH: u64 = 100;
/// The number of transactions in flight.
const LOADERS: usize = 16;

/// Puts `records` records in transactions of 100. The keys have 8 bytes and are written
/// round-robin. Returns the last revision. Must run on a [`LocalSet`](tokio::task::LocalSet).
///
/// # Errors
/// The error of the first failed call.
pub async fn records(
    connections: &[Connection],
    records: u64,
    keys: u64,
    value_bytes: usize,
) -> Result<i64, String> {
    let value = incompressible(value_bytes);
    let put = move |k: u64| PutRequest {
        key: (k % keys).to_be_bytes().to_vec().into(),
        value: value.clone(),
        ..PutRequest::default()
    };
    puts(connections, records - records % BATCH, put).await
}

/// As [`records`], with the request that `put` returns for each number below `count`.
///
/// # Errors
/// The error of the first failed call.
pub async fn puts(
    connections: &[Connection],
    count: u64,
    put: impl Fn(u64) -> PutRequest + 'static,
) -> Result<i64, String> {
    let filling = Rc::new(Filling { next: Cell::new(0), count, put: Box::new(put) });
    let mut loaders = Vec::new();
    for n in 0..LOADERS {
        let method = connections[n % connections.len()].method("/etcdserverpb.KV/Txn");
        loaders.push(tokio::task::spawn_local(load(method, Rc::clone(&filling))));
    }
    let mut last = 0;
    for loader in loaders {
        last = last.max(loader.await.map_err(|e| e.to_string())??);
    }
    Ok(last)
}

struct Filling {
    /// The number of the next transaction.
    next: Cell<u64>,
    count: u64,
    put: Box<dyn Fn(u64) -> PutRequest>,
}

impl Filling {
    fn transaction(&self, n: u64) -> TxnRequest {
        let op = |k| RequestOp { request: Some(Request::RequestPut((self.put)(k))) };
        let success = (n * BATCH..self.count.min((n + 1) * BATCH)).map(op).collect();
        TxnRequest { success, ..TxnRequest::default() }
    }
}

async fn load(mut method: MethodCall, filling: Rc<Filling>) -> Result<i64, String> {
    let mut revision = 0;
    loop {
        let n = filling.next.get();
        if n * BATCH >= filling.count {
            return Ok(revision);
        }
        filling.next.set(n + 1);
        let response = method.call(&filling.transaction(n)).await.map_err(|e| e.to_string())?;
        let response = TxnResponse::decode(response).map_err(|e| e.to_string())?;
        revision = response.header.map_or(0, |header| header.revision);
    }
}
