//! Runs clients against a model of a leader, in simulated time.

use revd_raft::{ForwardedProposal, NodeId, RaftMessage, Term};

use super::*;
use crate::event_loop::MemberOptions;

const INTERVAL: Duration = Duration::from_millis(4);
const STEP: Duration = Duration::from_micros(50);

/// All proposals come from a peer.
struct NoCalls;

impl Calls for NoCalls {
    type Sender<T> = std::convert::Infallible;
    type Memory = ();
    type Other = ();

    fn send<T>(sender: Self::Sender<T>, _: T) {
        match sender {}
    }

    fn is_cancelled<T>(sender: &Self::Sender<T>) -> bool {
        match *sender {}
    }
}

type Request = super::Request<NoCalls>;

fn config(write_batch_interval: Duration) -> Config {
    Config::new(MemberOptions { write_batch_interval, ..MemberOptions::default() })
}

/// The term names the client.
fn request(client: usize, bytes: usize) -> Request {
    let body = Rpc::Propose { proposals: vec![ForwardedProposal::Normal(vec![0; bytes].into())] };
    let (from, to, term) = (NodeId(2), NodeId(1), Term(client as u64));
    Request::Peer(PeerEvent::Message(RaftMessage { from, to, term, body }))
}

#[derive(Clone, Copy, Default)]
struct Load {
    /// Writes per second that wait for no other.
    rate: u32,
    /// Clients that wait for each response, and then for `think_micros`.
    sequential: usize,
    think_micros: u64,
    commit_micros: u64,
}

#[derive(Debug, Default)]
struct Outcome {
    batches: u32,
    writes: u32,
    sequential_writes: u32,
    longest_wait: Duration,
}

fn run(load: Load, interval: Duration, seconds: u32) -> Outcome {
    let (mut now, mut outcome, mut random) = (Now(0), Outcome::default(), 1_u64);
    let mut batching = Batching::new(&config(interval), now);
    let mut next_at = vec![Some(now); load.sequential];
    let (mut appended, mut writing, mut written_at) = (Vec::new(), Vec::new(), now);
    let mut first_arrival = None;
    for _ in 0..seconds * 20_000 {
        now = now + STEP;
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let replication = if writing.is_empty() { Replication::Idle } else { Replication::Busy };
        for client in writing.extract_if(.., |_| now >= written_at) {
            outcome.writes += 1;
            if let Some(at) = next_at.get_mut(client) {
                *at = Some(now + Duration::from_micros(load.think_micros + (random >> 20) % 200));
                outcome.sequential_writes += 1;
            }
        }
        let is_due = |client: &usize| next_at[*client].take_if(|at| *at <= now).is_some();
        let independent = ((random >> 33) % 20_000 < load.rate.into()).then_some(usize::MAX);
        let clients = (0..load.sequential).filter(is_due).chain(independent);
        let mut requests: Vec<_> = clients.map(|client| request(client, 100)).collect();
        first_arrival = first_arrival.or((!requests.is_empty()).then_some(now));
        let has_committed = replication == Replication::Busy && writing.is_empty();
        if has_committed || !requests.is_empty() || batching.deadline().is_some_and(|at| at <= now)
        {
            batching.filter(&mut requests, replication, now);
        }
        for request in requests {
            let Request::Peer(PeerEvent::Message(message)) = request else { unreachable!() };
            appended.push(message.term.0 as usize);
            let wait = now - first_arrival.take().unwrap_or(now);
            outcome.longest_wait = outcome.longest_wait.max(wait);
        }
        if writing.is_empty() && !appended.is_empty() {
            std::mem::swap(&mut writing, &mut appended);
            written_at = now + Duration::from_micros(load.commit_micros);
            outcome.batches += 1;
        }
    }
    outcome
}

#[test]
fn independent_writes_share_batches_and_wait_for_one_interval_at_most() {
    for rate in [725, 2_000] {
        let load = Load { rate, commit_micros: 400, ..Load::default() };
        let [with, without] = [INTERVAL, Duration::ZERO].map(|interval| run(load, interval, 6));
        assert!(with.batches < without.batches * 2 / 3, "{rate}: {with:?}, {without:?}");
        assert!(with.writes + 20 > without.writes, "{rate}: {with:?}, {without:?}");
        assert!(with.longest_wait <= INTERVAL, "{rate}: {with:?}");
        assert_eq!(without.longest_wait, Duration::ZERO);
    }
}

#[test]
fn a_fast_or_mostly_idle_cluster_does_not_batch() {
    for (rate, commit_micros) in [(2_000, 200), (500, 150)] {
        let load = Load { rate, commit_micros, ..Load::default() };
        assert_eq!(run(load, INTERVAL, 6).longest_wait, Duration::ZERO, "{rate}");
    }
    assert!(!decisions(&[1; 10]).contains(&true));
}

/// Whether the leader batches after each window. `windows` has their overlaps, in tenths.
fn decisions(windows: &[usize]) -> Vec<bool> {
    let mut start = Now(0);
    let mut policy = Policy::new(&config(INTERVAL), start);
    Vec::from_iter(windows.iter().map(|tenths| {
        policy.window = Window { start, proposals: 120, overlaps: 12 * tenths, busy: WINDOW / 2 };
        start = start + WINDOW;
        policy.decide(start);
        policy.trial.is_some()
    }))
}

#[test]
fn occasional_stalls_do_not_start_batching() {
    assert!(!decisions(&[1, 3, 1, 3, 3, 1, 1, 3, 1, 3]).contains(&true));
}

#[test]
fn a_lasting_load_is_batched_except_for_one_window_in_each_period() {
    let decisions = decisions(&[3; 50]);
    assert_eq!(Vec::from_iter((0..50).filter(|&window| !decisions[window])), [0, 1, 22, 43]);
}

#[test]
fn a_lone_client_and_a_light_load_never_wait() {
    for commit_micros in [200, 500, 2_000] {
        let none = Load { commit_micros, ..Load::default() };
        for load in [Load { sequential: 1, ..none }, Load { rate: 200, ..none }] {
            assert_eq!(run(load, INTERVAL, 1).longest_wait, Duration::ZERO, "{commit_micros} µs");
        }
    }
}

#[test]
fn sequential_clients_keep_their_throughput() {
    for (sequential, rate, commit_micros, think_micros) in [
        (1, 725, 400, 0),
        (1, 725, 1_000, 100),
        (2, 0, 400, 1_000),
        (4, 0, 400, 1_000),
        (10, 0, 5_000, 100),
    ] {
        let load = Load { rate, sequential, think_micros, commit_micros };
        let [with, without] = [(INTERVAL, 30), (Duration::ZERO, 2)].map(|(interval, seconds)| {
            f64::from(run(load, interval, seconds).sequential_writes) / f64::from(seconds)
        });
        assert!(with > 0.9 * without, "{sequential} clients, {rate}/s: {with}, {without}");
    }
}

#[test]
fn a_full_batch_a_stop_and_lost_leadership_end_the_wait() {
    let endings: [(Vec<Request>, Replication); 4] = [
        ((1..BATCH_PROPOSALS_MAX).map(|_| request(1, 1)).collect(), Replication::Idle),
        (vec![request(1, BATCH_BYTES_MAX)], Replication::Idle),
        (vec![Request::Stop], Replication::Idle),
        (vec![Request::Timer], Replication::None),
    ];
    for (mut requests, replication) in endings {
        let now = Now(0);
        let mut batching = Batching::new(&config(INTERVAL), now);
        batching.policy.trial = Some(Trial { rate: 1_000.0, end: now + PERIOD });
        assert!(!batching.filter(&mut vec![request(1, 1)], Replication::Idle, now));
        assert!(batching.filter(&mut vec![request(7, 1)], Replication::Idle, now));
        assert_eq!(batching.deadline(), Some(now + INTERVAL));
        let count = requests.len();
        assert!(!batching.filter(&mut requests, replication, now));
        assert_eq!((requests.len(), batching.deadline()), (count + 1, None));
        assert_eq!(batching.delayed(), 1);
        assert!(matches!(&requests[0], Request::Peer(PeerEvent::Message(it)) if it.term.0 == 7));
    }
}
