//! A member that runs out of file descriptors.

#![cfg(target_os = "linux")]

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::support::Server;
use crate::support::cluster::{Cluster, put, put_with_retry};

fn set_limit(server: &Server, limit: u64) {
    let limit = Rlimit { current: Some(limit), ..getrlimit(Resource::Nofile) };
    prlimit(Pid::from_raw(server.id() as i32), Resource::Nofile, limit).unwrap();
}

#[tokio::test]
async fn idle_connections_leave_descriptors_for_the_files() {
    let mut cluster = Cluster::start(1);
    let mut kv = cluster.kv(0).await;
    put_with_retry(&mut kv, "k", "v").await;
    set_limit(cluster.server(0), 160);
    let connect = |_| std::net::TcpStream::connect(("127.0.0.1", cluster.members[0].ports.1));
    let _idle: Vec<_> = (0..160).map(connect).collect::<Result<_, _>>().unwrap();
    cluster.server(0).logs("cannot accept a connection").await;
    for _ in 0..20 {
        put(&mut kv, "k", &"v".repeat(1 << 20)).await.unwrap();
    }
    assert!(!cluster.members[0].read_log().contains("waiting for a file descriptor"));
}

#[tokio::test]
async fn a_member_without_any_descriptor_waits_for_one() {
    let mut cluster = Cluster::start(1);
    let mut kv = cluster.kv(0).await;
    put_with_retry(&mut kv, "k", "v").await;
    set_limit(cluster.server(0), 3);
    let writes = async {
        for _ in 0..20 {
            put_with_retry(&mut kv, "k", &"v".repeat(1 << 20)).await;
        }
    };
    let relief = async {
        cluster.server(0).logs("waiting for a file descriptor").await;
        set_limit(cluster.server(0), 1_000);
    };
    tokio::join!(writes, relief);
}
