use std::net::SocketAddr;
use std::pin::pin;

use bytes::Bytes;
use futures_util::FutureExt;
use revd_mvcc::store::{QueueBudget, QueueSize};
use revd_replica::Caller;

use super::reclaim::GRACE;
use super::waiting::STUCK_AFTER;
use super::*;
use crate::limits::long_reads_max;

const MIB: usize = 1 << 20;

/// Charges 1 MiB at a time until the account is exhausted.
fn take_all(account: &Account) -> Vec<Charge> {
    std::iter::from_fn(|| account.charge(MIB).ok()).collect()
}

#[test]
fn a_greedy_connection_leaves_as_much_toothers() {
    let budget = Budget::new(120 << 20);
    let [first, second, third] = [(); 3].map(|()| budget.open(None));
    let one = take_all(&first);
    assert_eq!(one.len(), 59, "half of it");
    assert_eq!(take_all(&second).len(), 30, "half of the rest");
    let two = take_all(&second);
    drop(one);
    let one = take_all(&first);
    assert!(one.len() >= 40 && two.len() >= 25, "{} {}", one.len(), two.len());
    assert!(third.charge(10 * MIB).is_ok(), "an idle connection still gets memory");
    drop((one, two, first, second, third));
    assert_eq!(budget.held(), 0);
}

#[test]
fn a_charge_tied_to_bytes_is_released_with_them() {
    let budget = Budget::new(1 << 30);
    let account = budget.open(None);
    let before = budget.held();
    let bytes = account.charge(1000).unwrap().tie(Bytes::from_static(b"abc"));
    let rest = bytes.slice(1..);
    drop(bytes);
    assert_eq!((budget.held() - before, &rest[..]), (1000, &b"bc"[..]));
    drop(rest);
    assert_eq!(budget.held(), before);
}

#[test]
fn a_charge_grows_and_shrinks() {
    let budget = Budget::new(1 << 20);
    let mut charge = budget.open(None).charge(10).unwrap();
    let before = budget.held();
    charge.resize(1000).unwrap();
    assert_eq!(charge.resize(MIB), Err(Exhausted::Connection));
    assert_eq!(budget.held() - before, 990);
    charge.resize(0).unwrap();
    assert_eq!(before - budget.held(), 10);
}

#[tokio::test]
async fn long_reads_of_one_connection_do_not_blockothers() {
    let budget = Budget::new(1 << 30);
    let [greedy, other] = [(); 2].map(|()| budget.open(None));
    let mut running = Vec::new();
    for _ in 0..long_reads_max() {
        running.push(greedy.read_permit(ReadClass::LongCached).await);
    }
    let waiting = greedy.read_permit(ReadClass::LongCached);
    tokio::pin!(waiting);
    tokio::select! {
        biased;
        _ = &mut waiting => panic!("a connection exceeded its long-read limit"),
        _permit = other.read_permit(ReadClass::LongCached) => {}
    }
    running.pop();
    waiting.await;
}

#[tokio::test]
async fn a_user_with_many_connections_delays_another_read_by_one_read() {
    let budget = Budget::new(1 << 30);
    let read = |name: &str| {
        let mut account = budget.open(None);
        account.identify(&Caller::User { name: name.to_owned(), auth_revision: 1 });
        Box::pin(tokio::task::unconstrained(async move {
            account.read_permit(ReadClass::LongCached).await
        }))
    };
    let mut greedy: Vec<_> = (0..4 * long_reads_max()).map(|_| read("greedy")).collect();
    let mut running: Vec<_> = greedy.iter_mut().filter_map(FutureExt::now_or_never).collect();
    assert_eq!(running.len(), 2 * long_reads_max());
    let mut other = read("other");
    assert!((&mut other).now_or_never().is_none());
    running.drain(..2);
    assert!(other.now_or_never().is_some());
}

#[tokio::test]
async fn cold_reads_at_their_limit_delay_only_their_own_class() {
    let account = Account::unlimited();
    let mut running = Vec::new();
    for _ in 0..ReadClass::ShortCold.reads_max() {
        running.push(account.read_permit(ReadClass::ShortCold).await);
    }
    for class in ReadClass::ALL.into_iter().filter(|class| *class != ReadClass::ShortCold) {
        tokio::select! {
            biased;
            _ = account.read_permit(ReadClass::ShortCold) => panic!("the limit was exceeded"),
            _permit = account.read_permit(class) => {}
        }
    }
}

const STALLED: Activity = Activity { backlog: MIB, is_busy: false };

/// Connections that hold 1 MiB each, until large work has to wait.
fn fill(budget: &Budget) -> Vec<(Account, Charge)> {
    let next = || {
        let account = budget.open(None);
        account.has_room(Need::Start, MIB).then(|| (account.clone(), account.charge(MIB).unwrap()))
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn a_light_connection_gets_memory_from_an_exhausted_budget() {
    let budget = Budget::new(64 << 20);
    let others = Vec::from_iter((0..4096).map(|_| budget.open(None)));
    let probe = budget.open(None);
    assert!(probe.charge(300 << 10).is_ok());
    assert_eq!(probe.charge(MIB).unwrap_err(), Exhausted::Others);
    let charges = Vec::from_iter(others.iter().map_while(|it| it.charge(300 << 10).ok()));
    assert!(charges.len() < 20 && budget.held() <= 68 << 20, "the reserve is bounded");
}

#[test]
fn a_buffer_counts_once_until_its_last_reference_is_dropped() {
    let budget = Budget::new(8 << 20);
    let accounts = [(); 20].map(|()| budget.open(None));
    let (before, value) = (budget.held(), Bytes::from(vec![7; MIB]));
    let mut shared = Vec::from_iter(accounts.iter().map(|it| it.share(value.clone()).unwrap()));
    shared.truncate(1);
    assert_eq!(budget.held() - before, MIB as u64);
    drop(shared);
    assert_eq!(budget.held(), before);
    assert_eq!(accounts[0].share(vec![7; 4 * MIB].into()), Err(Exhausted::Connection));
}

#[test]
fn queues_leave_room_for_other_calls() {
    let budget = Budget::new(64 << 20);
    let account = budget.open(None);
    let before = budget.held();
    let mut queues = Vec::from_iter((0..64).map(|_| WatchQueueBudget::new(&account)));
    let size = QueueSize { shared: MIB, own: 10_000 };
    let fill = |queue: &mut WatchQueueBudget| queue.resize(size).then(|| queue.charge(MIB));
    let events = Vec::from_iter(queues.iter_mut().filter_map(fill));
    assert_eq!(events.len(), 15);
    assert!(account.has_room(Need::Start, 2 * MIB));
    assert!(queues.iter_mut().all(|queue| queue.resize(QueueSize { shared: 100, own: 100 })));
    drop(events);
    assert_eq!((budget.held(), account.0.weight()), (before, before as i64));
}

#[test]
fn large_work_waits_and_the_lighter_connection_goes_first() {
    let budget = Budget::new(64 << 20);
    let light = budget.open(None);
    let mut holders = fill(&budget);
    let mut heavy = pin!(holders[0].0.clone().reserve(Need::Start, MIB));
    let mut light = pin!(light.reserve(Need::Start, MIB));
    assert!((&mut heavy).now_or_never().is_none() && (&mut light).now_or_never().is_none());
    assert!(holders[1].0.has_room(Need::Continue, 3 * MIB), "started work can finish");
    assert!(budget.0.grant(Instant::now()));
    holders.pop();
    assert!(budget.0.grant(Instant::now()));
    let _granted = light.now_or_never().unwrap().unwrap();
    assert!((&mut heavy).now_or_never().is_none());
    holders.truncate(10);
    assert!(!budget.0.grant(Instant::now()));
    assert!(heavy.now_or_never().unwrap().is_ok());
}

#[test]
fn the_heaviest_connection_gets_the_error_if_waiting_does_not_help() {
    let (budget, now) = (Budget::new(64 << 20), Instant::now());
    let [greedy, other] = [(); 2].map(|()| budget.open(None));
    let _held = take_all(&greedy);
    let mut greedy = pin!(greedy.reserve(Need::Start, MIB));
    let mut other = pin!(other.reserve(Need::Start, 8 * MIB));
    assert!((&mut other).now_or_never().is_none() && (&mut greedy).now_or_never().is_none());
    assert!(budget.0.grant(now) && budget.0.grant(now + STUCK_AFTER));
    assert_eq!(greedy.now_or_never().unwrap().unwrap_err(), Exhausted::Connection);
    assert!(!budget.0.grant(now + 2 * STUCK_AFTER));
    assert!(other.now_or_never().unwrap().is_ok());
}

#[test]
fn a_call_does_not_wait_for_idle_connections() {
    let budget = Budget::new(8 << 20);
    let idle = Vec::from_iter((0..350).map(|_| budget.open(None)));
    let mut call = pin!(idle[0].clone().reserve(Need::Start, MIB / 2));
    assert!((&mut call).now_or_never().is_none());
    budget.0.reclaim(Instant::now());
    assert!(call.now_or_never().unwrap().is_ok());
    assert_eq!(budget.usage().evictions, 0);
}

#[test]
fn a_flood_of_waiting_calls_does_not_get_the_last_memory() {
    let (budget, now) = (Budget::new(64 << 20), Instant::now());
    let holders = fill(&budget);
    let call = |_| Box::pin(holders[0].0.clone().reserve(Need::Start, MIB));
    let mut calls = Vec::from_iter((0..16).map(call));
    assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
    assert!(budget.0.grant(now) && !budget.0.grant(now + STUCK_AFTER));
    assert!(calls.iter_mut().all(|call| call.now_or_never().unwrap().is_err()));
}

#[test]
fn only_stalled_connections_are_evicted_and_only_as_many_as_necessary() {
    let budget = Budget::new(64 << 20);
    let mut holders = fill(&budget);
    holders[9].1.resize(4 * MIB).unwrap();
    holders.iter().for_each(|(account, _)| account.record(0, STALLED));
    let evicted =
        || Vec::from_iter((0..holders.len()).filter(|at| holders[*at].0.eviction().is_some()));
    budget.0.reclaim(Instant::now() - GRACE);
    assert_eq!(evicted(), [0; 0], "they have only just stalled");

    let stalled_at = Instant::now();
    // A trickle is no progress.
    holders[9].0.record(100, STALLED);
    holders[1..].iter().step_by(3).for_each(|(account, _)| account.record(MIB / 8, STALLED));
    for _ in 0..2 {
        budget.0.reclaim(stalled_at + GRACE);
        let evicted = evicted();
        assert!(evicted.contains(&9) && evicted.len() < 5, "{evicted:?}");
        assert!(evicted.iter().all(|at| at % 3 != 1), "{evicted:?}");
    }
}

#[test]
fn a_full_budget_evicts_large_connections_and_spares_a_small_one() {
    let budget = Budget::new(8 << 20);
    let (idle, slow) = (budget.open(None), budget.open(None));
    slow.record(0, Activity { backlog: 100, is_busy: false });
    let busy = |_| {
        let account = budget.open(None);
        account.record(1, Activity { backlog: 0, is_busy: true });
        account.charge(100_000).ok()
    };
    let _charges = Vec::from_iter((0..100).map_while(busy));
    budget.0.reclaim(Instant::now() + GRACE);
    assert!((1..6).contains(&budget.usage().evictions), "{:?}", budget.usage());
    assert!(idle.eviction().is_none() && slow.eviction().is_none());
}

#[test]
fn idle_connections_are_evicted_from_the_client_that_has_the_most() {
    let budget = Budget::new(8 << 20);
    let open = |host| budget.open(Some(SocketAddr::from(([127, 0, 0, host], 1))));
    let (modest, busy) = (open(1), open(2));
    busy.record(1, Activity { backlog: 0, is_busy: true });
    let mut leaked = Vec::from_iter((0..300).map(|_| open(2)));
    budget.0.reclaim(Instant::now() + GRACE);
    assert_eq!(budget.usage().evictions, 0);
    leaked.extend((0..100).map(|_| open(2)));
    budget.0.reclaim(Instant::now() + GRACE);
    assert_eq!(budget.usage().evictions, 17);
    assert!(leaked[..17].iter().all(|it| it.eviction().is_some()));
    assert!(modest.eviction().is_none() && busy.eviction().is_none());
}
