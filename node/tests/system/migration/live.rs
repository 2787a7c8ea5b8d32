//! The live migration scenario: `--follow`, then cutover with `revctl take-over`.

use std::path::Path;
use std::time::{Duration, Instant};

use revd_sim::Chance;
use tokio::time::{sleep, timeout};

use super::group::{
    Group, PASSWORD, REQUEST_TIMEOUT, eventually, revd, run_for, step, wait_for_http,
};
use super::history::{Event, Source};
use super::restore::write_other_data;
use super::workload::put;
use crate::support;
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::scratch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The command and members of revd are killed during cutover.
    Interrupted,
    /// One member lacks `--follow`.
    MissingFlag,
    /// One member has another source cluster.
    OtherSource,
    /// All members have replicated another cluster, and are restarted with the right source.
    ChangedSource,
    /// The directories belong to a cluster with data of its own.
    UsedDirectory,
    SmallQuota,
    /// One member accepts only smaller requests than etcd.
    SmallRequests,
}

impl Mistake {
    /// The flag that a clear error must name.
    const fn flag(self) -> Option<&'static str> {
        match self {
            Self::Interrupted => None,
            Self::MissingFlag | Self::OtherSource | Self::ChangedSource | Self::UsedDirectory => {
                Some("--follow")
            }
            Self::SmallQuota => Some("--quota-backend-bytes"),
            Self::SmallRequests => Some("--max-request-bytes"),
        }
    }
}

/// Migrates, and returns the error that the operator saw, if any. After an error, a second
/// migration runs without the mistake. In the end, all members have etcd's data.
pub async fn migrate(source: &mut Source, mistake: Option<Mistake>) -> Option<String> {
    let dir = scratch();
    let password = dir.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    let error = attempt(source, mistake, &password).await.err()?;
    step(format!("a new cluster follows after this error: {error}"));
    let connection = source.group.connect_to_leader().await;
    eventually("a put at etcd after the failure", async || put(&connection, "again").await).await;
    attempt(source, None, &password).await.unwrap();
    Some(error)
}

fn follow_flags(source: &Group, password: &Path) -> Vec<String> {
    vec![
        format!("--follow={}", source.client_urls()),
        "--follow-user=root".to_owned(),
        format!("--follow-password-file={}", password.display()),
    ]
}

async fn attempt(
    source: &mut Source,
    mistake: Option<Mistake>,
    password: &Path,
) -> Result<(), String> {
    let is_mixed = matches!(mistake, Some(Mistake::MissingFlag | Mistake::OtherSource));
    let size = if is_mixed { 3 } else { source.rng.pick(&[1, 3]) };
    let mut group = Group::new(revd(), size);
    step(format!("{size} members follow"));
    let _other_source = start(&mut group, source, mistake, password).await;

    source.write(20).await;
    let remedy = mistake.and_then(Mistake::flag);
    if remedy.is_none() {
        wait_until_ready(&group).await;
        if source.rng.permille(400) {
            let event = source.rng.pick(&[Event::Restart, Event::Outage, Event::Defragment]);
            source.happen(event).await;
        }
    }
    let moved_keys = write_through_each_member(&group).await;
    source.write(20).await;
    let expected = source.state().await;

    if mistake == Some(Mistake::Interrupted) {
        for _ in 0..2 {
            let limit = Duration::from_millis(source.rng.below(150));
            step(format!("take-over for {limit:?}: {:?}", take_over(&group, limit).await));
            group.members[source.rng.place(size)].kill();
            group.start_rest();
        }
    }
    cut_over(&mut group, remedy).await?;
    // Cutover is idempotent.
    cut_over(&mut group, None).await?;
    for member in &group.members {
        expected.assert_at(member, false).await;
    }
    for key in moved_keys {
        assert!(expected.has_key(&key), "revd has acknowledged {key}, and lost it");
    }
    if mistake != Some(Mistake::SmallQuota) {
        expected.assert_writable(&group).await;
    }
    Ok(())
}

/// Starts the members. Returns the wrong source, if the mistake has one.
async fn start(
    group: &mut Group,
    source: &mut Source,
    mistake: Option<Mistake>,
    password: &Path,
) -> Option<Source> {
    let (rng, mut other) = (Chance::new(source.rng.next()), None);
    if matches!(mistake, Some(Mistake::OtherSource | Mistake::ChangedSource)) {
        let other = other.insert(Source::start(source.release, 1, rng).await);
        group.flags = follow_flags(&other.group, password);
    }
    match mistake {
        Some(Mistake::MissingFlag | Mistake::OtherSource) => group.start(0, &[]),
        Some(Mistake::ChangedSource) => {
            group.start_rest();
            wait_until_ready(group).await;
            group.kill_all();
        }
        Some(Mistake::UsedDirectory) => write_other_data(group).await,
        _ => {}
    }
    group.flags = follow_flags(&source.group, password);
    match mistake {
        Some(Mistake::SmallQuota) => group.flags.push("--quota-backend-bytes=4096".to_owned()),
        Some(Mistake::SmallRequests) => group.start(0, &["--max-request-bytes=2000"]),
        _ => {}
    }
    group.start_rest();
    other
}

async fn wait_until_ready(group: &Group) {
    for member in &group.members {
        wait_for_http(&member.client_url(), "/readyz").await;
    }
}

/// Puts a key through each member, as clients that have switched to revd would. Returns the
/// acknowledged keys.
async fn write_through_each_member(group: &Group) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for member in &group.members {
        let key = format!("through {}", member.name);
        let write = async { put(&member.connect().await?, &key).await };
        if let Ok(Ok(_)) = timeout(REQUEST_TIMEOUT, write).await {
            acknowledged.push(key);
        }
    }
    acknowledged
}

async fn take_over(group: &Group, limit: Duration) -> Result<String, String> {
    let mut command = support::revctl();
    command.args(["take-over", "--endpoints", &group.client_urls()]);
    run_for(limit, command.arg(format!("--user=root:{PASSWORD}"))).await
}

/// Repeats `take-over` until it succeeds, or until it or a member fails and names the remedy.
async fn cut_over(group: &mut Group, remedy: Option<&str>) -> Result<(), String> {
    let start = Instant::now();
    let is_clear = |message: &str| remedy.is_some_and(|remedy| message.contains(remedy));
    loop {
        for member in &mut group.members {
            if let Some(message) = member.failure().await {
                assert!(is_clear(&message), "{} has failed: {message}", member.name);
                return Err(message);
            }
        }
        match take_over(group, WAIT_TIMEOUT).await {
            Ok(_) => return Ok(()),
            Err(message) if is_clear(&message) => return Err(message),
            Err(message) => assert!(start.elapsed() < WAIT_TIMEOUT, "take-over fails: {message}"),
        }
        sleep(Duration::from_millis(200)).await;
    }
}
