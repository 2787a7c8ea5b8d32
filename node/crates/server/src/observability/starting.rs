//! The state that health checks and metrics report while a member is starting.

use std::sync::Arc;

use parking_lot::RwLock;
use revd_member::metric::Metric;
use revd_replica::self_managed::Reason;

use super::HealthResults;
use super::member::{Member, MemberFacts, PeerNumbers};
use crate::grpc::Traffic;
use crate::self_managed::MembershipStatus;

/// Stands in for a member whose files are not open yet, and reports only the current startup step.
/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Starting {
    /// Health check results. The running member continues these counts.
    pub verdicts: Arc<HealthResults>,
    /// gRPC call counters. The running member continues these counts.
    pub traffic: Arc<Traffic>,
    pub(crate) membership: Option<MembershipStatus>,
    step: Arc<RwLock<&'static str>>,
}

impl Starting {
    /// Creates the state with the description of the first startup step.
    #[must_use]
    pub(crate) fn new(traffic: Traffic, step: &'static str) -> Self {
        let (verdicts, traffic) = (Arc::default(), Arc::new(traffic));
        Self { verdicts, traffic, membership: None, step: Arc::new(RwLock::new(step)) }
    }

    /// Sets the description of the current startup step.
    pub(crate) fn goes_on(&self, step: &'static str) {
        *self.step.write() = step;
    }
}

impl Member for Starting {
    fn facts(&self) -> MemberFacts {
        MemberFacts { starting: Some(*self.step.read()), ..MemberFacts::default() }
    }

    fn metrics(&self) -> Vec<Metric> {
        self.membership.iter().map(MembershipStatus::metric).collect()
    }

    fn waits_for(&self) -> Option<Reason> {
        self.membership.as_ref()?.reason()
    }

    fn verdicts(&self) -> &HealthResults {
        &self.verdicts
    }

    fn peers(&self) -> Vec<PeerNumbers> {
        Vec::new()
    }

    fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    async fn read(&self, _: bool) -> Result<(), String> {
        Err(format!("the member is starting: {}", self.step.read()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::endpoints;
    use crate::observability::endpoints::tests::content;
    use http::Method;

    #[tokio::test]
    async fn a_starting_member_reports_its_current_step() {
        let start = Starting::new(Traffic::default(), "looking for the other members");
        start.goes_on("opening the data directory");
        let get = async |path, query| {
            let reply = endpoints::answer(&start, &Method::GET, path, query).await;
            (reply.status().as_u16(), content(reply).await)
        };
        let health = "{\"health\":\"false\",\"reason\":\"STARTING: opening the data directory\"}\n";
        assert_eq!(get("/health", None).await, (503, health.to_owned()));
        assert_eq!(get("/health", Some("serializable=true")).await, (503, health.to_owned()));
        let (status, checks) = get("/readyz", None).await;
        let line =
            "[-]linearizable_read failed: the member is starting: opening the data directory";
        assert!(status == 503 && checks.lines().any(|found| found == line), "{checks}");
        assert_eq!(checks.matches("[-]").count(), 4, "{checks}");
        // The member is live, because a restart would only repeat the startup.
        assert_eq!(get("/livez", None).await, (200, "ok\n".to_owned()));
        let verbose = "the member is starting: opening the data directory\nok\n".to_owned();
        assert_eq!(get("/livez", Some("verbose")).await, (200, verbose));
        assert!(get("/metrics", None).await.1.contains("\netcd_server_has_leader 0\n"));
        assert!(get("/version", None).await.1.contains("\"etcdcluster\":\"not_decided\""));
    }
}
