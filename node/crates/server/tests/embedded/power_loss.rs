//! Fault injection: a server on a simulated disk keeps its acknowledged writes across repeated
//! power failures.

use std::sync::Arc;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use revd_disk::Sim;
use revd_server::Channel;
use revd_server::{Config, Server};

/// The number of concurrent writers.
const WRITERS: usize = 4;

/// Puts increasing numbers until the server fails. Returns the last acknowledged one, if any.
async fn write(mut kv: KvClient<Channel>, writer: usize, round: u64) -> Option<u64> {
    let mut acknowledged = None;
    for n in 0.. {
        let key = format!("{round}/{writer}");
        let put = PutRequest { key: key.into(), value: n.to_string().into(), ..Default::default() };
        if kv.put(put).await.is_err() {
            break;
        }
        acknowledged = Some(n);
    }
    acknowledged
}

async fn read(kv: &mut KvClient<Channel>, key: String) -> Option<u64> {
    let range = RangeRequest { key: key.into(), ..Default::default() };
    let response = kv.range(range).await.expect("the server runs").into_inner();
    let kv = response.kvs.decode().expect("records").pop()?;
    let text = std::str::from_utf8(&kv.value).expect("a number was written");
    Some(text.parse().expect("a number was written"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_power_cuts() {
    let disk = Sim::new(7);
    let mut acknowledged = Vec::new();
    for round in 0..20 {
        let server = Server::start_on(Arc::new(disk.clone()), Config::new("n1", "data"));
        let server = server.await.unwrap();
        let mut kv = KvClient::new(server.channel());
        for (key, least) in &acknowledged {
            let found: Option<u64> = read(&mut kv, String::clone(key)).await;
            assert!(found >= *least, "{key} is {found:?}, and {least:?} was acknowledged");
        }
        // Cut the power while the writers are running, at a different point in each round.
        disk.crash_at(disk.operations() + 10 + 13 * round);
        let writers = (0..WRITERS).map(|writer| tokio::spawn(write(kv.clone(), writer, round)));
        for (writer, handle) in writers.collect::<Vec<_>>().into_iter().enumerate() {
            acknowledged.push((format!("{round}/{writer}"), handle.await.unwrap()));
        }
        drop(server);
        disk.crash(round);
    }
    let written = acknowledged.iter().filter(|(_, last)| last.is_some()).count();
    assert!(written > WRITERS, "only {written} writers had something acknowledged");
}
