//! The cases of the KV service.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use revd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::response_op::Response;

use super::Case;
use super::world::{KEYS, LARGE_LEASE, REPEATS, VALUE, World, bounds, deletion, key, put};
use super::world::{range, txn};

pub const READS: &[Case] = &[
    case!("KV/Range", "of one key", Constant, |w| {
        repeat_range(w, pb::RangeRequest { key: key(KEYS, 7), ..Default::default() }, 1, 1).await
    }),
    case!("KV/Range", "of a page", Constant, |w| repeat_range(w, page(0), 100, w.many()).await),
    case!("KV/Range", "of a count", Constant, |w| repeat_range(w, count(0), 0, w.many()).await),
    case!("KV/Range", "of the last keys", Constant, |w| {
        let request = pb::RangeRequest { sort_order: SortOrder::Descend.into(), ..page(0) };
        repeat_range(w, request, 100, w.many()).await
    }),
    case!("KV/Range", "of all keys", Linear, |w| one_range(w, range(KEYS), w.many()).await),
    case!("KV/Range", "of all keys without values", Linear, |w| {
        one_range(w, pb::RangeRequest { keys_only: true, ..range(KEYS) }, w.many()).await
    }),
    case!("KV/Range", "of all keys at an old revision", Linear, |w| {
        one_range(w, pb::RangeRequest { revision: w.old_revision, ..range(KEYS) }, w.many()).await
    }),
    case!("KV/Range", "of all keys, sorted by value", Linear, |w| {
        one_range(w, sorted(SortTarget::Value, 0), w.many()).await
    }),
    case!("KV/Range", "of the newest key", Linear, |w| {
        one_range(w, sorted(SortTarget::Mod, 1), 1).await
    }),
    case!("KV/Range", "with a filter that no key passes", AtMostLinear, |w| {
        one_range(w, pb::RangeRequest { max_mod_revision: 1, ..page(0) }, 0).await
    }),
    case!("KV/Range", "of pipelined pages", Linear, |w| {
        let pages = std::iter::repeat_n(page(0), 2 * w.some());
        let pages: Vec<pb::RangeResponse> = w.measure(w.client.pipeline("KV/Range", pages)).await;
        assert!(pages.iter().all(|page| page.kvs.iter().count() == 100));
    }),
    case!("KV/RangeStream", "of all keys", Linear, range_stream),
    case!("KV/Txn", "that compares all keys and reads", Linear, |w| {
        compare_all(w, Request::RequestRange(count(0))).await
    }),
    case!("KV/Txn", "that reads all keys", Linear, |w| {
        read_all(w, txn([Request::RequestRange(range(KEYS))])).await
    }),
];

pub const WRITES: &[Case] = &[
    case!("KV/Put", "of a key of a large lease", Constant, |w| {
        let request = pb::PutRequest { prev_kv: true, ..put(key(KEYS, 7), LARGE_LEASE) };
        // The first put authorizes the client for all keys of the lease.
        w.client.call::<()>("KV/Put", request.clone()).await;
        w.repeat(async |_| {
            let response: pb::PutResponse = w.client.call("KV/Put", request.clone()).await;
            assert_eq!(response.prev_kv.unwrap().value, VALUE);
        })
        .await
    }),
    case!("KV/Put", "of a key of a large lease, after a change of roles", AtMostLinear, |w| {
        super::auth::change_roles(w, "before-put").await;
        w.measure(w.client.call::<()>("KV/Put", put(key(KEYS, 7), LARGE_LEASE))).await
    }),
    case!("KV/Txn", "that compares and swaps one key", Constant, compare_and_swap),
    case!("KV/Txn", "that compares all keys and writes", Linear, |w| {
        compare_all(w, Request::RequestPut(put("/compared".into(), 0))).await
    }),
    case!("KV/Txn", "that writes and reads all keys", Linear, |w| {
        let write = Request::RequestPut(put("/written".into(), 0));
        read_all(w, txn([write, Request::RequestRange(range(KEYS))])).await
    }),
    case!("KV/DeleteRange", "of one key", Constant, |w| {
        w.write("/single/", 0..REPEATS, 0).await;
        w.repeat(async |n| {
            let request = pb::DeleteRangeRequest { key: key("/single/", n), ..Default::default() };
            let response: pb::DeleteRangeResponse = w.client.call("KV/DeleteRange", request).await;
            assert_eq!(response.deleted, 1);
        })
        .await
    }),
    case!("KV/DeleteRange", "of many keys, with prev_kv", Linear, |w| {
        w.write("/deleted/", 0..w.many(), 0).await;
        let request = pb::DeleteRangeRequest { prev_kv: true, ..deletion("/deleted/") };
        let response: pb::DeleteRangeResponse =
            w.measure(w.client.call("KV/DeleteRange", request)).await;
        assert_eq!(response.prev_kvs.len(), w.many());
    }),
    case!("KV/Range", "of a page of deleted keys", AtMostLinear, |w| {
        w.write("/gone/", 0..w.many(), 0).await;
        w.delete("/gone/").await;
        one_range(w, pb::RangeRequest { limit: 100, ..range("/gone/") }, 0).await
    }),
    case!("KV/Range", "of a page and a count at a very old revision", AtMostLinear, very_old),
    case!("KV/Compact", "of the whole history", Linear, |w| {
        let request = pb::CompactionRequest { revision: w.revision().await, physical: true };
        w.measure(w.root.call::<()>("KV/Compact", request)).await;
        let read = w.client.try_call::<()>("KV/Range", page(w.old_revision)).await;
        assert!(read.unwrap_err().message().contains("compacted"));
    }),
];

fn page(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { limit: 100, revision, ..range(KEYS) }
}

fn count(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { count_only: true, revision, ..range(KEYS) }
}

fn sorted(target: SortTarget, limit: i64) -> pb::RangeRequest {
    let (sort_target, sort_order) = (target.into(), SortOrder::Descend.into());
    pb::RangeRequest { sort_target, sort_order, limit, ..range(KEYS) }
}

async fn repeat_range(w: &World, request: pb::RangeRequest, records: usize, count: usize) {
    w.repeat(async |_| {
        let response: pb::RangeResponse = w.client.call("KV/Range", request.clone()).await;
        assert_eq!((response.kvs.iter().count(), response.count as usize), (records, count));
    })
    .await;
}

async fn one_range(w: &World, request: pb::RangeRequest, records: usize) {
    let response: pb::RangeResponse = w.measure(w.client.call("KV/Range", request)).await;
    assert_eq!(response.kvs.iter().count(), records);
}

async fn range_stream(w: &World) {
    let read = async {
        let mut stream = w.client.server_stream("KV/RangeStream", range(KEYS)).await;
        let mut records = 0;
        while let Some(chunk) = stream.next::<pb::RangeStreamResponse>().await {
            records += chunk.range_response.unwrap().kvs.iter().count();
        }
        records
    };
    assert_eq!(w.measure(read).await, w.many());
}

/// The index derives a count from the latest 65,536 creations and deletions, if they suffice.
async fn very_old(w: &World) {
    w.write("/churn/", 0..35_000, 0).await;
    w.delete("/churn/").await;
    let reads = w.client.pipeline("KV/Range", [page(w.old_revision), count(w.old_revision)]);
    let responses: Vec<pb::RangeResponse> = w.measure(reads).await;
    assert!(responses.iter().all(|response| response.count as usize == w.many()));
}

async fn compare_all(w: &World, then: Request) {
    let (key, range_end) = bounds(KEYS);
    let compare = pb::Compare {
        key,
        range_end,
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value(VALUE)),
    };
    let request = pb::TxnRequest { compare: vec![compare], ..txn([then]) };
    assert!(w.measure(w.client.call::<pb::TxnResponse>("KV/Txn", request)).await.succeeded);
}

async fn read_all(w: &World, request: pb::TxnRequest) {
    let mut response: pb::TxnResponse = w.measure(w.client.call("KV/Txn", request)).await;
    let Some(Response::ResponseRange(read)) = response.responses.pop().unwrap().response else {
        panic!("the last operation is a range")
    };
    assert_eq!(read.kvs.iter().count(), w.many());
}

async fn compare_and_swap(w: &World) {
    w.repeat(async |version| {
        let compare = pb::Compare {
            key: "/swapped".into(),
            target: CompareTarget::Version.into(),
            target_union: Some(TargetUnion::Version(version as i64)),
            ..Default::default()
        };
        let write = txn([Request::RequestPut(put("/swapped".into(), 0))]);
        let request = pb::TxnRequest { compare: vec![compare], ..write };
        assert!(w.client.call::<pb::TxnResponse>("KV/Txn", request).await.succeeded);
    })
    .await;
}
