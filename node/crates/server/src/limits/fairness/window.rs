//! The *window*: how much cost may be in flight before further requests are queued.
//!
//! Requests in flight are served in order, so a small window keeps latency low, while a large one
//! allows large batches. The window is the larger of two amounts:
//!
//! - The peak demand of the least demanding recent client, for each client that is busy now. A
//!   single client, or equal clients, are therefore rarely queued: that would help none of them.
//! - A minimum that grows with the latency, so that a slow disk or a distant quorum stays in use.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::{Capacity, ClientId};

/// Peak demands are remembered, and requests count against the window, for one to two periods.
pub(super) const PERIOD: Duration = Duration::from_secs(1);

/// The latency up to which the window's minimum is [`Capacity::window_min`]. With 2 ms, a member
/// that is short of CPU time enlarges the window although its disk and network are fast.
const LATENCY_UNIT: Duration = Duration::from_millis(8);

/// A larger window raises the latency, which would enlarge the window again. So each period begins
/// with the latency divided by this, and measures it again with the smaller window that results.
const PROBE_DIVISOR: u32 = 8;

/// The cost of a client's queued and admitted requests.
#[derive(Debug, Default)]
struct Demand {
    current: u64,
    /// The highest value in this period and in the previous one.
    peaks: [u64; 2],
}

impl Demand {
    /// The peak's binary logarithm, rounded up.
    fn level(&self) -> usize {
        self.peaks[0].max(self.peaks[1]).next_power_of_two().ilog2() as usize
    }
}

/// When a request entered the window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    period: usize,
    at: Instant,
}

#[derive(Debug)]
pub(super) struct Window {
    capacity: Capacity,
    demands: HashMap<ClientId, Demand>,
    /// The number of clients at each [`Demand::level`].
    levels: [u32; u64::BITS as usize],
    /// The number of clients whose current demand is not 0.
    busy: u64,
    period: usize,
    period_start: Instant,
    in_flight: u64,
    /// The parts of `in_flight` that entered in this period and in the previous one. An older
    /// request was probably lost on its way to the leader, and must not block others until it
    /// times out.
    recent: [u64; 2],
    /// The lowest latency in this period, or an assumption until `is_measured`.
    latency: Duration,
    is_measured: bool,
}

impl Window {
    pub(super) fn new(capacity: Capacity, now: Instant) -> Self {
        Self {
            capacity,
            demands: HashMap::new(),
            levels: [0; _],
            busy: 0,
            period: 0,
            period_start: now,
            in_flight: 0,
            recent: [0; 2],
            latency: Duration::ZERO,
            is_measured: false,
        }
    }

    /// Whether another request may enter. Its cost does not matter, so any request fits eventually.
    pub(super) fn is_open(&self) -> bool {
        self.in_flight < self.capacity.window_max && self.recent[0] + self.recent[1] < self.size()
    }

    fn size(&self) -> u64 {
        let lowest = self.levels.iter().position(|clients| *clients > 0).unwrap_or(0);
        let micros = self.latency.max(LATENCY_UNIT).as_micros() as u64;
        let min = self.capacity.window_min.saturating_mul(micros) / LATENCY_UNIT.as_micros() as u64;
        min.max(self.busy.saturating_mul(1 << lowest))
    }

    /// Records a new request. Returns whether it is the client's only one.
    pub(super) fn add_demand(&mut self, client: ClientId, cost: u64) -> bool {
        let demand = self.demands.entry(client).or_insert_with(|| {
            self.levels[0] += 1;
            Demand::default()
        });
        let was_idle = demand.current == 0;
        self.busy += u64::from(was_idle);
        self.levels[demand.level()] -= 1;
        demand.current += cost;
        demand.peaks[0] = demand.peaks[0].max(demand.current);
        self.levels[demand.level()] += 1;
        was_idle
    }

    pub(super) fn remove_demand(&mut self, client: ClientId, cost: u64) {
        let demand = self.demands.get_mut(&client).expect("a client with requests is remembered");
        demand.current -= cost;
        self.busy -= u64::from(demand.current == 0);
    }

    pub(super) const fn enter(&mut self, cost: u64, now: Instant) -> Entry {
        self.in_flight += cost;
        self.recent[0] += cost;
        Entry { period: self.period, at: now }
    }

    /// `completed_at` is `None` for a request that failed, whose latency says nothing.
    pub(super) fn leave(&mut self, entry: Entry, cost: u64, completed_at: Option<Instant>) {
        self.in_flight -= cost;
        if let Some(recent) = self.recent.get_mut(self.period - entry.period) {
            *recent -= cost;
        }
        if let Some(now) = completed_at.filter(|_| entry.period == self.period) {
            let latency = now.saturating_duration_since(entry.at);
            self.latency = if self.is_measured { self.latency.min(latency) } else { latency };
            self.is_measured = true;
        }
    }

    /// Ends the periods that have passed.
    pub(super) fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.period_start);
        for _ in (1..=2).filter(|periods| elapsed >= PERIOD * *periods) {
            self.period += 1;
            self.period_start = now;
            self.recent = [0, self.recent[0]];
            (self.latency, self.is_measured) = (self.latency / PROBE_DIVISOR, false);
            self.demands.retain(|_, demand| demand.peaks[0] > 0);
            self.levels.fill(0);
            for demand in self.demands.values_mut() {
                demand.peaks = [demand.current, demand.peaks[0]];
                self.levels[demand.level()] += 1;
            }
        }
    }
}
