//! Sends the leader's pulses ([`revd_replica::consensus::failover`]).
//!
//! They come from a task and not from the event loop, so that a long apply does not look like a
//! failure. They stop soon after the heartbeats do, so that they do not hide a hung event loop.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use revd_net::task::boxed;
use revd_raft::{NodeId, RaftMessage};
use tokio::runtime::Handle as Runtime;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Pulse;
use super::outgoing::Stream;

/// Frequent heartbeats replace pulses, but a follower must still learn that this leader sends them.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// Sends pulses until it is dropped.
pub(super) struct Pulses {
    pub(super) pulse: Pulse,
    heartbeat: Arc<Mutex<Instant>>,
    _task: JoinSet<()>,
}

impl Pulses {
    pub(super) fn start(
        runtime: &Runtime,
        pulse: Pulse,
        from: NodeId,
        streams: Vec<(NodeId, Weak<Mutex<Stream>>)>,
    ) -> Self {
        let send = move || {
            for (to, stream) in &streams {
                let Some(stream) = stream.upgrade() else { continue };
                let (mut stream, body) =
                    (stream.lock(), revd_raft::Rpc::Pulse { silence_ns_min: pulse.minimum });
                // Raft need not know of a lost pulse.
                stream.send(RaftMessage { from, to: *to, term: pulse.term, body });
                stream.flush();
            }
        };
        let (heartbeat, mut task) = (Arc::new(Mutex::new(Instant::now())), JoinSet::new());
        task.spawn_on(boxed(run(pulse, Arc::clone(&heartbeat), send)), runtime);
        Self { pulse, heartbeat, _task: task }
    }

    /// Records that the event loop has sent heartbeats.
    pub(super) fn on_heartbeat(&self) {
        *self.heartbeat.lock() = Instant::now();
    }
}

async fn run(pulse: Pulse, heartbeat: Arc<Mutex<Instant>>, send: impl Fn()) {
    let mut sent = Instant::now();
    loop {
        let (heartbeat, now) = (*heartbeat.lock(), Instant::now());
        let due = (sent.max(heartbeat) + pulse.interval).min(sent + ANNOUNCE_INTERVAL);
        if now < due {
            tokio::time::sleep(due - now).await;
            continue;
        }
        sent = now;
        if now < heartbeat + pulse.duration {
            send();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pulses_fill_the_gaps_between_heartbeats_and_end_soon_after_them() {
        let (ms, start) = (Duration::from_millis, Instant::now());
        let pulse =
            Pulse { term: revd_raft::Term(1), minimum: 0, interval: ms(55), duration: ms(200) };
        let (heartbeat, (sender, sent)) = (Arc::new(Mutex::new(start)), std::sync::mpsc::channel());
        let send = move || sender.send(start.elapsed().as_millis()).unwrap();
        tokio::spawn(run(pulse, Arc::clone(&heartbeat), send));
        for _ in 0..2 {
            tokio::time::sleep(ms(100)).await;
            *heartbeat.lock() = Instant::now();
        }
        tokio::time::sleep(ms(5_000)).await;
        assert_eq!(sent.try_iter().collect::<Vec<_>>(), [55, 155, 255, 310, 365]);
    }
}
