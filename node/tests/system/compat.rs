//! Tests that code that uses the first release's names still compiles and works.

#![allow(deprecated, reason = "the test is about the old names")]

use revd::bootstrap::{DataDir, DirectoryError, JoinError, cluster_id, member_id};
use revd::config::{
    AutoCompaction, ClusterState, Config, DEFAULT_QUOTA, InitialCluster, Parsed, Stop, Url, Urls,
};
use revd::driver::{Birth, CallError, Driver, Ended, Handle, Status};
use revd::http::listen::ListenError;
use revd::http::{Member, MemberFacts, Verdicts};
use revd::log::{self, Level, Settings};
use revd::peer::{Event, LinkCounts, Traffic};
use revd::rpc::{Answer, Services, Wording, routes};
use revd::server::{Server, StartError};

/// Types that need only exist.
#[allow(dead_code, reason = "it is compiled, and not built")]
struct Named {
    bootstrap: (DataDir, DirectoryError, JoinError),
    config: (AutoCompaction, ClusterState, InitialCluster, Parsed, Stop, Url),
    driver: (Birth, CallError, Driver, Handle, Status),
    http: (ListenError, MemberFacts, Verdicts),
    log: (Level, Settings),
    peer: (Event, LinkCounts, Traffic),
    rpc: (Answer, Services, Wording<()>),
    error: StartError,
}

#[tokio::test]
async fn code_for_the_first_release_starts_queries_and_stops_a_server() {
    let dir = tempfile::tempdir().unwrap();
    let urls = "http://127.0.0.1:0";
    let flags = [
        format!("--data-dir={}", dir.path().display()),
        format!("--listen-client-urls={urls}"),
        format!("--advertise-client-urls={urls}"),
        format!("--listen-peer-urls={urls}"),
        "--log-level=warn".to_owned(),
    ];
    let parsed = Config::read(flags.map(Into::into), []).unwrap();
    assert_eq!(parsed.config.log.level, Level::Warn);
    assert_eq!(parsed.config.name, "default");
    assert_eq!(parsed.config.quota(), Some(DEFAULT_QUOTA));
    log::start(parsed.config.log);
    let mut server = Server::start(parsed.config).await.unwrap();
    assert_ne!(server.client_addresses()[0].port(), 0);
    assert_ne!(server.peer_addresses()[0].port(), 0);
    tokio::select! {
        biased;
        ended = server.ended() => panic!("{ended:?}"),
        () = std::future::ready(()) => {}
    }
    server.stop().await;
    let _: fn(Handle) -> Services = routes;
    let _ = Ended::Lost;
    let urls = Urls::parse("http://localhost:2380").unwrap();
    let member = member_id(&urls, &Config::default().initial_cluster_token);
    assert_eq!(format!("{:x}", cluster_id(&[member])), "cdf818194e3a8c32");
}

/// Health check types, for applications that implement `Member` themselves.
#[allow(dead_code, reason = "it is compiled, and not called")]
fn has_verdicts(member: &impl Member) -> &Verdicts {
    member.verdicts()
}
