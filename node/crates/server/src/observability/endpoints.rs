//! Routes HTTP requests for health checks, `/metrics`, `/version` and `/debug`. The client port
//! serves all of them; a metrics port only health checks and `/metrics`.

use http::Method;

use crate::transport::reply::{self, Reply};
use revd_member::peer_rpc;

use super::{Member, health, metrics, probe, profiles, vars};
use crate::ETCD_VERSION;

/// Handles a request on the client port.
pub(crate) async fn answer(
    member: &impl Member,
    method: &Method,
    path: &str,
    query: Option<&str>,
) -> Reply {
    match (method, path) {
        (&Method::GET, "/version") => version(member),
        (&Method::GET, "/debug/vars") => vars::respond(member),
        (_, "/version" | "/debug/vars") => reply::only_get(),
        (_, path) if member.has_profiles() && profiles::matches(path) => {
            profiles::respond(method, path, query).await
        }
        _ => monitoring(member, method, path, query).await,
    }
}

/// Handles a request on a metrics port (`--listen-metrics-urls`).
pub(crate) async fn monitoring(
    member: &impl Member,
    method: &Method,
    path: &str,
    query: Option<&str>,
) -> Reply {
    let query = query.unwrap_or_default();
    match (method, path) {
        // As in etcd, only this endpoint accepts any method.
        (_, "/metrics") => metrics::respond(member),
        (&Method::GET, "/health") => health::answer(member, query).await,
        (_, "/health") => reply::only_get(),
        _ => {
            let probed = probe::respond(member, method, path, query).await;
            probed.unwrap_or_else(reply::not_found)
        }
    }
}

/// Handles `/version`, which the peer port also serves.
fn version(member: &impl Member) -> Reply {
    peer_rpc::version::reply(ETCD_VERSION, member.facts().cluster_version.as_deref())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::grpc::Traffic;
    use crate::observability::HealthResults;
    use crate::observability::member::{MemberFacts, PeerNumbers};
    use http_body_util::BodyExt;
    use revd_member::metric::{Family, Metric};
    use std::sync::Arc;

    /// A member whose state the test controls.
    #[derive(Clone)]
    pub(crate) struct FakeMember {
        pub(crate) facts: MemberFacts,
        pub(crate) metrics: Vec<Metric>,
        pub(crate) families: Vec<Family>,
        pub(crate) linearizable: Result<(), String>,
        pub(crate) verdicts: Arc<HealthResults>,
        pub(crate) traffic: Arc<Traffic>,
        pub(crate) peers: Vec<PeerNumbers>,
    }

    impl FakeMember {
        pub(crate) fn leading() -> FakeMember {
            let cluster_version = Some("3.7.0".to_owned());
            let facts = MemberFacts {
                cluster_id: 10,
                member_id: 11,
                leader: 11,
                cluster_version,
                ..Default::default()
            };
            FakeMember {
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

    impl Member for FakeMember {
        fn facts(&self) -> MemberFacts {
            self.facts.clone()
        }

        fn metrics(&self) -> Vec<Metric> {
            self.metrics.clone()
        }

        fn families(&self) -> Vec<Family> {
            self.families.clone()
        }

        fn verdicts(&self) -> &HealthResults {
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
        answer(&FakeMember::leading(), &method, path, None).await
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
        let mut member = FakeMember::leading();
        member.facts.cluster_version = None;
        assert!(content(version(&member)).await.contains("\"etcdcluster\":\"not_decided\""));
    }

    #[tokio::test]
    async fn unknown_paths_and_unsupported_methods_are_rejected() {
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
    async fn metrics_ports_serve_only_health_checks_and_metrics() {
        for (path, status) in [
            ("/health", 200),
            ("/readyz", 200),
            ("/livez/serializable_read", 200),
            ("/metrics", 200),
        ] {
            let reply = monitoring(&FakeMember::leading(), &Method::GET, path, None).await;
            assert_eq!(reply.status(), status, "{path}");
            assert_eq!(get(Method::GET, path).await.status(), status, "{path}");
        }
        assert_eq!(get(Method::HEAD, "/metrics").await.status(), 200, "as in etcd");
        for path in ["/version", "/debug/vars", "/members", "/"] {
            let reply = monitoring(&FakeMember::leading(), &Method::GET, path, None).await;
            assert_eq!(reply.status(), 404, "{path}");
        }
    }
}
