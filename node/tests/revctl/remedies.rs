//! Breaks a cluster, pastes the commands that `doctor` prints into a shell, and checks that the
//! cluster is healthy and has every acknowledged write. `doctor.rs` does so for simulated problems.

use std::collections::BTreeSet;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Output;

use serde_json::Value;

use crate::deployment::{Deployment, Kind, Plan, REVCTL, text, wait_until};
use crate::support::free_port;

/// The commands in a remedy.
fn commands(remedy: &str) -> Vec<&str> {
    let quoted = remedy.split('`').skip(1).step_by(2);
    quoted.filter(|it| it.contains("revctl ") || it.starts_with("revd ")).collect()
}

/// Runs a line in the deployment's directory, with the programs on the `PATH`.
fn shell(cluster: &Deployment, variables: &[(&str, String)], line: &str) -> Output {
    let mut command = crate::support::command("/bin/sh");
    command.args(["-c", line]).current_dir(cluster.dir()).stdin(std::process::Stdio::null());
    command.envs(variables.to_vec()).env("PATH", Path::new(REVCTL).parent().unwrap());
    command.output().unwrap()
}

/// Runs all commands of a report that was made with the deployment's variables.
#[track_caller]
pub fn paste_all(cluster: &Deployment, report: &Value) {
    let remedies = report["findings"].as_array().unwrap().iter().map(|it| &it["remedy"]);
    let lines = Vec::from_iter(remedies.flat_map(|remedy| commands(remedy.as_str().unwrap())));
    paste(cluster, &cluster.variables, &lines);
}

/// A change of the membership is rejected while the cluster settles.
#[track_caller]
fn paste(cluster: &Deployment, variables: &[(&str, String)], lines: &[&str]) {
    assert!(!lines.is_empty());
    for line in lines {
        wait_until(&format!("{line} is accepted"), || {
            let output = shell(cluster, variables, line);
            let (is_done, error) = (output.status.success(), text(&output.stderr));
            assert!(is_done || error.contains("unhealthy cluster"), "{line}: {error}");
            is_done
        });
    }
}

/// Passes each connection to the next endpoint. Returns its own address.
fn load_balancer(endpoints: &[String]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let targets = Vec::from_iter(endpoints.iter().map(|url| url.replace("http://", "")));
    std::thread::spawn(move || {
        for (front, target) in listener.incoming().flatten().zip(targets.iter().cycle()) {
            let back = TcpStream::connect(target).unwrap();
            for ends in [[&front, &back], [&back, &front]] {
                let [mut from, mut to] = ends.map(|end| end.try_clone().unwrap());
                std::thread::spawn(move || {
                    std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write))
                });
            }
        }
    });
    address
}

/// An operator. Without users, the endpoints are in a variable. With users and TLS, everything is
/// in flags.
struct Operator {
    cluster: Deployment,
    variables: Vec<(&'static str, String)>,
    flags: String,
}

impl Operator {
    fn start(mut plan: Plan, has_users: bool) -> Self {
        plan.server_flags.push("--unsafe-no-fsync".to_owned());
        let cluster = if has_users { plan.secure() } else { plan }.start();
        cluster.succeed(&["put", "order", "placed"]);
        std::fs::write(cluster.dir().join("root's password"), "secret").unwrap();
        let flags = format!(
            "--endpoints {} --cacert ca.pem --cert client.crt --key client.key --user root \
             --password-file \"root's password\"",
            cluster.endpoints.join(",")
        );
        match has_users {
            true => Self { variables: Vec::new(), flags, cluster },
            false => Self { variables: cluster.variables.clone(), flags: String::new(), cluster },
        }
    }

    fn examine(&self) -> Value {
        let line = format!("revctl doctor -w json --command-timeout=2s {}", self.flags);
        let output = shell(&self.cluster, &self.variables, &line);
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    /// Waits for a remedy of this check that contains the text.
    #[track_caller]
    fn remedy(&self, check: &str, part: &str) -> String {
        let mut remedy = None;
        wait_until(&format!("doctor's check {check} advises {part:?}"), || {
            let report = self.examine();
            let findings = report["findings"].as_array().unwrap().iter();
            let remedies = findings.filter(|it| it["check"] == check).map(|it| &it["remedy"]);
            remedy =
                remedies.filter_map(Value::as_str).find(|it| it.contains(part)).map(String::from);
            remedy.is_some() || {
                println!("{}", report["findings"]);
                false
            }
        });
        remedy.unwrap()
    }

    #[track_caller]
    fn paste(&self, lines: &[&str]) {
        paste(&self.cluster, &self.variables, lines);
    }

    #[track_caller]
    fn assert_recovered(&self, order: &str) {
        wait_until("doctor finds nothing", || {
            let report = self.examine();
            println!("{}", report["findings"]);
            report["result"] == "passed"
        });
        assert_eq!(self.cluster.succeed(&["get", "order", "--print-value-only"]).trim(), order);
        self.cluster.succeed(&["put", "after", "recovery"]);
    }

    fn wipe(&mut self, member: usize) {
        self.cluster.kill_member(member);
        std::fs::remove_dir_all(self.cluster.dir().join(format!("m{member}"))).unwrap();
    }

    /// Leaves the members 0 and 1 of five. Only the second has the last write.
    fn lose_quorum(&mut self) {
        self.cluster.kill_member(0);
        self.cluster.wait_for_member(1);
        self.cluster.succeed(&["put", "order", "paid"]);
        self.cluster.wait_for_member(1);
        self.cluster.kill_member(1);
        (2..5).for_each(|member| self.wipe(member));
        (0..2).for_each(|member| self.cluster.start_member(member));
    }
}

fn self_managed(members: usize) -> Plan {
    let mut plan = Plan::new(Kind::Revd, members);
    let peers = Vec::from_iter(plan.ports.iter().map(|it| format!("http://127.0.0.1:{}", it.1)));
    plan.server_flags.extend([
        "--initial-cluster=".to_owned(),
        format!("--cluster-peers={}", peers.join(",")),
        format!("--cluster-size={members}"),
        concat!("--cluster-secret-file=", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml").to_owned(),
    ]);
    plan
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_forgotten_learner_is_removed_and_a_lost_member_is_replaced() {
    for has_users in [false, true] {
        let mut it = Operator::start(Plan::new(Kind::Revd, 3), has_users);
        let peer = format!("--peer-urls=http://127.0.0.1:{}", free_port());
        it.paste(&[&format!("revctl member add spare --learner {peer} {}", it.flags)]);
        it.paste(&commands(&it.remedy("members", "member remove")));

        it.wipe(0);
        let remedy = it.remedy("members", "member add");
        let [health, replace @ ..] = &commands(&remedy)[..] else { panic!("{remedy}") };
        it.paste(replace);
        it.cluster.plan.server_flags.push("--initial-cluster-state=existing".to_owned());
        it.cluster.start_member(0);
        it.cluster.wait_for_member(0);
        it.paste(&[health]);
        it.assert_recovered("placed");
    }
}

#[test]
fn a_full_quota_is_cleared() {
    for has_users in [false, true] {
        let mut plan = Plan::new(Kind::Revd, 1);
        plan.server_flags.push("--quota-backend-bytes=2000000".to_owned());
        let it = Operator::start(plan, has_users);
        let value = "x".repeat(100_000);
        wait_until("the quota is full", || {
            !it.cluster.revctl(&["put", "k", &value]).status.success()
        });
        it.paste(&commands(&it.remedy("alarms", "compaction")));
        it.assert_recovered("placed");
    }
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_lost_quorum_continues_from_the_survivor_that_has_the_last_write() {
    for has_users in [false, true] {
        let mut it = Operator::start(Plan::new(Kind::Revd, 5), has_users);
        it.lose_quorum();
        let remedy = it.remedy("quorum", "m0 has entry");
        assert!(remedy.contains("continue from m1,") && remedy.contains("`--force-new-cluster`"));
        if !has_users {
            it.variables = vec![("ETCDCTL_ENDPOINTS", load_balancer(&it.cluster.endpoints[..2]))];
            for _ in 0..2 {
                let remedy = it.remedy("quorum", "m0 has entry");
                let positions = remedy.split("has entry ").skip(1).map(|it| &it[..2]);
                assert_eq!(BTreeSet::from_iter(positions).len(), 2, "{remedy}");
                assert!(remedy.contains("continue from m1,"), "{remedy}");
            }
        }
        (0..2).for_each(|member| it.cluster.kill_member(member));
        it.cluster.plan.server_flags.push("--force-new-cluster".to_owned());
        it.cluster.start_member(1);
        it.cluster.wait_for_member(1);
        assert_eq!(it.cluster.succeed(&["get", "order", "--print-value-only"]), "paid\n");
    }
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_self_managed_cluster_gets_its_own_commands() {
    for has_users in [false, true] {
        let mut it = Operator::start(self_managed(3), has_users);
        it.wipe(2);
        assert!(!it.remedy("members", "empty data directory").contains("member remove"));
        it.cluster.succeed(&["put", "order", "paid"]);
        it.wipe(1);
        it.paste(&commands(&it.remedy("quorum", "revd force-new-cluster --data-dir")));
        (1..3).for_each(|member| it.cluster.start_member(member));
        it.assert_recovered("paid");
    }
}

#[test]
fn members_that_only_this_machine_cannot_reach_are_not_called_down() {
    let mut plan = Plan::new(Kind::Revd, 3);
    plan.server_flags.push(format!("--advertise-client-urls=http://127.0.0.1:{}", free_port()));
    let mut it = Operator::start(plan, false);
    it.variables = vec![("ETCDCTL_ENDPOINTS", it.cluster.endpoints[0].clone())];
    let findings = || it.examine()["findings"].to_string();
    wait_until("both peers are named", || findings().matches("from this machine").count() == 2);
    assert!(!findings().contains("restart") && !findings().contains("remove"), "{}", findings());
}
