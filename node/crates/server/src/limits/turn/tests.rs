//! Runs tasks on a thread with a queue, and checks the order of their steps.

use std::io::IoSlice;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::*;

fn on_a_thread_with_a_queue(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.spawn(serve_queue(|| {}));
    runtime.block_on(async {
        tokio::task::yield_now().await;
        test.await;
    });
}

/// Takes a step of `units` that lasts at least as long as a whole slice.
async fn long_step(ticket: &mut Ticket, units: usize, steps: &AtomicU64) {
    let step = |_: &mut Context<'_>| {
        work::add(units);
        std::thread::sleep(queue::SLICE_MAX);
        Poll::Ready(steps.fetch_add(1, Relaxed))
    };
    poll_fn(|cx| ticket.poll(cx, step)).await;
}

/// Starts connections that always have another step to take. Returns the count of their steps.
fn backlog(connections: usize) -> Arc<AtomicU64> {
    let steps = Arc::new(AtomicU64::new(0));
    for _ in 0..connections {
        let (steps, mut ticket) = (Arc::clone(&steps), Ticket::default());
        tokio::spawn(take_turns(async move {
            loop {
                long_step(&mut ticket, QUANTUM_UNITS as usize, &steps).await;
            }
        }));
    }
    steps
}

#[test]
fn a_request_waits_for_a_few_steps_however_many_connections_have_a_backlog() {
    on_a_thread_with_a_queue(async {
        let (mut client, mut server) = UnixStream::pair().unwrap();
        tokio::spawn(take_turns(async move {
            while let Ok(byte) = server.read_u8().await {
                server.write_u8(byte).await.unwrap();
            }
        }));
        let steps = backlog(500);
        for request in 0..5 {
            let before = steps.load(Relaxed);
            client.write_u8(request).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), request);
            let waited = steps.load(Relaxed) - before;
            assert!(waited <= 4, "the request has waited for {waited} steps");
        }
        assert!(steps.load(Relaxed) > 0);
    });
}

/// Takes short steps beside a backlog, and returns the number of that backlog's steps for which the
/// last five have waited.
async fn occasional_steps() -> u64 {
    let steps = backlog(20);
    let (mut ticket, own) = (Ticket::default(), AtomicU64::new(0));
    // This one arrives with the others, and waits for the first step of each.
    tokio::task::yield_now().await;
    long_step(&mut ticket, 1, &own).await;
    let before = steps.load(Relaxed);
    assert!(before >= 20, "{before} steps");
    for _ in 0..5 {
        ticket.units_left = 0;
        long_step(&mut ticket, 1, &own).await;
    }
    steps.load(Relaxed) - before
}

#[test]
fn an_occasional_step_goes_before_a_backlog_that_has_had_its_share() {
    on_a_thread_with_a_queue(async {
        let waited = tokio::spawn(occasional_steps()).await.unwrap();
        assert!(waited <= 5, "{waited} steps");
    });
}

/// A runtime polls its main future after all tasks that were woken with it.
#[test]
fn a_task_that_runs_last_in_each_round_does_not_starve() {
    on_a_thread_with_a_queue(async {
        let waited = occasional_steps().await;
        assert!(waited <= 15, "{waited} steps");
    });
}

#[test]
fn a_turn_ends_at_its_limit_and_its_calls_continue_in_order() {
    on_a_thread_with_a_queue(async {
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut calls: Vec<_> = (0..100).map(|call| (call, Ticket::default())).collect();
        let (mut longest, done) = (0, Arc::clone(&order));
        take_turns(poll_fn(|cx| {
            calls.retain_mut(|(call, ticket)| {
                let step = |_: &mut Context<'_>| {
                    work::add(1000);
                    done.lock().push(*call);
                    Poll::Ready(())
                };
                ticket.poll(cx, step).is_pending()
            });
            longest = longest.max(spent());
            if calls.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        }))
        .await;
        assert!(order.lock().iter().copied().eq(0..100));
        assert!(longest < TURN_UNITS + 1000, "{longest}");
    });
}

#[test]
fn a_large_write_takes_many_turns() {
    const BYTES: usize = 16 << 20;
    on_a_thread_with_a_queue(async {
        let data: Vec<u8> = (0..BYTES).map(|at| (at >> 10) as u8).collect();
        let (mut ticket, mut written, mut turns) = (WriteTicket::default(), Vec::new(), 0);
        take_turns(poll_fn(|cx| {
            turns += 1;
            while written.len() < BYTES {
                let parts = [IoSlice::new(&[]), IoSlice::new(&data[written.len()..])];
                assert!(
                    std::task::ready!(ticket.poll_write(cx, &mut written, &parts)).unwrap() > 0
                );
            }
            Poll::Ready(())
        }))
        .await;
        assert!(written == data && turns >= 8, "{turns} turns");
    });
}
