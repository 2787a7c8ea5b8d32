//! The endpoints for HTTP/1.1. The client port has health checks, `/metrics`, `/version` and
//! `/debug/vars`; the ports for monitoring alone have neither of the last two.

use http::Method;

use revd_member::questions;
use revd_member::questions::reply::{self, Reply};

use super::{Member, exposition, health, probe, profiles, vars};
use crate::ETCD_VERSION;

/// Answers a request on the client port.
pub async fn answer(
    member: &impl Member,
    method: &Method,
    path: &str,
    query: Option<&str>,
) -> Reply {
    match (method, path) {
        (&Method::GET, "/version") => version(member),
        (&Method::GET, "/debug/vars") => vars::answer(member),
        (_, "/version" | "/debug/vars") => reply::only_get(),
        (_, path) if member.has_profiles() && profiles::has(path) => {
            profiles::answer(method, path, query).await
        }
        _ => monitoring(member, method, path, query).await,
    }
}

/// Answers a request on a port for monitoring, `--listen-metrics-urls`.
pub async fn monitoring(
    member: &impl Member,
    method: &Method,
    path: &str,
    query: Option<&str>,
) -> Reply {
    let query = query.unwrap_or_default();
    match (method, path) {
        // As in etcd, this endpoint alone answers any method.
        (_, "/metrics") => exposition::answer(member),
        (&Method::GET, "/health") => health::answer(member, query).await,
        (_, "/health") => reply::only_get(),
        _ => {
            let probed = probe::answer(member, method, path, query).await;
            probed.unwrap_or_else(reply::not_found)
        }
    }
}

/// `/version`. The peer port has it, too.
fn version(member: &impl Member) -> Reply {
    questions::version::reply(ETCD_VERSION, member.facts().cluster_version.as_deref())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::Verdicts;
    use super::super::member::{MemberFacts, PeerNumbers};
    use super::*;
    use crate::grpc::Traffic;
    use http_body_util::BodyExt;
    use revd_member::metric::{Family, Metric};
    use std::sync::Arc;

    /// A member whose answers the test chooses.
    #[derive(Clone)]
    pub(crate) struct Fake {
        pub(crate) facts: MemberFacts,
        pub(crate) metrics: Vec<Metric>,
        pub(crate) families: Vec<Family>,
        pub(crate) linearizable: Result<(), String>,
        pub(crate) verdicts: Arc<Verdicts>,
        pub(crate) traffic: Arc<Traffic>,
        pub(crate) peers: Vec<PeerNumbers>,
    }

    impl Fake {
        pub(crate) fn leading() -> Fake {
            let cluster_version = Some("3.7.0".to_owned());
            let facts = MemberFacts {
                cluster_id: 10,
                member_id: 11,
                leader: 11,
                cluster_version,
                ..Default::default()
            };
            Fake {
                facts,
                metrics: Vec::new(),
                families: Vec::new(),
                linearizable: Ok(()),
                verdicts: Arc::default(),
                traffic: Arc::default(),
                peers: Vec::new(),
            }
        }
    }

    impl Member for Fake {
        fn facts(&self) -> MemberFacts {
            self.facts.clone()
        }

        fn metrics(&self) -> Vec<Metric> {
            self.metrics.clone()
        }

        fn families(&self) -> Vec<Family> {
            self.families.clone()
        }

        fn verdicts(&self) -> &Verdicts {
            &self.verdicts
        }

        fn peers(&self) -> Vec<PeerNumbers> {
            self.peers.clone()
        }

        fn traffic(&self) -> &Traffic {
            &self.traffic
        }

        async fn read(&self, serializable: bool) -> Result<(), String> {
            if serializable { Ok(()) } else { self.linearizable.clone() }
        }
    }

    pub(crate) async fn content(reply: Reply) -> String {
        let bytes = reply.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    async fn get(method: Method, path: &str) -> Reply {
        answer(&Fake::leading(), &method, path, None).await
    }

    #[tokio::test]
    async fn the_cluster_version_is_shown_once_it_is_decided() {
        let reply = get(Method::GET, "/version").await;
        assert_eq!(reply.headers()["content-type"], "application/json");
        let expected = concat!(
            r#"{"etcdserver":"3.7.0","etcdcluster":"3.7.0","storage":"3.7.0","revd":""#,
            env!("CARGO_PKG_VERSION"),
            r#""}"#
        );
        assert_eq!(content(reply).await, expected);
        let mut member = Fake::leading();
        member.facts.cluster_version = None;
        assert!(content(version(&member)).await.contains("\"etcdcluster\":\"not_decided\""));
    }

    #[tokio::test]
    async fn unknown_paths_are_not_found_and_other_methods_refused() {
        for path in ["/", "/nope", "/health/", "/members", "/v3/kv/range"] {
            let reply = get(Method::GET, path).await;
            assert_eq!(reply.status(), 404, "{path}");
            assert_eq!(content(reply).await, "404 page not found\n");
        }
        for (method, path) in [
            (Method::POST, "/health"),
            (Method::HEAD, "/health"),
            (Method::HEAD, "/readyz"),
            (Method::PUT, "/version"),
            (Method::HEAD, "/debug/vars"),
        ] {
            let reply = get(method, path).await;
            assert_eq!(
                (reply.status().as_u16(), &reply.headers()["allow"]),
                (405, &"GET".parse().unwrap())
            );
            assert_eq!(content(reply).await, "Method Not Allowed\n");
        }
    }

    #[tokio::test]
    async fn ports_for_monitoring_have_health_and_metrics_alone() {
        for (path, status) in [
            ("/health", 200),
            ("/readyz", 200),
            ("/livez/serializable_read", 200),
            ("/metrics", 200),
        ] {
            let reply = monitoring(&Fake::leading(), &Method::GET, path, None).await;
            assert_eq!(reply.status(), status, "{path}");
            assert_eq!(get(Method::GET, path).await.status(), status, "{path}");
        }
        assert_eq!(get(Method::HEAD, "/metrics").await.status(), 200, "as in etcd");
        for path in ["/version", "/debug/vars", "/members", "/"] {
            let reply = monitoring(&Fake::leading(), &Method::GET, path, None).await;
            assert_eq!(reply.status(), 404, "{path}");
        }
    }
}
