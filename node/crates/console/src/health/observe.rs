//! Turns the members' reports into an observation. Reports use the peer connections, so they need
//! no client certificate, and no credentials leave this member.

use std::time::Duration;

use futures_util::future::join_all;
use revd_admin::doctor::{ClockOffset, Cluster, Contact, Member, Metrics, Progress};
use revd_api::etcdserverpb as pb;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::host::{Host, Report};
use crate::wire::unix_time;

/// The time that a member has to respond, and then again to find a leader and catch up.
const TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_POLL_DELAY: Duration = Duration::from_millis(10);

pub(super) async fn cluster(host: &dyn Host) -> Cluster {
    let list = pb::MemberListResponse { header: None, members: host.members() };
    let mut members = join_all(list.members.iter().map(|listed| visit(host, listed))).await;
    let goal = Progress::highest(&members);
    let pairs = members.iter_mut().zip(&list.members);
    join_all(pairs.map(|(member, it)| timeout(TIMEOUT, wait_for(host, member, it, goal)))).await;
    members.sort_by_key(Member::name);
    Cluster::new(Ok(list), members, goal, TIMEOUT, unix_time() as i64)
}

/// An election, or the usual delay of a follower under load, thus causes no finding.
async fn wait_for(host: &dyn Host, member: &mut Member, listed: &pb::Member, goal: Progress) {
    let mut delay = FIRST_POLL_DELAY;
    while member.progress().is_ok_and(|it| !it.has_leader || it.applied < goal.committed) {
        sleep(delay).await;
        (*member, delay) = (visit(host, listed).await, 3 * delay);
    }
}

async fn visit(host: &dyn Host, listed: &pb::Member) -> Member {
    let (url, sent) = (listed.client_urls.first().cloned().unwrap_or_default(), unix_time());
    let report = timeout(TIMEOUT, host.report(listed.id)).await;
    let mut member = match report.unwrap_or_else(|_| Err(format!("no response in {TIMEOUT:?}"))) {
        Ok(Some(report)) => from_report(url, report, sent),
        _ if listed.name.is_empty() => Member::new(url, Contact::NeverStarted),
        Ok(None) => {
            let why = "it has sent no report; examine it with `revctl doctor`";
            Member::new(url, Contact::NoAddress(why.to_owned()))
        }
        Err(why) => Member::new(url, Contact::Unreachable(why)),
    };
    member.listed = Some(listed.clone());
    member
}

fn from_report(url: String, report: Report, sent: f64) -> Member {
    let (mut member, clock) = (Member::new(url, Contact::Responds), report.unix_ms as f64 / 1e3);
    member.clock = Ok(ClockOffset::new(clock - unix_time(), clock - sent));
    member.version = Ok(json!({ "revd": report.version }));
    member.metrics = Ok(Metrics::new(report.metrics));
    // The metrics have the expiry of all certificates.
    member.certificate_expiry = Ok(None);
    member.compacts_automatically = report.compacts;
    member.public_urls = report.open_urls.into_iter().map(|url| (url, Ok(true))).collect();
    member
}
