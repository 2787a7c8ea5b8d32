//! What real processes do by default after a rollback, a restore or a forced cluster, and in the
//! harmless situations that resemble those. The simulation in `revd-replica` covers the races.

mod backups;
mod forced;
mod leases;
mod restores;
mod rollbacks;

use std::path::Path;

use revd_api::etcdserverpb as pb;

use crate::support::cluster::{Cluster, eventually, get, put_with_retry};
use crate::support::{self, Server};

/// Returns standard output and standard error, as an error if the command fails.
fn revctl(dir: &Path, line: &str) -> Result<String, String> {
    let output = support::revctl().current_dir(dir).args(line.split_whitespace()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Runs `revctl` against a member, in the directory that has the first member's files.
pub fn revctl_at(cluster: &Cluster, n: usize, line: &str) -> Result<String, String> {
    let url = cluster.members[n].client_url();
    revctl(&cluster.members[0].dir, &format!("--endpoints={url} {line}"))
}

/// Writes the key `k`, and returns the revision.
async fn set(cluster: &mut Cluster, n: usize, value: &str) -> i64 {
    let (mut kv, value) = (cluster.kv(n).await, value.to_owned().into());
    let put = pb::PutRequest { key: "k".into(), value, ..Default::default() };
    eventually(async || kv.put(put.clone()).await).await.into_inner().header.unwrap().revision
}

async fn value(cluster: &mut Cluster, n: usize) -> String {
    get(&mut cluster.kv(n).await, "k", false).await.unwrap_or_default()
}

fn stop_all(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(|it| _ = it.server.take().map(Server::terminate));
}

/// Stops all members, and deletes their data.
fn destroy(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(|it| _ = it.server.take().map(Server::kill));
    cluster.members.iter().for_each(|it| std::fs::remove_dir_all(&it.data_dir).unwrap());
}

/// Replaces the data of all members with the snapshot `file`, without starting them.
pub fn restore(cluster: &mut Cluster, file: &str, flags: &str) {
    destroy(cluster);
    for member in &cluster.members {
        let (identity, data) = (member.identity_flags().join(" "), member.data_dir.display());
        let line = format!("snapshot restore {file} {identity} --data-dir={data} {flags}");
        revctl(&cluster.members[0].dir, &line).unwrap();
    }
}
