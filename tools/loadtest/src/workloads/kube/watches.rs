//! The watch stream of a Kubernetes API server.

use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest};

use super::objects::{RESOURCES, range_of};
use crate::client::{CallError, Connection, Requests, Responses};
use crate::wire::messages;

/// The number of resources that are watched but never written.
const IDLE_RESOURCES: usize = 60;

/// Opens a stream with one watcher for each resource.
pub(super) async fn open(
    connection: &Connection,
    start_revision: i64,
) -> Result<(Requests, Responses), CallError> {
    let (mut requests, responses) = connection.method("/etcdserverpb.Watch/Watch").stream().await?;
    let idle = (0..IDLE_RESOURCES).map(|n| range_of(&format!("kind-{n}")));
    for (key, range_end) in RESOURCES.map(range_of).into_iter().chain(idle) {
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv: true,
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        requests
            .send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
    }
    Ok((requests, responses))
}

pub(super) fn request_progress(requests: &mut Requests) -> Result<(), String> {
    let request_union = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    requests.send(&WatchRequest { request_union }).map_err(|e| format!("progress request: {e}"))
}

/// Calls `each` with the value of every event until the stream ends, and returns why it ended.
pub(super) async fn read(mut responses: Responses, mut each: impl FnMut(&[u8])) -> String {
    loop {
        match responses.read(|response| values(response).for_each(&mut each)).await {
            Ok(true) => {}
            Ok(false) => return "the server ended a watch stream".to_owned(),
            Err(error) => return format!("watch stream: {error}"),
        }
    }
}

/// The new value of each event in a response. That of a deletion is empty.
fn values(response: &[u8]) -> impl Iterator<Item = &[u8]> {
    const EVENTS: u64 = 11;
    const KV: u64 = 2;
    const VALUE: u64 = 5;
    let records = messages(response, EVENTS).flat_map(|event| messages(event, KV));
    records.map(|record| messages(record, VALUE).next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use revd_api::etcdserverpb::WatchResponse;
    use revd_api::mvccpb::{Event, KeyValue};

    use super::*;

    #[test]
    fn deletions_count_as_events_and_previous_values_do_not() {
        let record = |value: &'static str| {
            Some(KeyValue { key: "k".into(), value: value.into(), ..KeyValue::default() })
        };
        let event = |new| Event { kv: record(new), prev_kv: record("old"), ..Event::default() };
        let events = ["new", ""].map(|new| event(new).encode_to_vec().into()).to_vec();
        let response = WatchResponse { events, ..WatchResponse::default() }.encode_to_vec();
        assert!(values(&response).eq(["new", ""].map(str::as_bytes)));
    }
}
