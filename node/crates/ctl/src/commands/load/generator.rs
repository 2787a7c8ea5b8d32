//! The load generator: concurrent clients, each of which sends one request at a time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hdrhistogram::Histogram;
use revd_client::StatusKind;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::context::interruption;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, progress};

const LATENCY_MICROS_MAX: u64 = 24 * 3600 * 1_000_000;

/// Errors with further messages are counted together.
const ERROR_MESSAGES_MAX: usize = 16;

/// A run ends early if every request has failed for this long.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Remembers whether SIGINT or SIGTERM has arrived.
pub(super) struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    pub(super) fn listen() -> Outcome<Self> {
        let (interrupted, (sender, receiver)) = (interruption()?, watch::channel(false));
        tokio::spawn(async move {
            interrupted.await;
            sender.send_replace(true);
        });
        Ok(Self(receiver))
    }

    pub(super) fn check(&self) -> Outcome {
        if *self.0.borrow() { Err(Failure::new(code::INTERRUPTED, "interrupted")) } else { Ok(()) }
    }

    /// Runs work that is safe to abandon.
    pub(super) async fn unless_arrived<T>(&self, work: impl Future<Output = T>) -> Outcome<T> {
        let mut receiver = self.0.clone();
        tokio::select! {
            _ = receiver.wait_for(|has_arrived| *has_arrived) => {
                Err(Failure::new(code::INTERRUPTED, "interrupted"))
            }
            result = work => Ok(result),
        }
    }
}

/// Why a request failed. The text omits the key, so that equal causes are counted together.
pub(super) struct Cause(pub(super) String);

impl From<revd_client::Error> for Cause {
    fn from(error: revd_client::Error) -> Self {
        Self(error.status().map_or_else(|| error.to_string(), |status| status.message().to_owned()))
    }
}

pub(super) fn is_out_of_space(cause: &str) -> bool {
    StatusKind::of_message(cause) == Some(StatusKind::NoSpace)
}

#[derive(Clone, Copy)]
pub(super) enum Length {
    Requests(u64),
    Time(Duration),
}

pub(super) struct Load {
    pub(super) label: &'static str,
    pub(super) length: Length,
    /// Ends the run early.
    pub(super) requests_max: u64,
    /// Requests per second, of all clients together.
    pub(super) rate: Option<u32>,
    /// Whether the latency includes the time for which a request was overdue because all clients
    /// were busy. Without it, a stall affects only the few requests that were in flight.
    pub(super) counts_backlog: bool,
}

pub(super) struct Measurements {
    pub(super) elapsed: Duration,
    /// The latencies of the successful requests, in microseconds.
    pub(super) latencies: Histogram<u64>,
    /// The number of failed requests for each cause.
    pub(super) errors: BTreeMap<String, u64>,
}

impl Measurements {
    pub(super) fn new() -> Self {
        let latencies =
            Histogram::new_with_max(LATENCY_MICROS_MAX, 3).expect("the bounds are valid");
        Self { elapsed: Duration::ZERO, latencies, errors: BTreeMap::new() }
    }

    /// Successful requests per second.
    pub(super) fn throughput(&self) -> f64 {
        self.latencies.len() as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    pub(super) fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    fn record(&mut self, result: Result<(), Cause>, latency: Duration) {
        let Err(Cause(message)) = result else {
            return self.latencies.saturating_record(latency.as_micros() as u64);
        };
        let fits = self.errors.len() < ERROR_MESSAGES_MAX || self.errors.contains_key(&message);
        *self.errors.entry(if fits { message } else { "other errors".into() }).or_default() += 1;
    }
}

impl Load {
    /// Calls `send` with a client and the number of the request. After an interrupt, it still waits
    /// for the requests in flight, so that none of them follows the cleanup.
    pub(super) async fn run<C>(
        &self,
        clients: &mut [C],
        interrupt: &Interrupt,
        send: impl AsyncFn(&mut C, u64) -> Result<(), Cause>,
    ) -> Measurements {
        let bar = match self.length {
            Length::Requests(total) => progress(self.label, Unit::Items, Some(total)),
            Length::Time(time) => progress(self.label, Unit::Items, Some(time.as_secs().max(1))),
        };
        let (measurements, started) = (RefCell::new(Measurements::new()), Instant::now());
        let (next, last_success) = (Cell::new(0), Cell::new(started));
        let run_client = async |client: &mut C| {
            while interrupt.check().is_ok() {
                let number = next.replace(next.get() + 1);
                let Some(due) = self.due(number, started) else { break };
                let is_early = due > Instant::now();
                if is_early && interrupt.unless_arrived(sleep_until(due)).await.is_err() {
                    break;
                }
                // The timer's own delay is not the server's latency.
                let sent = if self.counts_backlog && !is_early { due } else { Instant::now() };
                let result = send(client, number).await;
                let has_failed = result.is_err();
                let is_full = result.as_ref().is_err_and(|cause| is_out_of_space(&cause.0));
                measurements.borrow_mut().record(result, sent.elapsed());
                match self.length {
                    Length::Requests(_) => bar.inc(1),
                    Length::Time(_) => bar.set_position(started.elapsed().as_secs()),
                }
                match has_failed {
                    false => last_success.set(Instant::now()),
                    true if is_full || last_success.get().elapsed() > OUTAGE_MAX => break,
                    // A request can fail without waiting, which would starve the signal handler.
                    true => tokio::task::yield_now().await,
                }
            }
        };
        join_all(clients.iter_mut().map(run_client)).await;
        // At a fixed rate, the last request takes up its whole interval.
        let mut measurements = measurements.into_inner();
        let sent = measurements.latencies.len() + measurements.failed();
        measurements.elapsed = started.elapsed().max(self.offset(sent).unwrap_or_default());
        measurements
    }

    /// When a request is due at the fixed rate, counted from the start.
    fn offset(&self, number: u64) -> Option<Duration> {
        self.rate.map(|rate| Duration::from_secs(number) / rate)
    }

    /// When to send a request, or `None` if the run is over.
    fn due(&self, number: u64, started: Instant) -> Option<Instant> {
        let elapsed = started.elapsed();
        let offset = self.offset(number).unwrap_or(elapsed);
        let is_in_run = match self.length {
            Length::Requests(total) => number < total,
            Length::Time(time) => offset.max(elapsed) < time,
        };
        (is_in_run && number < self.requests_max).then(|| started + offset)
    }
}
