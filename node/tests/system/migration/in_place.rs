//! The in-place migration scenario: starts revd on etcd's data directories.

use std::cell::RefCell;
use std::time::Duration;

use revd_api::etcdserverpb::RangeRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use tokio::time::{sleep, timeout};

use super::group::{Group, REQUEST_TIMEOUT, Start, eventually, revd, step};
use super::history::Source;
use super::state::{State, members};
use super::workload::put;
use crate::support::scratch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The first starts of revd are killed.
    Interrupted,
    /// One member has an empty `--data-dir`.
    WrongDataDir,
    /// One member has an empty `--wal-dir`.
    WrongWalDir,
    /// One member stays with etcd for a while.
    ForgottenMember,
    SmallQuota,
}

/// Migrates, and returns the error that the operator saw, if any. Once the mistake is corrected,
/// all members must have etcd's data.
pub async fn migrate(source: &mut Source, mistake: Option<Mistake>) -> Option<String> {
    let needs_majority = matches!(mistake, Some(Mistake::WrongDataDir | Mistake::ForgottenMember));
    source.grow_to(if needs_majority { 3 } else { 1 }).await;
    if source.rng.permille(300) && source.group.voters().len() > 2 {
        let n = source.follower().await;
        step(format!("{} misses the last writes", source.group.members[n].name));
        source.group.members[n].kill();
        source.write(10).await;
    }
    let expected_members = members(&source.group).await;
    let (expected, last_keys) = stop_etcd(source).await;

    let Source { group, rng, .. } = source;
    let (etcd, victim) = (std::mem::replace(&mut group.program, revd()), rng.pick(&group.voters()));
    step(format!("revd starts; a mistake would affect {}", group.members[victim].name));
    let empty = scratch();
    match mistake {
        None => {}
        Some(Mistake::Interrupted) => {
            for _ in 0..3 {
                group.start_rest();
                sleep(Duration::from_millis(rng.below(250))).await;
                group.kill_all();
            }
        }
        Some(Mistake::WrongDataDir) => {
            group.start(victim, &[&format!("--data-dir={}", empty.path().display())]);
        }
        Some(Mistake::WrongWalDir) => {
            group.start(victim, &[&format!("--wal-dir={}", empty.path().display())]);
        }
        Some(Mistake::ForgottenMember) => {
            group.program = etcd;
            group.start(victim, &[]);
            group.program = revd();
        }
        Some(Mistake::SmallQuota) => group.flags.push("--quota-backend-bytes=4096".to_owned()),
    }
    group.start_rest();
    let mut error = None;
    if matches!(mistake, Some(Mistake::WrongDataDir | Mistake::WrongWalDir)) {
        match group.members[victim].started_or_rejected().await {
            Start::Serves => check(group, victim, &expected, &last_keys).await,
            Start::Failed(message) => error = Some(message),
        }
    }
    if mistake == Some(Mistake::ForgottenMember) {
        for n in group.voters().into_iter().filter(|n| *n != victim) {
            check(group, n, &expected, &last_keys).await;
        }
    }
    if error.is_some() || mistake == Some(Mistake::ForgottenMember) {
        step("the mistake is corrected");
        group.members[victim].kill();
    }
    group.serve().await;
    for n in group.voters() {
        check(group, n, &expected, &last_keys).await;
    }
    assert_eq!(members(group).await, expected_members);
    if mistake != Some(Mistake::SmallQuota) {
        expected.assert_writable(group).await;
    }
    error
}

/// Returns the last state that was read, and the keys of the acknowledged puts after it.
async fn stop_etcd(source: &mut Source) -> (State, Vec<String>) {
    let how = source.rng.pick(&["stopped", "killed", "killed under load"]);
    step(format!("etcd is {how}"));
    if how != "killed under load" {
        let state = source.state().await;
        if how == "stopped" {
            source.group.stop_all().await
        } else {
            source.group.kill_all()
        }
        return (state, Vec::new());
    }
    // etcd has no hash for a past revision at which it has compacted.
    let connection = source.group.connect_to_leader().await;
    eventually("a put", async || put(&connection, "last").await).await;
    let (state, acknowledged) = (source.state().await, RefCell::new(Vec::new()));
    let write = async |writer: usize| {
        for n in 0.. {
            let key = format!("last/{writer}/{n}");
            if let Ok(Ok(_)) = timeout(REQUEST_TIMEOUT, put(&connection, &key)).await {
                acknowledged.borrow_mut().push(key);
            }
        }
    };
    let kill = async {
        eventually("the load", async || {
            (acknowledged.borrow().len() >= 20).then_some(()).ok_or("too few puts have succeeded")
        })
        .await;
        source.group.kill_all();
    };
    tokio::select! {
        _ = async { tokio::join!(write(0), write(1), write(2)) } => {}
        () = kill => {}
    }
    (state, acknowledged.take())
}

async fn check(group: &Group, n: usize, expected: &State, last_keys: &[String]) {
    let member = &group.members[n];
    expected.assert_at(member, !last_keys.is_empty()).await;
    let range =
        RangeRequest { key: "last/".into(), range_end: "last0".into(), ..Default::default() };
    let found = eventually("a range", async || {
        KvClient::new(member.connect().await?).range(range.clone()).await
    });
    let found = found.await.into_inner().kvs;
    for key in last_keys {
        let is_found = found.iter().flatten().any(|kv| kv.key == key.as_bytes());
        assert!(is_found, "{} lacks {key}, which etcd has acknowledged", member.name);
    }
}
