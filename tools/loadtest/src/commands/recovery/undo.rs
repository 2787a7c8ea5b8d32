//! Measures the undo of a deleted prefix, from the history of three members.

use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::cluster::Cluster;
use revd_loadtest::workloads::keys::PacedPuts;
use revd_measure::comparison::Figure;

use super::Arguments;
use super::keys::Keys;
use crate::commands::timed;

const LOAD_KEYS: u64 = 1_000;

/// One round on a new cluster. Returns the time and the peak memory of `revctl`.
pub(crate) fn measure(arguments: &Arguments, prefix: &'static str) -> Result<[Figure; 2], String> {
    let Arguments { deleted, value_bytes, rate, .. } = *arguments;
    let cluster = Cluster::start(&arguments.revd, &arguments.dir, 3)?;
    let addresses = cluster.addresses();
    let keys = Keys { prefix, count: deleted, value_bytes };
    let to = format!("--to={}", keys.write(addresses[0], deleted)?);
    let hash = keys.hash(addresses[0])?;

    let revctl = arguments.revctl.clone();
    let endpoints = format!("--endpoints={}", addresses.join(","));
    timed::run(&revctl, &["del", prefix, "--prefix", "--command-timeout=10m", &endpoints])?;
    Keys { count: 0, ..keys }.hash(addresses[0])?;

    let undo = async {
        let run = move || timed::run(&revctl, &["undo", prefix, &to, "--yes", &endpoints]);
        let figures = tokio::task::spawn_blocking(run).await;
        figures.map_err(|e| e.to_string())?
    };
    let (puts, figures) = block_on(async {
        let connections = Connection::open_each(&addresses).await?;
        let load = PacedPuts { rate, value_bytes: value_bytes.into(), key_space: LOAD_KEYS };
        load.during(&connections, undo).await
    })?;
    eprintln!("{} concurrent puts, p99 {:.1} ms", puts.calls(), puts.latencies.milliseconds(0.99));
    addresses.iter().try_for_each(|address| keys.verify(address, hash))?;
    Ok(figures)
}
