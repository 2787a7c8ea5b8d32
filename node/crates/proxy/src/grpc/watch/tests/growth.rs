//! Tests that no cost is the product of two sizes, and that no poll is long.

use std::sync::Arc;

use revd_api::etcdserverpb::WatchResponse;

use super::super::{BYTES, ClosedStream, MESSAGES};
use super::model::{Client, FRAGMENT_EVENTS, Model};
use super::{only_broadcast, sizes};
use crate::grpc::work;

/// The most work that a task may do before it yields.
const TURN_UNITS_MAX: u64 = 1024;

/// Runs a scenario at the scales 1 and 4, and allows each cost to grow by a factor of 5.
async fn assert_linear(scenario: impl Fn(&mut Model, usize)) {
    let mut costs = Vec::new();
    for scale in [1, 4] {
        let (mut model, before) = (Model::new().await, work::done());
        scenario(&mut model, scale);
        assert!(model.longest_turn <= TURN_UNITS_MAX, "a turn of {} units", model.longest_turn);
        costs.push([work::done() - before, model.opened, model.sent_events.get()]);
    }
    let is_allowed = costs[0].iter().zip(costs[1]).all(|(small, large)| large <= 5 * small);
    assert!(is_allowed, "work, server watches and their events: {costs:?}");
}

/// A client that has read the confirmations of its watchers.
fn watching(model: &mut Model, topics: impl IntoIterator<Item = usize>) -> [Client; 1] {
    let mut client = model.client();
    topics.into_iter().for_each(|topic| model.watch(&mut client, topic, 0));
    model.read_all(&mut client);
    [client]
}

#[tokio::test]
async fn one_event_for_each_watcher_of_a_stream_needs_no_catch_up() {
    assert_linear(|model, scale| {
        let count = 8 * MESSAGES * scale;
        let mut clients = watching(model, (0..count).chain(vec![0; count]));
        (0..count).for_each(|topic| model.write(topic, 1, 0));
        model.settle(&mut clients);
        assert_eq!((model.resumptions, model.opened), (0, count as u64));
    })
    .await;
}

#[tokio::test]
async fn lagging_watchers_fetch_their_events_only_when_these_fit() {
    let mut model = Model::new().await;
    let mut clients = watching(&mut model, 0..256);
    (0..256).for_each(|topic| model.write(topic, 1, BYTES / 32));
    model.settle(&mut clients);
    let sent = model.sent_events.get();
    assert!((257..2 * 256).contains(&sent), "the server has sent {sent} events");
}

#[tokio::test]
async fn a_stalled_stream_costs_nothing_and_resumes_in_steps() {
    assert_linear(|model, scale| {
        let mut stalled = watching(model, vec![0; 1_000 * scale]);
        let mut reading = watching(model, [0]);
        for _ in 0..3 {
            model.write(0, 1, 0);
            model.settle(&mut reading);
        }
        assert_eq!(sizes(model), [1]);
        let before = work::done();
        model.write(0, 1, 0);
        model.settle(&mut reading);
        assert!(work::done() - before < 20, "{} units for one event", work::done() - before);
        model.settle(&mut stalled);
        assert_eq!(sizes(model), [1_000 * scale + 1]);
    })
    .await;
}

#[tokio::test]
async fn a_watcher_that_catches_up_does_not_move_the_others() {
    assert_linear(|model, scale| {
        model.write(0, 1, 0);
        let _synced = watching(model, vec![0; 500 * scale]);
        let shared = only_broadcast(model);
        let mut late = [model.client()];
        for _ in 0..50 * scale {
            model.watch(&mut late[0], 0, 1);
            model.settle(&mut late);
            assert_eq!(only_broadcast(model), shared);
        }
    })
    .await;
}

#[tokio::test]
async fn many_broadcasts_of_one_topic_are_joined_left_and_merged() {
    assert_linear(|model, scale| {
        let (count, mut clients) = (300 * scale, [model.client()]);
        (0..count).for_each(|_| model.write(1, 1, 0));
        (1..=count).rev().for_each(|from| model.watch(&mut clients[0], 0, from as i64));
        assert_eq!(sizes(model).len(), count);
        (0..count).step_by(2).for_each(|id| model.cancel(&mut clients[0], id as i64));
        model.settle(&mut clients);
        assert_eq!(sizes(model), [count / 2]);
    })
    .await;
}

#[tokio::test]
async fn a_progress_request_visits_each_watcher_once() {
    assert_linear(|model, scale| {
        let count = 1_000 * scale;
        let mut clients = watching(model, (0..count).chain(vec![0; count]));
        model.write(count, 1, 0);
        model.request_progress(&mut clients[0]);
        model.settle(&mut clients);
        assert_eq!(clients[0].progress, Some(1));
    })
    .await;
}

#[tokio::test]
async fn a_large_revision_is_encoded_once_for_watchers_at_any_start() {
    assert_linear(|model, scale| {
        let mut clients: Vec<Client> = (0..4 * scale).map(|_| model.client()).collect();
        (1..).zip(&mut clients).for_each(|(from, client)| model.watch(client, 0, from));
        clients.iter().for_each(|_| model.write(0, 1, 0));
        model.write(0, 2_000 * scale, 0);
        model.settle(&mut clients);
    })
    .await;
}

#[tokio::test]
async fn a_watcher_gets_the_responses_that_arrive_together_in_one_step() {
    let mut model = Model::new().await;
    let mut clients: Vec<Client> = (0..1_000).flat_map(|_| watching(&mut model, [0])).collect();
    (0..3).for_each(|_| model.write(0, FRAGMENT_EVENTS, 0));
    let mut counts = Vec::new();
    while model.serve() {
        for client in &mut clients {
            counts.push(std::iter::from_fn(|| model.read(client).then_some(())).count());
        }
    }
    counts.retain(|count| *count > 0);
    assert_eq!(counts, [2; 1_000]);
}

#[tokio::test]
async fn a_server_cancels_the_watchers_of_a_broadcast_in_steps() {
    assert_linear(|model, scale| {
        let [mut client] = watching(model, vec![0; 1_000 * scale]);
        let (broadcasts, serial) = (model.broadcasts.clone(), only_broadcast(model));
        let response = WatchResponse { canceled: true, compact_revision: 5, ..Default::default() };
        model.run(broadcasts.handle_responses(serial, &mut Vec::new(), vec![response]));
        model.read_all(&mut client);
        assert_eq!(client.cancellations, 1_000 * scale);
    })
    .await;
}

#[tokio::test]
async fn a_closed_stream_is_removed_in_steps_with_its_lagging_watchers() {
    assert_linear(|model, scale| {
        let [client] = watching(model, (0..1_000 * scale).map(|index| index % 2));
        (0..12).for_each(|_| model.write(0, 1, 0));
        model.settle(&mut []);
        assert_eq!(sizes(model), [500 * scale]);
        let (stream, before) = (Arc::clone(&client.body.stream), work::done());
        drop(client);
        assert_eq!(work::done(), before, "a task removes the watchers");
        let closed = ClosedStream { broadcasts: model.broadcasts.clone(), stream: stream.clone() };
        model.run(closed.remove_watchers());
        assert!(sizes(model).is_empty());
        assert_eq!(Arc::strong_count(&stream), 2, "only the test and that task refer to it");
    })
    .await;
}
