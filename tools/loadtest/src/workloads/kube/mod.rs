//! An open-loop load that simulates a Kubernetes control plane, with one API server for
//! each member. Must run on a [`LocalSet`](tokio::task::LocalSet).
//!
//! | activity | rate |
//! | --- | --- |
//! | a node renews its Lease object | every 10 s for each node |
//! | a pod of 4 to 12 KiB is created, updated four times and deleted | 1/s for every 200 nodes |
//! | an Event object is created, with a shared lease | three for each such pod |
//! | a watch progress request | 10/s |
//! | the objects of a resource are counted | every 2 s |
//! | all pods are listed; the history is compacted | see [`Workload`] |

mod objects;
mod storage;
mod watches;

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_measure::statistics::Latencies;
use tokio::task::{JoinHandle, JoinSet, spawn_local};

use self::objects::{EVENT_BYTES, NODE_LEASE_BYTES, RESOURCES, Values, pod_bytes};
use self::storage::{Storage, WRITE_TIMEOUT, Write, WriteResult};
use crate::client::{Connection, Requests};
use crate::generator::open_loop;

/// The number of writes in flight while the initial objects are created.
const PRELOAD_WRITES: usize = 200;

/// The time for the watchers to be created before the measurement.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The timeout for events to arrive after the last write.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The parameters of the load.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// The number of Kubernetes nodes.
    pub nodes: usize,
    /// The number of pods that exist throughout.
    pub pods: usize,
    /// The interval between lists of all pods. The first list starts immediately.
    pub list_interval: Duration,
    /// The interval between compactions. Each keeps the history of one interval.
    pub compaction_interval: Duration,
    /// The length of the measurement.
    pub duration: Duration,
}

/// The results.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of acknowledged writes.
    pub writes: u64,
    /// The bytes of their keys and values.
    pub payload_bytes: u64,
    /// The number of calls that failed, timed out or could not start, including the preload.
    pub failed_calls: u64,
    /// The error of the first such call.
    pub first_error: Option<String>,
    /// The number of watch events that did not arrive, summed over the API servers.
    pub missing_events: u64,
    /// The times from when a write was due to its response or failure.
    pub write_latencies: Latencies,
    /// The times from sending a write to the arrival of its watch event.
    pub watch_latencies: Latencies,
    /// The durations of complete lists.
    pub list_latencies: Latencies,
}

/// The state of the simulated control plane.
pub struct ControlPlane {
    workload: Workload,
    storages: Vec<Storage>,
    watch_streams: RefCell<Vec<Requests>>,
    /// The number of watch events that each API server has received.
    received: Vec<Cell<u64>>,
    values: Values,
    event_lease: i64,
    /// The `mod_revision` of each node's Lease object.
    node_revisions: Vec<Cell<i64>>,
    revision: Cell<i64>,
    next_compaction: Cell<i64>,
    outcome: RefCell<Outcome>,
}

impl ControlPlane {
    /// Creates the initial objects and the watchers.
    ///
    /// # Errors
    /// If a connection, the lease or a watch stream cannot be created.
    pub async fn prepare(addresses: &[&str], workload: Workload) -> Result<Rc<Self>, String> {
        let connections = Connection::open_each(addresses).await?;
        let storages: Vec<Storage> = connections.iter().map(Storage::new).collect();
        let plane = Rc::new(Self {
            workload,
            event_lease: storages[0].grant_event_lease().await?,
            storages,
            watch_streams: RefCell::default(),
            received: vec![Cell::new(0); connections.len()],
            values: Values::new(),
            node_revisions: vec![Cell::new(0); workload.nodes],
            revision: Cell::new(0),
            next_compaction: Cell::new(0),
            outcome: RefCell::default(),
        });
        let mut preload = JoinSet::new();
        for first in 0..PRELOAD_WRITES {
            preload.spawn_local(Rc::clone(&plane).preload(first));
        }
        preload.join_all().await;
        let Outcome { failed_calls, first_error, .. } = plane.outcome.take();
        plane.outcome.replace(Outcome { failed_calls, first_error, ..Outcome::default() });
        for (server, connection) in connections.iter().enumerate() {
            Rc::clone(&plane).watch(server, connection).await?;
        }
        tokio::time::sleep(SETTLE_TIME).await;
        Ok(plane)
    }

    /// Runs the load, and waits for all responses.
    ///
    /// # Errors
    /// If a task panics. Failed calls are only counted.
    pub async fn run(self: &Rc<Self>) -> Result<(), String> {
        let Workload { nodes, list_interval, compaction_interval, .. } = self.workload;
        let pod_rate = nodes as f64 / 200.0;
        let activities = [
            self.repeat(nodes as f64 / 10.0, Self::renew_node_lease),
            self.repeat(pod_rate, Self::run_pod),
            self.repeat(3.0 * pod_rate, Self::create_event),
            self.repeat(10.0, Self::request_progress),
            self.repeat(0.5, Self::count),
            self.repeat(list_interval.as_secs_f64().recip(), Self::list_pods),
            self.repeat(compaction_interval.as_secs_f64().recip(), Self::compact),
        ];
        for activity in activities {
            activity.await.map_err(|e| e.to_string())??;
        }
        Ok(())
    }

    /// Waits for outstanding watch events, and returns the results.
    pub async fn finish(&self) -> Outcome {
        let (writes, start) = (self.outcome.borrow().writes, Instant::now());
        let missing = || self.received.iter().map(|n| writes.saturating_sub(n.get())).sum::<u64>();
        while missing() > 0 && start.elapsed() < DRAIN_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Outcome { missing_events: missing(), ..self.outcome.take() }
    }

    async fn preload(self: Rc<Self>, first: usize) {
        for node in (first..self.workload.nodes).step_by(PRELOAD_WRITES) {
            Rc::clone(&self).renew_node_lease(node, Instant::now()).await;
        }
        for pod in (first..self.workload.pods).step_by(PRELOAD_WRITES) {
            let put = self.put(objects::pod_key(pod), 0, pod_bytes(pod));
            self.write(pod, put, Instant::now()).await;
        }
    }

    async fn watch(self: Rc<Self>, server: usize, connection: &Connection) -> Result<(), String> {
        let stream = watches::open(connection, self.revision.get() + 1).await;
        let (requests, responses) = stream.map_err(|e| format!("cannot watch: {e}"))?;
        self.watch_streams.borrow_mut().push(requests);
        spawn_local(async move {
            let record = |value: &[u8]| {
                self.received[server].update(|events| events + 1);
                if let Some(age) = self.values.age(value) {
                    self.outcome.borrow_mut().watch_latencies.add(age);
                }
            };
            self.fail(watches::read(responses, record).await);
        });
        Ok(())
    }

    /// Starts `activity` `rate` times per second, with a sequence number and the time it was due.
    fn repeat<F: Future<Output = ()> + 'static>(
        self: &Rc<Self>,
        rate: f64,
        activity: fn(Rc<Self>, usize, Instant) -> F,
    ) -> JoinHandle<Result<(), String>> {
        let plane = Rc::clone(self);
        let load = open_loop(rate, self.workload.duration, pending::<()>(), move |n, due| {
            let plane = Rc::clone(&plane);
            async move {
                match due.elapsed() > WRITE_TIMEOUT {
                    true => plane.fail(format!("a call could not start within {WRITE_TIMEOUT:?}")),
                    false => activity(plane, n as usize, due).await,
                }
                Ok(())
            }
        });
        spawn_local(async { load.await.map(drop) })
    }

    async fn renew_node_lease(self: Rc<Self>, n: usize, due: Instant) {
        let node = n % self.workload.nodes;
        let revision = &self.node_revisions[node];
        let put = self.put(objects::node_lease_key(node), revision.get(), NODE_LEASE_BYTES);
        revision.set(self.write(n, put, due).await);
    }

    async fn run_pod(self: Rc<Self>, n: usize, due: Instant) {
        let (key, bytes) = (objects::pod_key(self.workload.pods + n), pod_bytes(n));
        let mut revision = self.write(n, self.put(key.clone(), 0, bytes), due).await;
        for _ in 0..4 {
            let update = self.put(key.clone(), revision, bytes);
            revision = self.write(n, update, Instant::now()).await;
        }
        self.write(n, Write { key, revision, value: None, lease: 0 }, Instant::now()).await;
    }

    async fn create_event(self: Rc<Self>, n: usize, due: Instant) {
        let put = self.put(objects::event_key(n), 0, EVENT_BYTES);
        self.write(n, Write { lease: self.event_lease, ..put }, due).await;
    }

    async fn request_progress(self: Rc<Self>, n: usize, _: Instant) {
        let stream = &mut self.watch_streams.borrow_mut()[n % self.storages.len()];
        watches::request_progress(stream).unwrap_or_else(|error| self.fail(error));
    }

    async fn count(self: Rc<Self>, n: usize, _: Instant) {
        let count = self.storage(n / RESOURCES.len()).count(RESOURCES[n % RESOURCES.len()]);
        count.await.unwrap_or_else(|error| self.fail(error));
    }

    async fn list_pods(self: Rc<Self>, n: usize, due: Instant) {
        match self.storage(n).list("pods").await {
            Ok(pods) if pods < self.workload.pods => {
                self.fail(format!("a list has only {pods} of {} pods", self.workload.pods));
            }
            Ok(_) => self.outcome.borrow_mut().list_latencies.add(due.elapsed()),
            Err(error) => self.fail(error),
        }
    }

    async fn compact(self: Rc<Self>, n: usize, _: Instant) {
        let revision = self.next_compaction.replace(self.revision.get());
        // Without a write since, the next compaction would repeat the revision and be rejected.
        if revision > 0 && revision < self.revision.get() {
            self.storage(n).compact(revision).await.unwrap_or_else(|error| self.fail(error));
        }
    }

    fn put(&self, key: Bytes, revision: i64, value_bytes: usize) -> Write {
        Write { key, revision, value: Some(self.values.generate(value_bytes)), lease: 0 }
    }

    /// Makes and records a write. Returns the revision that the next write of the key expects.
    async fn write(&self, n: usize, write: Write, due: Instant) -> i64 {
        let expected = write.revision;
        let payload_bytes = write.key.len() + write.value.as_ref().map_or(0, Bytes::len);
        let result = self.storage(n).write(write).await;
        self.outcome.borrow_mut().write_latencies.add(due.elapsed());
        match result {
            Ok(WriteResult::Applied(revision)) => {
                let mut outcome = self.outcome.borrow_mut();
                outcome.writes += 1;
                outcome.payload_bytes += payload_bytes as u64;
                self.revision.update(|known| known.max(revision));
                revision
            }
            Ok(WriteResult::Conflict(revision)) => revision,
            Err(error) => {
                self.fail(error);
                expected
            }
        }
    }

    fn storage(&self, n: usize) -> &Storage {
        &self.storages[n % self.storages.len()]
    }

    fn fail(&self, error: String) {
        let mut outcome = self.outcome.borrow_mut();
        outcome.failed_calls += 1;
        outcome.first_error.get_or_insert(error);
    }
}
