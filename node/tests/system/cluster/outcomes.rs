//! What an error says about a write. etcd's Go client repeats any call that ends with
//! `DEADLINE_EXCEEDED` or `CANCELLED` before its own deadline, so a write that may be applied must
//! get neither.

use rustix::process::Signal;
use tonic::Code;

use crate::support::cluster::{Cluster, put, put_with_retry};

#[tokio::test]
async fn a_proposed_write_times_out_with_an_error_that_no_client_retries() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let mut kv = cluster.kv(leader).await;
    put_with_retry(&mut kv, "before", "x").await;

    (1..3).for_each(|n| cluster.server((leader + n) % 3).signal(Signal::STOP));
    let error = put(&mut kv, "k", "v").await.unwrap_err();
    assert_eq!(cluster.status(leader).await.leader, 0);
    let expected = (Code::Unavailable, "etcdserver: request timed out");
    assert_eq!((error.code(), error.message()), expected);
}
