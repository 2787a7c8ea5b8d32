//! Tests of commands with several endpoints, some of which are frozen or down.

use rustix::process::Signal;

use crate::deployment::{Kind, Plan, text, wait_until};

#[test]
fn a_frozen_first_endpoint_delays_neither_the_login_nor_the_request() {
    let frozen = Plan::new(Kind::Revd, 1).start();
    frozen.signal(0, Signal::STOP);
    for plan in [Plan::new(Kind::Revd, 1), Plan::new(Kind::Etcd.or_revd(), 1).secure()] {
        let mut cluster = plan.start();
        let scheme = if plan.has_tls { "https" } else { "http" };
        let first = format!("{scheme}://127.0.0.1:{}", frozen.plan.ports[0].0);
        cluster.variables.push(("ETCDCTL_ENDPOINTS", format!("{first},{}", cluster.endpoints[0])));
        // Waiting for the frozen member would use up the command's time.
        let put = cluster.revctl(&["put", "a", "1", "--dial-timeout=1m", "--command-timeout=9s"]);
        assert_eq!(text(&put.stdout), "OK\n", "{}", text(&put.stderr));
    }
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn refused_connections_do_not_hide_the_lost_quorum() {
    let mut cluster = Plan::new(Kind::Revd, 3).start();
    cluster.kill_member(0);
    cluster.kill_member(1);
    let put = || text(&cluster.revctl(&["put", "a", "1", "--command-timeout=2s"]).stderr);
    wait_until("the last member has no leader", || put().contains("no leader"));
    for _ in 0..3 {
        let error = put();
        assert!(error.contains("no leader") && error.contains("quorum"), "{error}");
    }
}
