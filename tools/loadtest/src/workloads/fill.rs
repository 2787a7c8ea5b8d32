//! Preloads a server with records as fast as it accepts them, to prepare a benchmark.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use prost::Message;
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, TxnResponse};

use crate::client::Connection;
use crate::generator::closed_loop;
use crate::workloads::keys::incompressible;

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
    let (put, last) = (Rc::new(put), Rc::new(Cell::new(0)));
    let clients = connections.iter().cycle().take(LOADERS).map(|connection| {
        let mut method = connection.method("/etcdserverpb.KV/Txn");
        let (put, last) = (Rc::clone(&put), Rc::clone(&last));
        async move |n: u64| {
            let op = |k| RequestOp { request: Some(Request::RequestPut(put(k))) };
            let success = (n * BATCH..count.min((n + 1) * BATCH)).map(op).collect();
            let response = method.call(&TxnRequest { success, ..TxnRequest::default() }).await?;
            let header = TxnResponse::decode(response).map_err(|e| e.to_string())?.header;
            last.update(|last| header.map_or(0, |header| header.revision).max(last));
            Ok(())
        }
    });
    closed_loop(count.div_ceil(BATCH), Duration::MAX, clients).await?;
    Ok(last.get())
}
