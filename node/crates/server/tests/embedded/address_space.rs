//! Tests a server in a process with an address-space limit (`RLIMIT_AS`).

use std::process::Command;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use revd_server::{Config, Server};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Set in the child process that runs the test under the limit.
const IS_CHILD: &str = "REVD_TEST_ADDRESS_SPACE";

const LIMIT_BYTES: u64 = 3 << 30;

/// The number of 1 MiB values: enough to outgrow memory mappings of 64 MiB and 128 MiB.
const VALUES: u8 = 160;

fn value(n: u8) -> Vec<u8> {
    vec![n; 1 << 20]
}

async fn check(server: &Server, n: u8) {
    let range = RangeRequest { key: vec![b'k', n].into(), ..Default::default() };
    let found = KvClient::new(server.channel()).range(range).await.unwrap().into_inner();
    assert!(found.kvs.decode().unwrap()[0].value == value(n), "value {n}");
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: RLIMIT_AS")]
async fn the_database_grows_and_reopens_under_an_address_space_limit() {
    if std::env::var_os(IS_CHILD).is_none() {
        let name = "address_space::the_database_grows_and_reopens_under_an_address_space_limit";
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", name]).env(IS_CHILD, "1").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return;
    }
    let limit = Rlimit { current: Some(LIMIT_BYTES), ..getrlimit(Resource::As) };
    setrlimit(Resource::As, limit).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::new("n1", dir.path());
    config.member.without_sync = true;
    let server = Server::start(config.clone()).await.unwrap();
    let mut kv = KvClient::new(server.channel());
    for n in 0..VALUES {
        let (key, value) = (vec![b'k', n].into(), value(n).into());
        kv.put(PutRequest { key, value, ..Default::default() }).await.unwrap();
        check(&server, n / 2).await;
    }
    for n in 0..VALUES {
        check(&server, n).await;
    }
    server.stop().await;
    let server = Server::start(config).await.unwrap();
    for n in 0..VALUES {
        check(&server, n).await;
    }
}
