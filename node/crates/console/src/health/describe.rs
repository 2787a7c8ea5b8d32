//! Describes an observation of the cluster as JSON.

use revd_admin::doctor::{self, Cluster, Contact, Grade, Member, Verdict};
use serde_json::{Value, json};

use crate::wire::merge;

pub(super) fn cluster(cluster: &Cluster, local: u64, leader: u64) -> Value {
    // Hashing reads the whole database, and the members compare their state hashes anyway.
    let verdicts = doctor::run_without_hashes(cluster);
    let own = cluster.members.iter().find(|member| member.id() == Some(local));
    let space = own.and_then(|own| own.space().ok());
    let alarms = own.and_then(|own| own.alarms().ok()).unwrap_or_default();
    let alarms = alarms.iter().map(|(it, id)| json!({ "member": format!("{id:x}"), "alarm": it }));
    let members = cluster.members.iter().map(|it| member(cluster, it, local, leader));
    let details = json!({
        "health": sentence(cluster, &verdicts),
        "members": members.collect::<Value>(),
        "keys": own.and_then(|it| it.metric("etcd_debugging_mvcc_keys_total").ok()).unwrap_or(0),
        "bytes": space.map_or(0, |space| space.in_use),
        "quota": space.map(|space| space.quota).filter(|quota| *quota > 0),
        "alarms": alarms.collect::<Value>(),
        "archive": archive(&cluster.members),
    });
    merge(doctor::json(cluster, &verdicts), details)
}

fn sentence(cluster: &Cluster, verdicts: &[Verdict]) -> String {
    let worst = doctor::findings(verdicts).first().map_or("", |(_, finding)| &finding.problem);
    let is_silent = |member: &Member| matches!(member.contact, Contact::NoAddress(_));
    match (doctor::overall(verdicts), cluster.members.len()) {
        (Grade::Critical, _) => format!("The cluster has a critical problem: {worst}."),
        (Grade::Warning, _) => format!("The cluster needs attention: {worst}."),
        (Grade::Skipped, _) if cluster.members.iter().any(is_silent) => {
            "Some members have sent no report; examine them with `revctl doctor`.".to_owned()
        }
        (Grade::Skipped, _) => "No problem was found, but some checks could not run.".to_owned(),
        (_, 1) => "The cluster is healthy, with a single member.".to_owned(),
        (_, count) => format!("The cluster is healthy, and its {count} members are up to date."),
    }
}

fn member(cluster: &Cluster, member: &Member, local: u64, leader: u64) -> Value {
    let listed = member.listed.clone().unwrap_or_default();
    let role = match member.metric("etcd_server_is_leader") {
        _ if member.is_read_replica() => "read replica",
        _ if listed.is_learner => "learner",
        Ok(1) => "leader",
        Err(_) if listed.id == leader => "leader",
        _ => "follower",
    };
    let state = match member.contact {
        Contact::NeverStarted => "not-started",
        Contact::Unreachable(_) => "unreachable",
        _ => "up",
    };
    json!({
        "id": format!("{:x}", listed.id),
        "name": member.name(),
        "role": role,
        "state": state,
        "isLocal": listed.id == local,
        "lag": member.progress().ok().map(|it| cluster.goal.committed.saturating_sub(it.applied)),
        "version": member.version.as_ref().ok().map(|version| &version["revd"]),
        "bytes": member.space().ok().map(|space| space.in_use),
        "clientUrls": listed.client_urls,
        "peerUrls": listed.peer_urls,
    })
}

/// Only the member that writes the archive knows what can be restored.
fn archive(members: &[Member]) -> Option<Value> {
    let read = |member: &Member, name: &str| member.metric(&format!("revd_archive_{name}")).ok();
    let rank = |it: &&Member| (read(it, "restorable_last_timestamp_seconds"), read(it, "writer"));
    let writer = members.iter().max_by_key(rank)?;
    let point = |end: &str| {
        let time = read(writer, &format!("restorable_{end}_timestamp_seconds"))?;
        let revision = read(writer, &format!("restorable_{end}_revision"))?;
        (time > 0).then(|| json!({ "revision": revision.to_string(), "time": time }))
    };
    let span = point("first").zip(point("last"));
    Some(json!({
        "isFailing": members.iter().any(|member| read(member, "failing") == Some(1)),
        "lagSeconds": read(writer, "lag_seconds")?,
        "gaps": (read(writer, "restorable_spans")? - 1).max(0),
        "bytes": read(writer, "restorable_bytes")?,
        "span": span.map(|(first, last)| json!({ "first": first, "last": last })),
    }))
}
