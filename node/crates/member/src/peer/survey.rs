//! Asks a peer for its health report, as often as the monitor needs it.

use std::time::Duration;

use revd_raft::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::client::PeerClient;
use super::routes::Routes;
use crate::health::Health;

/// Surveys the peer `id` until the task is cancelled.
pub(super) async fn run(id: u64, routes: Routes, client: PeerClient, health: Health) {
    let (limit, mut last) = (health.election_timeout(), None::<Instant>);
    loop {
        // The event loop may be blocked, so this task keeps the member's fault current too.
        let survey = health.with(|monitor, now| {
            monitor.update(now);
            monitor.survey(now)
        });
        let interval = survey.map_or(Duration::MAX, |it| Duration::from_nanos(it.interval));
        if let Some(survey) = survey.filter(|_| last.is_none_or(|at| at.elapsed() >= interval)) {
            last = Some(Instant::now());
            let response =
                timeout(limit, client.health(&routes.to(id), id, survey.is_urgent)).await;
            health.with(|monitor, now| {
                match response {
                    Ok(report) => monitor.record(NodeId(id), report.ok(), now),
                    Err(_) => monitor.record_timeout(NodeId(id)),
                }
                monitor.update(now);
            });
        }
        sleep(interval.min(limit / 4)).await;
    }
}
