//! `check perf` and `check datascale`, with etcdctl's loads and limits.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use bytes::Bytes;
use revd_client::{Client, Connection};

use super::generator::{Interrupt, Length, Load, Measurements};
use super::quota::Room;
use super::scratch::Scratch;
use crate::commands::cluster::arguments::reject_surplus;
use crate::connect::Target;
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::Output;
use crate::output::terminal::{Unit, progress};
use crate::output::text::quote;
use crate::syntax::bytes;

const PERF_DURATION: Duration = Duration::from_secs(60);
const THROUGHPUT_FRACTION_MIN: f64 = 0.9;
const LATENCY_SECONDS_MAX: f64 = 0.5;
const DEVIATION_SECONDS_MAX: f64 = 0.1;

/// The timeout for a compaction or a defragmentation.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(600);

const MEMORY_METRIC: &str = "process_resident_memory_bytes";

#[derive(clap::Subcommand)]
pub(crate) enum Check {
    /// Write at a fixed rate for 60 seconds, and check throughput and latency
    #[command(after_help = "Examples:\n  revctl check perf --load m")]
    Perf {
        /// Prefix for the test's keys. It must have no keys
        #[arg(long, default_value = "/etcdctl-check-perf/")]
        prefix: OsString,
        /// Writes per second: s (150), m (1,000), l (8,000) or xl (15,000)
        #[arg(long, default_value = "s")]
        load: String,
        #[command(flatten)]
        afterwards: Afterwards,
    },
    /// Write many keys, and report how much the first endpoint's memory grows
    #[command(after_help = "Examples:\n  revctl check datascale --load m --auto-compact")]
    Datascale {
        /// Prefix for the test's keys. It must have no keys
        #[arg(long, default_value = "/etcdctl-check-datascale/")]
        prefix: OsString,
        /// Keys of 1 KiB: s (10,000), m (100,000), l (1,000,000) or xl (3,000,000)
        #[arg(long, default_value = "s")]
        load: String,
        #[command(flatten)]
        afterwards: Afterwards,
    },
}

#[derive(clap::Args)]
pub(crate) struct Afterwards {
    /// Afterwards, compact the history of all keys, not only that of the test's
    #[arg(long)]
    auto_compact: bool,
    /// Afterwards, defragment each endpoint
    #[arg(long)]
    auto_defrag: bool,
    #[arg(hide = true)]
    surplus: Vec<OsString>,
}

struct Size {
    clients: usize,
    /// Writes per second, for `check perf`.
    rate: u32,
    /// For `check datascale`.
    keys: u64,
}

impl Size {
    fn parse(name: &str) -> Outcome<Self> {
        let (clients, rate, keys) = match name {
            "s" | "small" => (50, 150, 10_000),
            "m" | "medium" => (200, 1000, 100_000),
            "l" | "large" => (500, 8000, 1_000_000),
            "xl" | "xLarge" => (1000, 15_000, 3_000_000),
            _ => {
                let message = format!("unknown load {name:?}; use s, m, l or xl");
                return Err(Failure::new(code::BAD_FEATURE, message));
            }
        };
        Ok(Self { clients, rate, keys })
    }
}

impl Check {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let (Self::Perf { prefix, load, afterwards }
        | Self::Datascale { prefix, load, afterwards }) = &self;
        reject_surplus(&afterwards.surplus)?;
        let run = Run::start(context, prefix, Size::parse(load)?).await?;
        // etcdctl runs any load, so this rejects only one that is certain to fill the quota.
        let needed = match self {
            Self::Perf { .. } => u64::from(run.size.rate) * PERF_DURATION.as_secs() * (256 + 1024),
            Self::Datascale { .. } => run.size.keys * 1024,
        };
        Room::below(&run.target, 100).await.require(needed, "choose a smaller --load")?;
        match self {
            Self::Perf { .. } => run.perf(&mut context.out, afterwards).await,
            Self::Datascale { .. } => run.datascale(&mut context.out, afterwards).await,
        }
    }
}

struct Run {
    target: Target,
    size: Size,
    scratch: Scratch,
    interrupt: Interrupt,
}

impl Run {
    async fn start(context: &Context, prefix: &OsStr, size: Size) -> Outcome<Self> {
        let target = context.target().await?;
        let scratch = Scratch::open(&target, bytes(prefix), size.clients).await?;
        Ok(Self { target, size, scratch, interrupt: Interrupt::listen()? })
    }

    async fn perf(&self, out: &mut Output, afterwards: &Afterwards) -> Outcome {
        let (length, rate) = (Length::Time(PERF_DURATION), Some(self.size.rate));
        let measured = self.write(length, rate, 256, 1024).await;
        self.clean_up(out, afterwards).await?;
        print_errors(out, &measured)?;
        let verdicts = verdicts(&measured, self.size.rate);
        verdicts.iter().try_for_each(|(Ok(line) | Err(line))| out.line(line))?;
        let has_passed = measured.errors.is_empty() && verdicts.iter().all(Result::is_ok);
        out.line(if has_passed { "PASS" } else { "FAIL" })?;
        if has_passed { Ok(()) } else { Err(Failure::silent(code::ERROR)) }
    }

    async fn datascale(&self, out: &mut Output, afterwards: &Afterwards) -> Outcome {
        let Size { keys, clients, .. } = self.size;
        let before = self.memory_bytes(out, "before").await?;
        out.line(format_args!(
            "Start data scale check for work load [{keys} key-value pairs, 1024 bytes per \
             key-value, {clients} concurrent clients]."
        ))?;
        out.flush()?;
        let measured = self.write(Length::Requests(keys), None, 512, 512).await;
        let after = self.memory_bytes(out, "after").await;
        self.clean_up(out, afterwards).await?;
        let megabytes = (after? - before) / f64::from(1 << 20);
        print_errors(out, &measured)?;
        if !measured.errors.is_empty() {
            return Err(Failure::silent(code::ERROR));
        }
        out.line(format_args!("PASS: Approximate system memory used : {megabytes:.2} MB."))
    }

    async fn write(
        &self,
        length: Length,
        rate: Option<u32>,
        key_bytes: usize,
        value_bytes: usize,
    ) -> Measurements {
        let value = Bytes::from(vec![0; value_bytes]);
        let put = async |client: &mut Client<Connection>, number: u64| {
            // Scattered keys, like etcdctl's random ones, cost more to index than ascending ones.
            client.put(self.scratch.key(number.reverse_bits(), key_bytes), value.clone()).await?;
            Ok(())
        };
        let load =
            Load { label: "Writing", length, requests_max: u64::MAX, rate, counts_backlog: false };
        load.run(&mut self.scratch.clients(self.size.clients), &self.interrupt, put).await
    }

    /// The resident memory of the first endpoint.
    async fn memory_bytes(&self, out: &mut Output, when: &str) -> Outcome<f64> {
        let endpoint = self.target.endpoints.first().map_or("", String::as_str);
        let memory = self.target.http_get(endpoint, "/metrics").await.and_then(|page| {
            let value = |line: &str| line.strip_prefix(MEMORY_METRIC)?.trim().parse().ok();
            String::from_utf8_lossy(page.body()).lines().find_map(value).ok_or_else(|| {
                let status = page.status();
                Failure::error(format!("/metrics of {endpoint} ({status}) has no {MEMORY_METRIC}"))
            })
        });
        if memory.is_err() {
            out.line(format_args!(
                "FAIL: Could not read {MEMORY_METRIC} {when} the put operations."
            ))?;
        }
        memory
    }

    /// Fails after an interrupt, because a partial run justifies no verdict.
    async fn clean_up(&self, out: &mut Output, afterwards: &Afterwards) -> Outcome {
        let revision = self.scratch.clear().await?;
        self.interrupt.check()?;
        self.interrupt.unless_arrived(afterwards.run(out, &self.target, revision)).await?
    }
}

impl Afterwards {
    async fn run(&self, out: &mut Output, target: &Target, revision: i64) -> Outcome {
        if self.auto_compact {
            out.line(format_args!("Compacting with revision {revision}"))?;
            out.flush()?;
            let _spinner = progress("Compacting", Unit::Items, None);
            let client = target.client().await?.with_call_timeout(MAINTENANCE_TIMEOUT);
            client.compact(revision, true).await?;
            out.line(format_args!("Compacted with revision {revision}"))?;
        }
        for endpoint in target.endpoints.iter().filter(|_| self.auto_defrag) {
            let name = quote(endpoint.as_bytes());
            out.line(format_args!("Defragmenting {name}"))?;
            out.flush()?;
            let _spinner = progress("Defragmenting", Unit::Items, None);
            let client = target.client_of(std::slice::from_ref(endpoint)).await?;
            client.with_call_timeout(MAINTENANCE_TIMEOUT).defragment().await?;
            out.line(format_args!("Defragmented {name}"))?;
        }
        Ok(())
    }
}

fn print_errors(out: &mut Output, measured: &Measurements) -> Outcome {
    if !measured.errors.is_empty() {
        out.line("FAIL: too many errors")?;
    }
    let mut errors = measured.errors.iter();
    errors.try_for_each(|(cause, count)| out.line(format_args!("FAIL: ERROR({cause}) -> {count}")))
}

/// The lines about throughput, the slowest request and the deviation. A failed one is an `Err`.
fn verdicts(measured: &Measurements, rate: u32) -> [Result<String, String>; 3] {
    let throughput = measured.throughput();
    let writes = throughput as u64 + 1;
    let slowest = measured.latencies.max() as f64 / 1e6;
    let deviation = measured.latencies.stdev() / 1e6;
    [
        match throughput > f64::from(rate) * THROUGHPUT_FRACTION_MIN {
            true => Ok(format!("PASS: Throughput is {writes} writes/s")),
            false => Err(format!("FAIL: Throughput too low: {writes} writes/s")),
        },
        match slowest <= LATENCY_SECONDS_MAX {
            true => Ok(format!("PASS: Slowest request took {slowest:.6}s")),
            false => Err(format!("Slowest request took too long: {slowest:.6}s")),
        },
        match deviation <= DEVIATION_SECONDS_MAX {
            true => Ok(format!("PASS: Stddev is {deviation:.6}s")),
            false => Err(format!("Stddev too high: {deviation:.6}s")),
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_checked_separately() {
        let passes = |latencies: &[(u64, u64)]| {
            let mut measured = Measurements::new();
            measured.elapsed = Duration::from_secs(1);
            for (micros, count) in latencies {
                measured.latencies.record_n(*micros, *count).unwrap();
            }
            verdicts(&measured, 100).map(|verdict| verdict.is_ok())
        };
        assert_eq!(passes(&[(1000, 91)]), [true, true, true]);
        assert_eq!(passes(&[(1000, 89)]), [false, true, true]);
        assert_eq!(passes(&[(1000, 99), (600_000, 1)]), [true, false, true]);
        assert_eq!(passes(&[(1000, 50), (400_000, 50)]), [true, true, false]);
    }
}
