//! Reads the work of a server from its metrics.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::client;
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::http::{self, Request};

pub struct Meter {
    process: u32,
    http: http::Client,
    units: Cell<Option<u64>>,
}

pub fn get(path: &str) -> Request {
    Request { method: "GET".to_owned(), path: path.to_owned(), headers: Vec::new(), body: None }
}

impl Meter {
    pub fn new(process: u32, url: &str) -> Self {
        Self { process, http: http::Client::new(url), units: Cell::default() }
    }

    /// The value of the first sample that starts with `name`.
    pub async fn metric(&self, name: &str) -> u64 {
        let page = String::from_utf8(self.http.send(&get("/metrics")).await.unwrap().1).unwrap();
        let line = page.lines().find(|line| line.starts_with(name));
        line.unwrap_or_else(|| panic!("no {name}")).rsplit(' ').next().unwrap().parse().unwrap()
    }

    /// How often a gRPC method was called. `None` for the path of an HTTP request.
    pub async fn calls(&self, method: &str) -> Option<u64> {
        let path = (!method.starts_with('/')).then(|| client::path(method))?;
        let (service, method) = path.path()[1..].split_once('/').unwrap();
        let labels = format!("grpc_method=\"{method}\",grpc_service=\"{service}\"");
        Some(self.metric(&format!("grpc_server_started_total{{{labels}")).await)
    }

    pub async fn longest_turn(&self) -> u64 {
        self.wait_until_idle().await;
        self.metric("revd_longest_turn_work_units").await
    }

    /// Counts the work of `calls`, including what the server does after it has responded.
    pub async fn measure<T>(&self, calls: impl Future<Output = T>) -> T {
        let before = self.total().await;
        let result = calls.await;
        let after = self.total().await;
        let scrape = self.total().await - after;
        let earlier = self.units.replace(Some((after - before).saturating_sub(scrape)));
        assert!(earlier.is_none(), "a case measures only once");
        result
    }

    pub fn take_units(&self) -> u64 {
        self.units.take().expect("each case calls `measure`")
    }

    async fn total(&self) -> u64 {
        self.wait_until_idle().await;
        self.metric("revd_work_units_total").await
    }

    /// Waits until all threads of the server sleep. A thread that waits for a CPU does not, so this
    /// also holds on a busy machine. One look could miss work that passes between two threads.
    async fn wait_until_idle(&self) {
        let (start, mut idle_looks) = (Instant::now(), 0);
        while idle_looks < 3 {
            assert!(start.elapsed() < 5 * WAIT_TIMEOUT, "the server stays busy");
            tokio::time::sleep(Duration::from_millis(1)).await;
            idle_looks = if self.is_idle() { idle_looks + 1 } else { 0 };
        }
    }

    fn is_idle(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.process));
        let mut stats = threads
            .expect("this test needs Linux")
            .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("stat")).ok());
        stats.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('S')))
    }
}
