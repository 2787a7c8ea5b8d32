//! Measures the undo of a deleted prefix, from the history of three members.

use std::cell::Cell;
use std::rc::Rc;

use benches::client::Connection;
use benches::cluster::Cluster;
use benches::interrupt::block_on;
use benches::open_loop::{self, OpenLoop};
use benches::timed;

use crate::Arguments;
use crate::keys::Keys;

const LOAD_KEYS: u64 = 1_000;

/// One round on a new cluster. Returns the seconds and the peak MiB of `revctl`.
pub(crate) fn measure(arguments: &Arguments, prefix: &'static str) -> Result<(f64, f64), String> {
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

    let is_over = Rc::new(Cell::new(false));
    let undo = async {
        let run = move || timed::run(&revctl, &["undo", prefix, &to, "--yes", &endpoints]);
        let figures = tokio::task::spawn_blocking(run).await;
        is_over.set(true);
        figures.map_err(|e| e.to_string())?
    };
    let (puts, figures) = block_on(async {
        let connections = Connection::open_each(&addresses).await?;
        let load = OpenLoop { rate, value_bytes: value_bytes.into(), key_space: LOAD_KEYS };
        tokio::try_join!(open_loop::puts(&connections, load, Rc::clone(&is_over)), undo)
    })?;
    eprintln!("{} concurrent puts, p99 {:.1?}", puts.count(), puts.percentile(0.99));
    addresses.iter().try_for_each(|address| keys.verify(address, hash))?;
    Ok(figures)
}
