//! Tests of broadcasts against a model of a server. They poll all tasks themselves, and count work
//! and server watches rather than time.

mod growth;
mod model;

use revd_api::etcdserverpb::{ResponseHeader, WatchResponse};
use tonic::Status;

use super::table::JOIN_DISTANCE_REVISIONS_MAX;
use model::{Client, Model};

/// The number of watchers of each broadcast.
fn sizes(model: &Model) -> Vec<usize> {
    model.broadcasts.table().broadcasts.values().map(|found| found.watchers.len()).collect()
}

fn only_broadcast(model: &Model) -> u64 {
    assert_eq!(sizes(model).len(), 1);
    *model.broadcasts.table().broadcasts.keys().next().unwrap()
}

async fn respond(model: &Model, response: WatchResponse) {
    model.broadcasts.handle_responses(only_broadcast(model), &mut Vec::new(), vec![response]).await;
}

fn clients<const N: usize>(model: &mut Model, starts: [i64; N]) -> [Client; N] {
    starts.map(|from| {
        let mut client = model.client();
        model.watch(&mut client, 0, from);
        client
    })
}

#[tokio::test]
async fn a_compaction_cancels_only_watchers_that_need_compacted_revisions() {
    let mut model = Model::new().await;
    let mut clients = clients(&mut model, [5, 6, 20]);
    respond(&model, WatchResponse { canceled: true, compact_revision: 10, ..Default::default() })
        .await;
    clients.iter_mut().for_each(|client| model.read_all(client));
    assert_eq!(clients.each_ref().map(|client| client.cancellations), [1, 1, 0]);
    assert_eq!(model.broadcasts.resume_revision(only_broadcast(&model)), Some(20));
}

#[tokio::test]
async fn a_watch_far_ahead_does_not_wait_for_the_history_of_another() {
    const DISTANCE: i64 = JOIN_DISTANCE_REVISIONS_MAX;
    let mut model = Model::new().await;
    let header = ResponseHeader { revision: 3 * DISTANCE, ..Default::default() };
    model.broadcasts.latest_header(Some(header));
    let _clients = clients(&mut model, [1, DISTANCE, 2 * DISTANCE, 3 * DISTANCE + 1]);
    assert_eq!(sizes(&model), [2, 1, 1]);
}

#[tokio::test]
async fn broadcasts_at_the_same_revision_are_coalesced() {
    let mut model = Model::new().await;
    (0..50).for_each(|_| model.write(1, 1, 0));
    let mut clients = clients(&mut model, [51, 20]);
    assert_eq!(sizes(&model), [1, 1]);
    model.settle(&mut clients);
    assert_eq!(sizes(&model), [2]);
}

#[tokio::test]
async fn a_rejected_watch_fails_the_streams_that_share_it() {
    let mut model = Model::new().await;
    let [mut client] = clients(&mut model, [1]);
    let rejection = WatchResponse {
        created: true,
        canceled: true,
        watch_id: -1,
        cancel_reason: "etcdserver: invalid auth token".to_owned(),
        ..Default::default()
    };
    respond(&model, rejection).await;
    model.read_all(&mut client);
    let status = client.end.as_ref().map(Status::message).unwrap();
    assert!(status.contains("invalid auth token"), "{status}");
}

#[tokio::test]
async fn a_reopened_watch_has_the_events_of_every_watcher_that_can_join_it() {
    let mut model = Model::new().await;
    let [mut early, late] = clients(&mut model, [1, 100]);
    model.cancel(&mut early, 0);
    model.serve();
    (0..5).for_each(|_| model.write(0, 1, 0));
    let [joining] = clients(&mut model, [2]);
    assert_eq!(sizes(&model), [2]);
    model.settle(&mut [late, joining]);
}

#[tokio::test]
async fn a_progress_request_gets_its_response_across_merges_and_cancellations() {
    let mut model = Model::new().await;
    (0..10).for_each(|_| model.write(0, 1, 0));
    let mut clients = clients(&mut model, [0, 0, 3]);
    model.watch(&mut clients[2], 1, 0);
    model.request_progress(&mut clients[2]);
    model.cancel(&mut clients[2], 1);
    model.settle(&mut clients);
    assert_eq!((sizes(&model), clients[2].progress), (vec![3], Some(10)));
}

/// The clients check each response: see [`Client`].
#[tokio::test]
async fn every_watcher_gets_each_event_once_and_can_resume_from_any_header() {
    let mut lagged = 0;
    for seed in 0..8_u64 {
        println!("seed {seed}");
        let mut state = seed;
        let mut below = |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % limit
        };
        let mut model = Model::new().await;
        let mut clients = [(); 3].map(|()| model.client());
        for _ in 0..500 {
            let (client, topic) = (&mut clients[below(3)], below(2));
            match below(40) {
                0..4 => model.write(topic, 1 + below(3), [0, 0, 0, 20_000][below(4)]),
                4 => model.write(topic, model::FRAGMENT_EVENTS * (1 + below(3)) + 1, 0),
                5..8 => {
                    let from = below(model.revision() as usize + 3) as i64;
                    (0..[1, 1, 200][below(3)]).for_each(|_| model.watch(client, topic, from));
                }
                8..10 => model.cancel(client, below(5) as i64),
                10..13 => model.request_progress(client),
                13 => model.restart(),
                14..18 => model.read_all(client),
                18..24 => (0..below(200)).for_each(|_| _ = model.read(client)),
                _ => _ = model.serve(),
            }
        }
        model.settle(&mut clients);
        assert!(sizes(&model).len() <= 2 + 2, "one per topic, and one for a future revision");
        for client in &mut clients {
            model.request_progress(client);
        }
        model.settle(&mut clients);
        assert!(clients.iter().all(|client| client.progress == Some(model.revision())));
        lagged += model.resumptions;
    }
    assert!(lagged > 100, "only {lagged} times have watchers lagged and resumed");
}
