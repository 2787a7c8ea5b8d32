//! One run of a herd: a new server, the calls that prepare it, and the measurement.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb::{PutRequest, WatchCreateRequest};
use revd_loadtest::client::Connection;
use revd_loadtest::servers::process::Server;
use revd_loadtest::servers::usage::Sample;
use revd_loadtest::workloads::bystander::Bystander;
use revd_loadtest::workloads::herd::{self, Watchers};
use revd_loadtest::workloads::{fill, keys};
use revd_measure::comparison::Figure;
use tokio::time::{sleep, timeout};

use crate::commands::figures::milliseconds;

pub(super) const VALUE_BYTES: usize = 16;

/// Even a shorter herd is measured for this long, so that the bystander makes several calls.
const DURATION_MIN: Duration = Duration::from_millis(100);

/// A server is idle if it uses less than [`IDLE_CPU_MAX`] in this time.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_CPU_MAX: Duration = Duration::from_millis(15);

/// etcd never becomes idle while watchers are stalled.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Trial {
    pub(super) server: Server,
    /// For the calls that prepare or cause a herd.
    pub(super) connection: Connection,
    /// The bystander's, if authentication is enabled.
    pub(super) token: Option<String>,
    /// The id of a proxy's process, whose CPU time counts too.
    pub(super) proxy: Option<u32>,
    limit: Duration,
}

impl Trial {
    pub(super) async fn start(program: &Path, dir: &Path, limit: Duration) -> Result<Self, String> {
        let mut server = Server::new(program, dir)?;
        // No herd measures logins.
        server.member.flags.push("--bcrypt-cost=4".to_owned());
        let connection = launch(&mut server).await?;
        Ok(Self { server, connection, token: None, proxy: None, limit })
    }

    pub(super) async fn restart(&mut self) -> Result<(), String> {
        self.server.kill();
        self.connection = launch(&mut self.server).await?;
        Ok(())
    }

    /// Calls a method such as `KV/Put`.
    pub(super) async fn call(&self, method: &str, request: impl Message) -> Result<Bytes, String> {
        let response =
            self.connection.method(&format!("/etcdserverpb.{method}")).call(&request).await;
        response.map_err(|error| format!("{method}: {error}"))
    }

    /// Puts the key of each number below `count`. Returns the last revision.
    pub(super) async fn fill(
        &self,
        count: u64,
        value_bytes: usize,
        key: impl Fn(u64) -> String + 'static,
    ) -> Result<i64, String> {
        let value = keys::incompressible(value_bytes);
        let put =
            move |n| PutRequest { key: key(n).into(), value: value.clone(), ..<_>::default() };
        fill::puts(std::slice::from_ref(&self.connection), count, put).await
    }

    pub(super) async fn connect(&self, clients: u64) -> Result<Vec<Connection>, String> {
        herd::connect(&self.server.address, clients, None).await
    }

    /// Lets the server finish the background work of the setup.
    pub(super) async fn settle(&self) -> Result<(), String> {
        let start = Instant::now();
        while !self.is_idle().await? && start.elapsed() < SETTLE_TIMEOUT {}
        Ok(())
    }

    async fn is_idle(&self) -> Result<bool, String> {
        let before = self.sample()?;
        sleep(IDLE_INTERVAL).await;
        Ok(self.sample()?.since(&before).total().cpu < IDLE_CPU_MAX)
    }

    fn sample(&self) -> Result<Sample, String> {
        Sample::of(&Vec::from_iter([self.server.id()].into_iter().chain(self.proxy)))
    }

    /// Runs a herd beside a bystander. Returns the figures, and the herd's result unless it has
    /// timed out.
    pub(super) async fn measure<T>(
        &self,
        herd: impl Future<Output = Result<T, String>>,
    ) -> Result<(Vec<Figure>, Option<T>), String> {
        // Outlives the timeout, so that the watchers stay and the server continues its work.
        let mut herd = std::pin::pin!(herd);
        let bystander = Bystander::start(&self.server.address, self.token.as_deref()).await?;
        let before = self.sample()?;
        let (result, ()) = tokio::join!(timeout(self.limit, &mut herd), sleep(DURATION_MIN));
        let result = result.ok().transpose()?;
        let cpu = self.sample()?.since(&before).total().cpu;
        let seen = bystander.stop().await?;
        // A lost event must not pass for a slow server.
        if result.is_none() && self.is_idle().await? {
            let missing = "events or responses are missing at the --limit, and the server is idle";
            timeout(SETTLE_TIMEOUT, herd).await.map_err(|_| missing)??;
        }
        let failed =
            seen.renewals.failed + seen.livez.failed + seen.readyz.failed + seen.lists.failed;
        let figures = vec![
            Figure::median("server CPU, s", cpu.as_secs_f64()),
            Figure::median("slowest renewal, ms", milliseconds(seen.renewals.slowest)),
            Figure::median("slowest /livez, ms", milliseconds(seen.livez.slowest)),
            Figure::median("slowest /readyz, ms", milliseconds(seen.readyz.slowest)),
            Figure::median("slowest list, ms", milliseconds(seen.lists.slowest)),
            Figure::sum("expired leases, all rounds", seen.has_expired.into()),
            Figure::sum("failed calls, all rounds", failed),
            Figure::sum("timeouts, all rounds", result.is_none().into()),
        ];
        Ok((figures, result))
    }

    /// As [`Trial::measure`], and then checks that the watchers get no further events.
    pub(super) async fn measure_watchers(
        &self,
        herd: impl Future<Output = Result<Watchers, String>>,
    ) -> Result<Vec<Figure>, String> {
        let (figures, watchers) = self.measure(herd).await?;
        if let Some(watchers) = watchers {
            watchers.finish(&self.connection).await?;
        }
        Ok(figures)
    }
}

async fn launch(server: &mut Server) -> Result<Connection, String> {
    server.launch()?;
    keys::first_put(&server.address).await?;
    Connection::open(&server.address).await
}

/// A watcher of the keys that start with `directory` and a slash.
pub(super) fn watch_below(directory: &str) -> WatchCreateRequest {
    let (key, range_end) = (format!("{directory}/").into(), format!("{directory}0").into());
    WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() }
}
