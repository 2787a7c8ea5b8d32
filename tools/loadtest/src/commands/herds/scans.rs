//! Reads whose requests and responses are small, but which visit every key.

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use revd_api::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use revd_loadtest::workloads::{fill, herd};
use revd_measure::comparison::Figure;

use super::trial::Trial;

/// The number of values in a response.
const LIMIT: usize = 10;

/// Distinct values, whose order differs from that of their keys.
fn value(n: u64) -> Bytes {
    let scattered = u128::from(n).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    scattered.to_be_bytes().to_vec().into()
}

/// Each client asks once for the largest values.
pub(super) async fn sorted(trial: &Trial, clients: u64, keys: u64) -> Result<Vec<Figure>, String> {
    let put =
        |n| PutRequest { key: format!("/pods/{n:07}").into(), value: value(n), ..<_>::default() };
    fill::puts(std::slice::from_ref(&trial.connection), keys, put).await?;
    let mut largest = Vec::from_iter((0..keys).map(value));
    largest.sort_unstable_by(|a, b| b.cmp(a));
    largest.truncate(LIMIT);
    let request = RangeRequest {
        key: "/pods/".into(),
        range_end: "/pods0".into(),
        limit: LIMIT as i64,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Value.into(),
        ..RangeRequest::default()
    };
    let calls = trial.connect(clients).await?.into_iter().map(|connection| {
        let request = request.clone();
        async move { Ok(connection.method("/etcdserverpb.KV/Range").call(&request).await?) }
    });
    trial.settle().await?;
    let (figures, responses) = trial.measure(herd::all(calls)).await?;
    for response in responses.into_iter().flatten() {
        let kvs = RangeResponse::decode(response).and_then(|response| response.kvs.decode());
        if !kvs.map_err(|e| e.to_string())?.iter().map(|kv| &kv.value).eq(&largest) {
            return Err("a sorted scan has not returned the largest values".to_owned());
        }
    }
    Ok(figures)
}
