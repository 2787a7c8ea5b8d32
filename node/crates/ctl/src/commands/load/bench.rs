//! `bench`: the workloads, and the order of preparing, measuring and cleaning up.

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use clap::builder::RangedU64ValueParser;
use clap::value_parser;
use futures_util::future::{join_all, try_join_all};
use revd_api::etcdserverpb::RangeRequest;
use revd_client::{Client, Code, Connection, Keys, Txn, Watch, compare, request};
use tokio::time::timeout;

use super::generator::{Cause, Interrupt, Length, Load, Measurements, is_out_of_space};
use super::quota::Room;
use super::report;
use super::scratch::{KEY_BYTES_MIN, Scratch};
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::Format;
use crate::output::terminal::note;
use crate::output::text::{quote, size};
use crate::syntax::{bytes, duration};

const WATCHES_MAX: usize = 100_000;

/// A lease that the benchmark cannot revoke expires after this time.
const LEASE_TTL_SECONDS: i64 = 60;

/// Applications keep the rest of the quota. `doctor` warns from this share on.
const QUOTA_PERCENT_MAX: i64 = 80;
/// What a record takes besides its key and value, and the name of a run.
const RECORD_OVERHEAD_BYTES: usize = 96;

fn between(least: usize, most: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(least as u64..=most)
}

#[derive(clap::Subcommand)]
pub(crate) enum Workload {
    /// Write keys
    #[command(after_help = "Examples:\n  revctl bench put --total 100000 --value-size 1024")]
    Put(Flags),
    /// Read keys, after writing them
    #[command(after_help = "Examples:\n  revctl bench range --limit 100 --consistency s")]
    Range {
        /// Keys that each request reads
        #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
        limit: u64,
        /// Linearizable (l) or serializable (s) reads
        #[arg(long, default_value = "l", value_parser = ["l", "s"])]
        consistency: String,
        #[command(flatten)]
        flags: Flags,
    },
    /// Run transactions that compare one key and write several
    #[command(after_help = "Examples:\n  revctl bench txn --puts 16")]
    Txn {
        /// Keys that each transaction writes
        #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..=10_000))]
        puts: u64,
        #[command(flatten)]
        flags: Flags,
    },
    /// Write a key, and wait until all its watchers have received the change
    #[command(after_help = "Examples:\n  revctl bench watch --watchers 100 --rate 200")]
    Watch {
        /// Watchers of each client's key
        #[arg(long, default_value_t = 1, value_parser = between(1, WATCHES_MAX as u64))]
        watchers: usize,
        #[command(flatten)]
        flags: Flags,
    },
    /// Grant a lease, attach a key, renew the lease and revoke it
    #[command(after_help = "Examples:\n  revctl bench lease --duration 30s")]
    Lease(Flags),
}

#[derive(clap::Args)]
pub(crate) struct Flags {
    /// Concurrent clients. Each sends one request at a time
    #[arg(long, default_value_t = 16, value_parser = between(1, 10_000))]
    clients: usize,
    /// Connections that the clients share, spread over the endpoints [default: one per endpoint]
    #[arg(long, value_parser = between(1, 10_000))]
    connections: Option<usize>,
    /// How long to run
    #[arg(long, default_value = "10s", value_parser = duration)]
    duration: Duration,
    /// Send this many requests instead of running for --duration
    #[arg(long, conflicts_with = "duration", value_parser = value_parser!(u64).range(1..))]
    total: Option<u64>,
    /// Requests per second, of all clients together [default: as many as possible]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Distinct keys of put, range and txn
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u64).range(1..=1 << 40))]
    keys: u64,
    /// Size of a key, without the prefix
    #[arg(long, value_name = "BYTES", default_value_t = KEY_BYTES_MIN)]
    #[arg(value_parser = between(KEY_BYTES_MIN, 4096))]
    key_size: usize,
    /// Size of a value
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = between(0, 16 << 20))]
    value_size: usize,
    /// Prefix below which the benchmark creates a unique prefix for its keys
    #[arg(long, default_value = "/revctl-bench/")]
    prefix: OsString,
    /// Afterwards, compact the history of all keys, not only that of the benchmark's
    #[arg(long)]
    auto_compact: bool,
}

impl Workload {
    fn name_and_flags(&self) -> (&'static str, &Flags) {
        match self {
            Self::Put(flags) => ("put", flags),
            Self::Range { flags, .. } => ("range", flags),
            Self::Txn { flags, .. } => ("txn", flags),
            Self::Watch { flags, .. } => ("watch", flags),
            Self::Lease(flags) => ("lease", flags),
        }
    }

    fn validate(&self, flags: &Flags) -> Outcome {
        Err(Failure::bad_arguments(match self {
            _ if flags.duration.is_zero() => "--duration must be more than 0".to_owned(),
            _ if flags.connections > Some(flags.clients) => {
                "--connections must not exceed --clients".to_owned()
            }
            Self::Range { limit, .. } if *limit > flags.keys => {
                "--limit must not exceed --keys".to_owned()
            }
            Self::Txn { puts, .. } if *puts > flags.keys => {
                "--puts must not exceed --keys".to_owned()
            }
            Self::Watch { watchers, .. } if watchers * flags.clients > WATCHES_MAX => {
                format!("--watchers times --clients must not exceed {WATCHES_MAX}")
            }
            _ => return Ok(()),
        }))
    }

    /// How many requests fit. Fails if the flags ask for more.
    fn requests_max(&self, flags: &Flags, room: Room) -> Outcome<u64> {
        let key = flags.prefix.len() + flags.key_size + RECORD_OVERHEAD_BYTES;
        // A value that is just longer than a page takes two.
        let (tombstone, put) = (key as u64 * 2, (key + flags.value_size) as u64 * 2);
        let per_request = match self {
            Self::Range { .. } => {
                let needed = flags.keys.saturating_mul(put + tombstone);
                return room.require(needed, "lower --keys or --value-size").map(|()| u64::MAX);
            }
            Self::Txn { puts, .. } => puts * put,
            Self::Lease(_) => put + tombstone,
            Self::Put(_) | Self::Watch { .. } => put,
        };
        let at_rate = flags.rate.map(|it| (f64::from(it) * flags.duration.as_secs_f64()) as u64);
        let planned = flags.total.or(at_rate).unwrap_or(flags.clients as u64);
        let remedy = "lower --total, --rate, --duration or --value-size";
        room.require(planned.saturating_mul(per_request), remedy)?;
        Ok(room.bytes / per_request)
    }

    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let (name, flags) = self.name_and_flags();
        self.validate(flags)?;
        if !matches!(context.out.format, Format::Simple | Format::Json) {
            return Err(context.out.unsupported());
        }
        let target = context.target().await?;
        let random = RandomState::new();
        let run_id = random.hash_one("run");
        let prefix = [&bytes(&flags.prefix)[..], format!("{run_id:016x}/").as_bytes()].concat();
        let connections = flags.connections.unwrap_or(target.endpoints.len().min(flags.clients));
        let words = (0_u64..).flat_map(|index| random.hash_one(index).to_le_bytes());
        let scratch = Scratch::open(&target, prefix.into(), connections).await?;
        let room = Room::below(&target, QUOTA_PERCENT_MAX).await;
        let bench = Bench {
            workload: &self,
            flags,
            value: words.take(flags.value_size).collect(),
            first_lease: (run_id >> 2) as i64 + 1,
            event_timeout: context.globals.request_timeout(),
            requests_max: self.requests_max(flags, room)?,
            scratch,
            interrupt: Interrupt::listen()?,
        };
        note(format_args!("Writing under {}", quote(&bench.scratch.prefix)));
        let mut workers = bench.workers();
        let measured = bench.measure(name, &mut workers).await;
        let cleaned = bench.clean_up(workers).await;
        let reported = measured.and_then(|measured| {
            report::print(&mut context.out, name, flags.clients, connections, &measured)?;
            if flags.total.is_none()
                && measured.latencies.len() + measured.failed() >= bench.requests_max
            {
                note(format_args!(
                    "Warning: the run has ended early, because it may have used the {} that were \
                     free below {QUOTA_PERCENT_MAX}% of the space quota",
                    size(room.bytes)
                ));
            }
            bench.interrupt.check()?;
            match measured.failed() {
                0 => Ok(()),
                _ if measured.errors.keys().any(|cause| is_out_of_space(cause)) => {
                    Err(Failure::error(
                        "the run has ended early, because the quota or a disk is full. All writes \
                         fail until you follow the advice of `revctl doctor`",
                    ))
                }
                failed => Err(Failure::error(format!("{failed} of the requests failed"))),
            }
        });
        cleaned.and(reported)
    }
}

/// One of the concurrent clients.
struct Worker {
    client: Client<Connection>,
    /// The key of the `watch` and `lease` workloads.
    key: Bytes,
    watches: Vec<Watch<Connection>>,
    /// A lease that may exist.
    lease: Option<i64>,
}

impl Worker {
    async fn revoke(&mut self) -> Result<(), revd_client::Error> {
        let Some(lease) = self.lease else { return Ok(()) };
        match self.client.lease_revoke(lease).await {
            Err(error) if error.status().is_none_or(|it| it.code() != Code::NotFound) => Err(error),
            _ => {
                self.lease = None;
                Ok(())
            }
        }
    }
}

struct Bench<'a> {
    workload: &'a Workload,
    flags: &'a Flags,
    /// Random, so that compression cannot flatter the result.
    value: Bytes,
    /// The benchmark chooses the IDs, so that it can revoke a lease whose grant timed out.
    first_lease: i64,
    event_timeout: Duration,
    requests_max: u64,
    scratch: Scratch,
    interrupt: Interrupt,
}

impl Bench<'_> {
    fn key(&self, number: u64) -> Bytes {
        self.scratch.key(number, self.flags.key_size)
    }

    fn workers(&self) -> Vec<Worker> {
        let worker = |(client, number)| Worker {
            client,
            key: self.key(number),
            watches: Vec::new(),
            lease: None,
        };
        self.scratch.clients(self.flags.clients).into_iter().zip(0..).map(worker).collect()
    }

    async fn measure(&self, label: &'static str, workers: &mut [Worker]) -> Outcome<Measurements> {
        match self.workload {
            Workload::Range { .. } => self.fill(workers).await?,
            Workload::Watch { watchers, .. } => {
                let opened = workers.iter_mut().map(async |worker| {
                    for _ in 0..*watchers {
                        worker.watches.push(worker.client.watch(worker.key.clone()).await?);
                    }
                    Ok::<_, Failure>(())
                });
                self.interrupt.unless_arrived(try_join_all(opened)).await??;
            }
            _ => {}
        }
        let length = self.flags.total.map_or(Length::Time(self.flags.duration), Length::Requests);
        let (requests_max, rate) = (self.requests_max, self.flags.rate);
        let load = Load { label, length, requests_max, rate, counts_backlog: true };
        let send = async |worker: &mut Worker, number| self.send(worker, number).await;
        Ok(load.run(workers, &self.interrupt, send).await)
    }

    /// Writes the keys that the `range` workload reads.
    async fn fill(&self, workers: &mut [Worker]) -> Outcome {
        let length = Length::Requests(self.flags.keys);
        let load = Load {
            label: "Preparing",
            length,
            requests_max: u64::MAX,
            rate: None,
            counts_backlog: false,
        };
        let put = async |worker: &mut Worker, number| self.put(worker, number).await;
        let errors = load.run(workers, &self.interrupt, put).await.errors;
        match errors.keys().next() {
            Some(cause) => Err(Failure::error(format!("cannot write the keys to read: {cause}"))),
            None => self.interrupt.check(),
        }
    }

    async fn send(&self, worker: &mut Worker, number: u64) -> Result<(), Cause> {
        match self.workload {
            Workload::Put(_) => self.put(worker, number).await,
            Workload::Range { limit, consistency, .. } => {
                self.range(worker, number, *limit, consistency == "s").await
            }
            Workload::Txn { puts, .. } => self.txn(worker, number, *puts).await,
            Workload::Watch { .. } => self.notify(worker).await,
            Workload::Lease(_) => self.use_lease(worker, number).await,
        }
    }

    async fn put(&self, worker: &Worker, number: u64) -> Result<(), Cause> {
        worker.client.put(self.key(number % self.flags.keys), self.value.clone()).await?;
        Ok(())
    }

    async fn range(
        &self,
        worker: &Worker,
        number: u64,
        limit: u64,
        serializable: bool,
    ) -> Result<(), Cause> {
        let first = number % (self.flags.keys - limit + 1);
        let keys = match limit {
            1 => Keys::one(self.key(first)),
            _ => Keys::between(self.key(first), self.key(first + limit)),
        };
        let found =
            worker.client.range(RangeRequest { serializable, ..request::get(keys) }).await?;
        // A member that lags may not have all keys yet, which a serializable read permits.
        match serializable || found.count.unsigned_abs() == limit {
            true => Ok(()),
            false => Err(Cause("the response lacks keys that were written".to_owned())),
        }
    }

    async fn txn(&self, worker: &Worker, number: u64, puts: u64) -> Result<(), Cause> {
        let key = |index: u64| self.key((number * puts + index) % self.flags.keys);
        // The comparison is always true, so that every transaction does the same work.
        let txn = Txn::new().when(compare::version(key(0)).greater(-1));
        let put = |txn: Txn, index| txn.then(request::put(key(index), self.value.clone()));
        worker.client.txn((0..puts).fold(txn, put)).await?;
        Ok(())
    }

    async fn notify(&self, worker: &mut Worker) -> Result<(), Cause> {
        let revision = worker.client.put(worker.key.clone(), self.value.clone()).await?;
        let is_new = |kv: revd_client::KeyValue| kv.mod_revision >= revision;
        let received = try_join_all(worker.watches.iter_mut().map(async |watch| {
            // Skips the changes of earlier requests that timed out.
            while !watch.next().await?.events.into_iter().filter_map(|it| it.kv).any(is_new) {}
            Ok::<_, Cause>(())
        }));
        let late = |_| Cause("a watcher did not receive the change in time".to_owned());
        timeout(self.event_timeout, received).await.map_err(late)?.map(drop)
    }

    async fn use_lease(&self, worker: &mut Worker, number: u64) -> Result<(), Cause> {
        // A failed request leaves its lease behind.
        worker.revoke().await?;
        let lease = *worker.lease.insert(self.first_lease + number as i64);
        worker.client.lease_grant(LEASE_TTL_SECONDS, lease).await?;
        let mut put = request::put(worker.key.clone(), self.value.clone());
        put.lease = lease;
        worker.client.put_with(put).await?;
        if worker.client.lease_keep_alive(lease).await?.ttl <= 0 {
            return Err(Cause("the lease was gone before its renewal".to_owned()));
        }
        Ok(worker.revoke().await?)
    }

    async fn clean_up(&self, workers: Vec<Worker>) -> Outcome {
        let revoked = join_all(workers.into_iter().map(async |mut it| it.revoke().await)).await;
        let revision = self.scratch.clear().await?;
        match self.flags.auto_compact {
            true => self.scratch.compact(revision).await?,
            false => note("The keys are deleted. Their history takes space until a compaction"),
        }
        revoked.into_iter().collect::<Result<(), _>>().map_err(|error| {
            Failure::error(format!(
                "cannot revoke the test's leases, which expire within {LEASE_TTL_SECONDS}s: {}",
                Failure::from(error)
            ))
        })
    }
}
