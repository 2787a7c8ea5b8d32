//! An open-loop load generator for puts, which avoids coordinated omission. Each put is due at a
//! fixed time, whether or not the previous one has completed, and its latency counts from that
//! time. So if the server pauses, the latency rises for every put that was due during the pause,
//! not only for one.
//!
//! A separate thread keeps the schedule, because the runtime's timers can be 1 ms late, which is
//! longer than a put takes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::PutRequest;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::client::Connection;
use crate::load::incompressible;
use crate::statistics::Latencies;

/// The parameters of an open-loop load.
#[derive(Clone, Copy, Debug)]
pub struct OpenLoop {
    /// Puts per second.
    pub rate: u32,
    /// The bytes of a value. Keys have 8 bytes.
    pub value_bytes: usize,
    /// The number of different keys, which are written round-robin.
    pub key_space: u64,
}

/// Puts at the given rate until `is_over` is true, then waits for all responses. Must run on a
/// `LocalSet`.
///
/// # Errors
/// The error of the first failed call.
pub async fn puts(
    connections: &[Connection],
    load: OpenLoop,
    is_over: Rc<Cell<bool>>,
) -> Result<Latencies, String> {
    let latencies = Rc::new(RefCell::new(Latencies::default()));
    let value = incompressible(load.value_bytes);
    let mut calls = Vec::new();
    let mut dues = dues(load.rate.into(), Duration::MAX);
    while let Some((n, due)) = dues.recv().await
        && !is_over.get()
    {
        let mut method = connections[n as usize % connections.len()].method("/etcdserverpb.KV/Put");
        let key = (n % load.key_space).to_be_bytes().to_vec();
        let put = PutRequest { key: key.into(), value: value.clone(), ..PutRequest::default() };
        let latencies = Rc::clone(&latencies);
        calls.push(tokio::task::spawn_local(async move {
            method.call(&put).await.map_err(|e| e.to_string())?;
            latencies.borrow_mut().add(due.elapsed());
            Ok::<(), String>(())
        }));
    }
    for call in calls {
        call.await.map_err(|e| e.to_string())??;
    }
    Ok(latencies.take())
}

/// Sends the number and the due time of each call when it is due, at `rate` calls per second. Ends
/// after the last call that is due within `duration`, or when the receiver is dropped.
pub(crate) fn dues(rate: f64, duration: Duration) -> UnboundedReceiver<(u64, Instant)> {
    let (sender, receiver) = unbounded_channel();
    let start = Instant::now();
    std::thread::spawn(move || {
        for n in 0..(rate * duration.as_secs_f64()).ceil() as u64 {
            let due = start + Duration::from_secs_f64(n as f64 / rate);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if sender.send((n, due)).is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_due_at_even_intervals_within_the_duration() {
        let times = |rate| {
            let mut dues = dues(rate, Duration::from_millis(5));
            std::iter::from_fn(|| Some(dues.blocking_recv()?.1)).collect::<Vec<_>>()
        };
        let (frequent, step) = (times(500.0), Duration::from_millis(2));
        assert_eq!(frequent, [0, 1, 2].map(|n| frequent[0] + step * n));
        assert_eq!(times(0.01).len(), 1);
        assert_eq!(times(0.0), []);
    }
}
