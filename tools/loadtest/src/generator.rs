//! The load generator: decides when calls start, and records their latencies. It must run on a
//! [`LocalSet`](tokio::task::LocalSet).

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use revd_measure::statistics::Latencies;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// With this many calls of an open loop in flight, further ones start late. That bounds the load on
/// a server that lags.
const IN_FLIGHT_MAX: usize = 2_000;

/// A closed loop fails if no call completes in this time. A timer for each call would slow it.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(180);

/// The results of a load.
#[derive(Debug)]
pub struct Outcome {
    /// The time from the first request to the last response.
    pub took: Duration,
    /// The latency of each call.
    pub latencies: Latencies,
}

impl Outcome {
    /// The number of completed calls.
    pub fn calls(&self) -> u64 {
        self.latencies.count()
    }

    /// Completed calls per second.
    pub fn rate(&self) -> f64 {
        self.calls() as f64 / self.took.as_secs_f64()
    }
}

/// Each client starts its next call when its previous one has completed, until `total` calls have
/// started or `duration` has passed. A client is a function that receives the number of the call.
///
/// # Errors
/// The error of the first failed call, or if the server stops responding.
pub async fn closed_loop(
    total: u64,
    duration: Duration,
    clients: impl IntoIterator<Item = impl AsyncFnMut(u64) -> Result<(), String> + 'static>,
) -> Result<Outcome, String> {
    let (mut tasks, started) = (Tasks::new(), Rc::new(Cell::new(0)));
    for mut call in clients {
        let (start, started, latencies) = (tasks.start, started.clone(), tasks.latencies.clone());
        tasks.set.spawn_local(async move {
            loop {
                let sent = Instant::now();
                if started.get() >= total || sent - start >= duration {
                    return Ok(());
                }
                call(started.replace(started.get() + 1)).await?;
                latencies.borrow_mut().add(sent.elapsed());
            }
        });
    }
    tasks.finish_unless_stalled(PROGRESS_TIMEOUT).await
}

/// Starts `rate` calls per second until `duration` has passed or `stop` completes, and then waits
/// for them. `call` receives the number of the call and the time at which it was due.
///
/// Latency counts from that time, which avoids coordinated omission: if the server pauses, the
/// latency rises for every call that was due during the pause, not only for one.
///
/// # Errors
/// The error of the first failed call.
pub async fn open_loop<F: Future<Output = Result<(), String>> + 'static>(
    rate: f64,
    duration: Duration,
    stop: impl Future,
    mut call: impl FnMut(u64, Instant) -> F,
) -> Result<Outcome, String> {
    let (mut tasks, mut dues, mut stop) = (Tasks::new(), dues(rate, duration), pin!(stop));
    while let Some((n, due)) = tokio::select!(next = dues.recv() => next, _ = &mut stop => None) {
        tasks.wait_until_at_most(IN_FLIGHT_MAX - 1).await?;
        let (call, latencies) = (call(n, due), tasks.latencies.clone());
        tasks.set.spawn_local(async move {
            call.await.map(|()| latencies.borrow_mut().add(due.elapsed()))
        });
    }
    tasks.finish().await
}

struct Tasks {
    set: JoinSet<Result<(), String>>,
    start: Instant,
    latencies: Rc<RefCell<Latencies>>,
}

impl Tasks {
    fn new() -> Self {
        Self { set: JoinSet::new(), start: Instant::now(), latencies: Rc::default() }
    }

    async fn wait_until_at_most(&mut self, running: usize) -> Result<(), String> {
        let set = &mut self.set;
        while let Some(result) =
            if set.len() > running { set.join_next().await } else { set.try_join_next() }
        {
            result.map_err(|error| error.to_string())??;
        }
        Ok(())
    }

    async fn finish_unless_stalled(self, timeout: Duration) -> Result<Outcome, String> {
        let (latencies, mut completed) = (self.latencies.clone(), 0);
        let mut finished = pin!(self.finish());
        loop {
            if let Ok(outcome) = tokio::time::timeout(timeout, &mut finished).await {
                return outcome;
            }
            let count = latencies.borrow().count();
            if count == completed {
                return Err(format!("the server has not responded for {timeout:?}"));
            }
            completed = count;
        }
    }

    async fn finish(mut self) -> Result<Outcome, String> {
        self.wait_until_at_most(0).await?;
        Ok(Outcome { took: self.start.elapsed(), latencies: self.latencies.take() })
    }
}

/// Sends the number and the due time of each call when it is due. A thread keeps the schedule,
/// because the runtime's timers can be 1 ms late, which is longer than a put takes.
fn dues(rate: f64, duration: Duration) -> mpsc::Receiver<(u64, Instant)> {
    let (sender, receiver) = mpsc::channel(IN_FLIGHT_MAX);
    let start = Instant::now();
    std::thread::spawn(move || {
        for n in 0..(rate * duration.as_secs_f64()).ceil() as u64 {
            let due = start + Duration::from_secs_f64(n as f64 / rate);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if sender.blocking_send((n, due)).is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::Barrier;

    use super::*;
    use crate::interrupt::block_on;

    #[test]
    fn the_clients_of_a_closed_loop_make_each_call_once() {
        let calls = Rc::new(RefCell::new(Vec::new()));
        let clients = [calls.clone(), calls.clone()].map(|calls| {
            async move |n| {
                calls.borrow_mut().push(n);
                tokio::task::yield_now().await;
                Ok(())
            }
        });
        assert_eq!(block_on(closed_loop(5, Duration::MAX, clients)).unwrap().calls(), 5);
        assert_eq!(calls.take(), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_load_times_out_only_when_its_calls_stop_completing() {
        let (mut tasks, timeout) = (Tasks::new(), Duration::from_millis(2));
        let (start, latencies) = (tasks.start, tasks.latencies.clone());
        let result = block_on(async {
            tasks.set.spawn_local(async move {
                while start.elapsed() < 20 * timeout {
                    latencies.borrow_mut().add(timeout);
                    tokio::task::yield_now().await;
                }
                pending().await
            });
            tasks.finish_unless_stalled(timeout).await
        });
        assert!(result.unwrap_err().contains("has not responded"));
        assert!(start.elapsed() >= 20 * timeout);
    }

    #[test]
    fn an_open_loop_waits_for_responses_only_at_its_limit() {
        let (all, running) = (Rc::new(Barrier::new(IN_FLIGHT_MAX)), Rc::new(Cell::new(0)));
        let call = |_, _| {
            assert!(running.replace(running.get() + 1) < IN_FLIGHT_MAX);
            let (all, running) = (all.clone(), running.clone());
            async move {
                all.wait().await;
                running.update(|count| count - 1);
                Ok(())
            }
        };
        let (rate, duration) = (128.0 * IN_FLIGHT_MAX as f64, Duration::from_secs(1) / 64);
        let outcome = block_on(open_loop(rate, duration, pending::<()>(), call)).unwrap();
        assert_eq!(outcome.calls(), 2 * IN_FLIGHT_MAX as u64);
    }

    #[test]
    fn a_failed_call_ends_a_load() {
        let fail = async |_| Err("rejected".to_owned());
        let open = open_loop(1e3, Duration::MAX, pending::<()>(), |n, _| fail(n));
        assert_eq!(block_on(open).unwrap_err(), "rejected");
        assert_eq!(block_on(closed_loop(u64::MAX, Duration::MAX, [fail])).unwrap_err(), "rejected");
    }

    #[test]
    fn calls_are_due_at_even_intervals_within_the_duration() {
        let times = |rate| {
            let mut dues = dues(rate, Duration::from_millis(5));
            std::iter::from_fn(|| Some(dues.blocking_recv()?.1)).collect::<Vec<_>>()
        };
        let (frequent, step) = (times(500.0), Duration::from_millis(2));
        assert_eq!(frequent, [0, 1, 2].map(|n| frequent[0] + step * n));
        assert_eq!(times(0.01).len(), 1);
        assert!(times(0.0).is_empty());
    }
}
