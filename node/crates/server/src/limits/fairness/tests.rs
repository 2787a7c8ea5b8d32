//! Tests of [`FairSemaphore`], with a paused clock.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::advance;

use super::window::PERIOD;
use super::*;

const CAPACITY: Capacity =
    Capacity { window_min: 8, window_max: 4096, reserve: 2, queued_max: 500 };

const MODEST: ClientId = ClientId(u64::MAX);

/// The requests of some clients.
struct Load {
    semaphore: FairSemaphore,
    permits: Vec<Permit>,
    waiters: Vec<Waiter>,
    rejected: usize,
}

impl Load {
    fn new(semaphore: &FairSemaphore) -> Self {
        Self { semaphore: semaphore.clone(), permits: Vec::new(), waiters: Vec::new(), rejected: 0 }
    }

    /// A load on a semaphore that a modest client has just used.
    fn beside_modest_client() -> Self {
        let semaphore = FairSemaphore::new(CAPACITY);
        drop(semaphore.acquire(MODEST, 1));
        Self::new(&semaphore)
    }

    fn send(&mut self, client: u64, cost: u64, count: usize) {
        for _ in 0..count {
            match self.semaphore.acquire(ClientId(client), cost) {
                Acquisition::Admitted(permit) => self.permits.push(permit),
                Acquisition::Queued(waiter) => self.waiters.push(waiter),
                Acquisition::Rejected => self.rejected += 1,
            }
        }
    }

    fn in_flight(&mut self) -> usize {
        let permits = &mut self.permits;
        self.waiters.retain_mut(|waiter| {
            let permit = tokio::task::unconstrained(waiter).now_or_never();
            permit.map(|permit| permits.push(permit)).is_none()
        });
        permits.len()
    }

    /// Completes the requests in flight after `latency`. Their clients send new ones.
    async fn round(&mut self, latency: Duration) {
        self.in_flight();
        advance(latency).await;
        for permit in std::mem::take(&mut self.permits) {
            let (client, cost) = (permit.client, permit.cost);
            permit.record_success();
            drop(permit);
            self.send(client.0, cost, 1);
        }
        drop(self.semaphore.acquire(MODEST, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn equal_clients_are_not_queued() {
    for clients in [1, 10, 100, 1000] {
        let mut load = Load::new(&FairSemaphore::new(CAPACITY));
        (0..1000).for_each(|request| load.send(request % clients, 3, 1));
        assert_eq!(load.in_flight(), 1000, "{clients} clients");
    }
}

#[tokio::test(start_paused = true)]
async fn a_modest_client_shrinks_the_window_and_does_not_wait_for_it() {
    let mut flood = Load::beside_modest_client();
    flood.send(1, 1, 100);
    assert_eq!(flood.in_flight(), 8);
    let mut modest = Load::new(&flood.semaphore);
    modest.send(MODEST.0, 1, 2);
    assert_eq!(modest.in_flight(), 1, "only the first request uses the reserve");
    flood.permits.drain(..2);
    assert_eq!((modest.in_flight(), flood.in_flight()), (2, 7));
}

#[tokio::test(start_paused = true)]
async fn the_window_opens_again_when_the_modest_client_has_left() {
    let mut flood = Load::beside_modest_client();
    flood.send(1, 1, 100);
    advance(2 * PERIOD).await;
    flood.send(1, 1, 1);
    assert_eq!(flood.in_flight(), 101);
}

#[tokio::test(start_paused = true)]
async fn unequal_floods_get_equal_shares() {
    let mut load = Load::beside_modest_client();
    load.send(1, 1, 400);
    load.send(2, 4, 20);
    let mut served = [0_u64; 3];
    for _ in 0..100 {
        load.round(Duration::from_millis(1)).await;
        load.in_flight();
        load.permits.iter().for_each(|permit| served[permit.client.0 as usize] += permit.cost);
    }
    assert!(served[1] >= 400 && served[1].abs_diff(served[2]) <= 8, "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn the_maximum_holds_for_any_number_of_clients_and_any_time() {
    let mut load = Load::new(&FairSemaphore::new(CAPACITY));
    (0..100).for_each(|client| load.send(client, 1024, 1));
    advance(2 * PERIOD).await;
    load.send(100, 1024, 1);
    assert_eq!(load.in_flight(), 4);
    (101..200).for_each(|client| load.send(client, 1, 1));
    assert_eq!(load.in_flight(), 4 + 2, "the reserve is limited too");
}

#[tokio::test(start_paused = true)]
async fn a_request_larger_than_the_window_is_admitted() {
    let mut load = Load::beside_modest_client();
    load.send(1, 10_000, 2);
    assert_eq!(load.in_flight(), 1);
    load.permits.clear();
    assert_eq!((load.in_flight(), load.waiters.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_window_grows_with_a_latency_that_it_does_not_cause() {
    let mut load = Load::beside_modest_client();
    load.send(1, 1, 400);
    load.round(Duration::from_millis(200)).await;
    assert_eq!(load.in_flight(), 8 * 25);
    // From here on, the latency is proportional to the requests in flight.
    for _ in 0..200 {
        let in_flight = load.in_flight() as u32;
        load.round(Duration::from_millis(1) * in_flight).await;
    }
    assert!(load.in_flight() <= 8 * 4, "{}", load.in_flight());
}

#[tokio::test(start_paused = true)]
async fn lost_requests_stop_blocking_the_window() {
    let mut load = Load::beside_modest_client();
    load.send(1, 1, 100);
    for in_flight in [8, 16] {
        advance(PERIOD).await;
        drop(load.semaphore.acquire(MODEST, 1));
        assert_eq!(load.in_flight(), in_flight);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_rejects_only_clients_that_are_in_it() {
    let mut load = Load::beside_modest_client();
    load.send(1, 1, 600);
    assert_eq!((load.in_flight(), load.waiters.len(), load.rejected), (8, 500, 92));
    load.send(2, 3, 1);
    assert_eq!((load.waiters.len(), load.rejected), (501, 92));
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_release_everything() {
    let mut load = Load::beside_modest_client();
    load.send(1, 1, 100);
    load.send(2, 1, 1);
    // The first waiters are admitted, and are then dropped before they see their permits.
    load.permits.clear();
    load.waiters.clear();
    assert_eq!(load.semaphore.0.lock().queue.len(), 0);
    load.send(1, 1, 100);
    (2..9).for_each(|client| load.send(client, 1, 1));
    assert_eq!(load.in_flight(), 8 + 2);
}
