use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::Poller;

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn an_earlier_timer_reaches_a_waiting_thread_and_fires_once() {
    let poller = Poller::new().unwrap();
    poller.set_timer(Some(Instant::now() + HOUR));
    std::thread::scope(|scope| {
        scope.spawn(|| while !poller.poll(None) {});
        poller.set_timer(Some(Instant::now() + Duration::from_millis(5)));
    });
    assert!(!poller.poll(Some(Duration::ZERO)));
}

#[test]
fn each_of_two_waiting_threads_can_be_notified() {
    let (poller, (sender, returned)) = (Poller::new().unwrap(), mpsc::channel());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| sender.send(poller.poll(Some(HOUR))).unwrap());
        }
        for _ in 0..2 {
            poller.notify();
            assert_eq!(returned.recv(), Ok(false));
        }
    });
}
