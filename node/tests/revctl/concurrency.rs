//! Tests of `lease`, `lock`, `elect` and `make-mirror`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Child;

use revd_requires::requires;
use rustix::process::{Pid, Signal, kill_process};

use crate::compare;
use crate::deployment::{Deployment, Kind, Plan, REVCTL, text, wait_until};
use crate::support::etcds::Release;
use crate::terminal::{CTRL_C, Terminal};

/// A command for `lock` that reports its start, and runs until a signal arrives.
const PATIENT: &str = "trap 'echo stopped; exit 0' TERM INT; echo $ETCD_LOCK_KEY; \
                       while [ -d $PWD ]; do sleep 0.05; done";

/// A command in the background, whose standard output and standard error go to one file.
pub struct Job {
    child: Child,
    output: PathBuf,
}

impl Job {
    pub fn start(cluster: &Deployment, program: impl AsRef<Path>, arguments: &[&str]) -> Self {
        let (file, output): (File, _) =
            tempfile::NamedTempFile::new_in(cluster.dir()).unwrap().keep().unwrap();
        let mut command = cluster.command(program);
        command.args(arguments).stdout(file.try_clone().unwrap()).stderr(file);
        Self { child: command.spawn().unwrap(), output }
    }

    pub fn output(&self) -> String {
        text(&fs::read(&self.output).unwrap())
    }

    #[track_caller]
    pub fn expect(&mut self, expected: &str) {
        wait_until(expected, || {
            self.child.try_wait().unwrap().is_some() || self.output().contains(expected)
        });
        assert!(self.output().contains(expected), "no {expected:?} in {:?}", self.output());
    }

    pub fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
    }

    #[track_caller]
    pub fn exit_code(&mut self) -> Option<i32> {
        wait_until("the command exits", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap().code()
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn count(cluster: &Deployment, prefix: &str) -> usize {
    let fields = cluster.succeed(&["get", "--prefix", prefix, "--count-only", "-w", "fields"]);
    fields.rsplit(' ').next().unwrap().trim().parse().unwrap()
}

#[track_caller]
pub fn assert_is_empty(cluster: &Deployment) {
    assert_eq!(count(cluster, ""), 0);
    assert_eq!(cluster.succeed(&["lease", "list"]), "found 0 leases\n");
}

#[requires(newest_etcd)]
#[test]
fn leases_match_etcdctl() {
    compare::everywhere("leases.txt");
}

#[requires(newest_etcd)]
#[test]
fn locks_elections_and_mirrors_match_etcdctl() {
    compare::everywhere("locks.txt");
}

#[requires(newest_etcd)]
#[test]
fn revctl_and_etcdctl_exclude_each_other_and_fencing_tokens_increase() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let tools = [REVCTL.into(), Release::Newest.program("etcdctl")];
    let section = "mkdir inside && echo $ETCD_LOCK_REV >> tokens && rmdir inside";
    // All contenders queue up behind this holder.
    let mut holder = Job::start(&cluster, REVCTL, &["lock", "job"]);
    holder.expect("job/");
    let contend = |tool| Job::start(&cluster, tool, &["lock", "job", "--", "sh", "-c", section]);
    let mut jobs: Vec<_> = tools.iter().cycle().take(10).map(contend).collect();
    wait_until("all wait", || count(&cluster, "job/") == 11);
    assert!(!cluster.dir().join("tokens").exists());
    holder.terminate();
    jobs.iter_mut().for_each(|job| assert_eq!(job.exit_code(), Some(0), "{}", job.output()));
    let tokens = fs::read_to_string(cluster.dir().join("tokens")).unwrap();
    let tokens: Vec<i64> = tokens.lines().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.len() == 10 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");

    let mut holder = Job::start(&cluster, &tools[1], &["lock", "job"]);
    holder.expect("job/");
    let mut waiter = Job::start(&cluster, REVCTL, &["lock", "job", "echo", "entered"]);
    wait_until("revctl waits", || count(&cluster, "job/") == 2);
    assert_eq!(waiter.output(), "");
    holder.terminate();
    waiter.expect("entered");
}

#[test]
fn a_lost_lock_stops_the_command_and_is_an_error() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    let losses: [fn(&mut Deployment, &str); 3] = [
        |cluster, key| drop(cluster.succeed(&["del", key])),
        |cluster, key| drop(cluster.succeed(&["lease", "revoke", &key["job/".len()..]])),
        |cluster, _| cluster.kill_member(0),
    ];
    for lose in losses {
        let arguments = ["lock", "job", "--ttl=4", "--", "sh", "-c", PATIENT];
        let mut job = Job::start(&cluster, REVCTL, &arguments);
        job.expect("\n");
        lose(&mut cluster, job.output().trim());
        assert_eq!(job.exit_code(), Some(1));
        for line in ["another client may have taken over", "stopped", "lock was lost"] {
            job.expect(line);
        }
    }
}

#[test]
fn sigterm_reaches_the_command_which_keeps_the_lock_until_it_ends() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let slow = "trap 'echo stopping' TERM; echo started; touch stay; \
                while [ -e stay ]; do sleep 0.05; done; exit 7";
    let mut job = Job::start(&cluster, REVCTL, &["lock", "job", "--", "sh", "-c", slow]);
    job.expect("started");
    job.terminate();
    job.expect("stopping");
    assert_eq!(count(&cluster, "job/"), 1);
    wait_until("the file is removed", || fs::remove_file(cluster.dir().join("stay")).is_ok());
    assert_eq!(job.exit_code(), Some(7));
    assert_is_empty(&cluster);
}

#[test]
fn ctrl_c_removes_the_key_and_the_lease_of_a_holder_and_of_a_waiter() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    fs::write(cluster.dir().join("patient"), PATIENT).unwrap();
    for arguments in ["lock job", "lock job sh patient", "elect job me"] {
        let mut holder = Terminal::revctl(&cluster, arguments);
        holder.expect("job/");
        let mut waiter = Terminal::revctl(&cluster, arguments);
        wait_until("the second one waits", || count(&cluster, "job/") == 2);
        waiter.type_in(CTRL_C);
        assert_eq!((waiter.exit_code(), count(&cluster, "job/")), (1, 1), "{arguments}");
        holder.type_in(CTRL_C);
        assert_eq!(holder.exit_code(), 0, "{}", holder.screen());
        assert_is_empty(&cluster);
    }
}

#[test]
fn an_observer_escapes_proposals_on_a_terminal_and_ends_with_ctrl_c() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let mut observer = Terminal::revctl(&cluster, "elect -l top");
    let _leader = Job::start(&cluster, REVCTL, &["elect", "top", "\x1b[2J"]);
    observer.expect("\\x1b[2J");
    observer.type_in(CTRL_C);
    assert_eq!(observer.exit_code(), 0);
}

#[test]
fn keep_alive_fails_if_the_cluster_stays_unreachable() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    let granted = cluster.succeed(&["lease", "grant", "4"]);
    let id = granted.split(' ').nth(1).unwrap();
    let mut job =
        Job::start(&cluster, REVCTL, &["lease", "keep-alive", id, "--command-timeout=2s"]);
    job.expect("keepalived");
    cluster.kill_member(0);
    assert_eq!(job.exit_code(), Some(2));
    job.expect("cannot renew lease");
}

/// Puts the keys in one revision.
fn put_all(cluster: &Deployment, keys: impl Iterator<Item = String>) {
    let puts: String = keys.map(|key| format!("put {key} value-of-{key}\n")).collect();
    let input = cluster.dir().join("txn");
    fs::write(&input, format!("\n{puts}\n\n")).unwrap();
    let mut txn = cluster.client();
    assert!(txn.arg("txn").stdin(File::open(input).unwrap()).output().unwrap().status.success());
}

#[test]
fn a_mirror_copies_pages_and_then_changes_to_a_secured_cluster() {
    let source = Plan::new(Kind::Etcd.or_revd(), 1).start();
    let mut plan = Plan::new(Kind::Revd, 1).secure();
    plan.server_flags.push("--max-txn-ops=10".to_owned());
    let destination = plan.start();
    put_all(&source, (0..120).map(|n| format!("app/{n}")).chain(["apq".to_owned()]));
    let flags = ["cacert=ca.pem", "cert=client.crt", "key=client.key"].map(|flag| {
        format!("--dest-{}", flag.replace('=', &format!("={}/", destination.dir().display())))
    });
    let mut arguments = vec!["make-mirror", "--prefix=app/", &destination.endpoints[0]];
    arguments.extend(flags.iter().map(String::as_str));
    arguments.extend(["--dest-user=root", "--dest-password=secret", "--max-txn-ops=10"]);
    let _mirror = Job::start(&source, REVCTL, &arguments);
    let is_equal = || {
        destination.succeed(&["get", "--prefix", ""])
            == source.succeed(&["get", "--prefix", "app/"])
    };
    wait_until("the keys are copied", is_equal);
    put_all(&source, (100..135).map(|n| format!("app/{n}")));
    source.succeed(&["del", "--prefix", "app/2"]);
    source.succeed(&["put", "app/2", "again"]);
    wait_until("the changes are copied", is_equal);
}

#[test]
fn a_mirror_starts_at_a_revision_unless_that_is_compacted() {
    let [source, destination] = [(); 2].map(|()| Plan::new(Kind::Revd, 1).start());
    for key in ["app/2", "app/3", "app/4"] {
        source.succeed(&["put", key, "value"]);
    }
    let mirror = |flag| {
        let arguments =
            ["make-mirror", "--prefix=app/", "--rev=3", flag, &destination.endpoints[0]];
        Job::start(&source, REVCTL, &arguments)
    };
    let _mirrors = ["--no-dest-prefix", "--no-dest-prefix=false", "--dest-prefix=b/"].map(mirror);
    wait_until("the changes are copied", || count(&destination, "") >= 6);
    let keys = destination.succeed(&["get", "--prefix", "", "--keys-only"]);
    let keys: Vec<_> = keys.split_whitespace().collect();
    assert_eq!(keys, ["3", "4", "app/3", "app/4", "b/3", "b/4"]);

    source.succeed(&["compaction", "4"]);
    let mut late = mirror("--no-dest-prefix");
    assert_eq!(late.exit_code(), Some(1));
    late.expect("compacted the changes before revision 4");
}

#[test]
fn a_mirror_rejects_its_own_source_but_not_a_cluster_with_the_same_id() {
    let source = Plan::new(Kind::Revd, 1).start();
    source.succeed(&["put", "m/key", "value"]);
    let mirror = |flag: &str, destination: &str| {
        Job::start(&source, REVCTL, &["make-mirror", "--prefix=m/", flag, destination])
    };
    for flag in ["--dest-prefix=m/", "--dest-prefix=m/copy/", "--no-dest-prefix"] {
        let mut looping = mirror(flag, &source.endpoints[0]);
        assert_eq!(looping.exit_code(), Some(128));
        looping.expect("the destination is the source cluster");
    }

    // The IDs derive from the advertised peer URLs.
    let mut plan = Plan::new(Kind::Revd, 1);
    let peer = format!("http://127.0.0.1:{}", source.plan.ports[0].1);
    plan.server_flags.push(format!("--initial-advertise-peer-urls={peer}"));
    plan.server_flags.push(format!("--initial-cluster=m0={peer}"));
    let mut twin = plan.start();
    let running = mirror("--dest-prefix=m/", &twin.endpoints[0]);
    wait_until("the key is copied", || count(&twin, "m/") == 1);
    drop(running);

    twin.kill_member(0);
    for flag in ["--dest-prefix=m/", "--dest-prefix=other/"] {
        let mut failing = mirror(flag, &twin.endpoints[0]);
        assert_eq!(failing.exit_code(), Some(1));
        failing.expect("the destination: ");
        assert!(!failing.output().contains("--endpoints"), "{}", failing.output());
    }
}

/// A pipe that is full, so that each write to it blocks.
fn full_pipe() -> (std::io::PipeReader, std::io::PipeWriter) {
    let (reader, writer) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while rustix::io::write(&writer, &[0; 4096]).is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).unwrap();
    (reader, writer)
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn leases_are_renewed_while_the_output_is_stalled() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let grant =
        |ttl| cluster.succeed(&["lease", "grant", ttl]).split(' ').nth(1).unwrap().to_owned();
    let leases = || cluster.succeed(&["lease", "list"]);
    let (_reader, writer) = full_pipe();
    let start = |arguments: &[&str]| {
        let mut command = cluster.command(REVCTL);
        let child = command.args(arguments).stdout(writer.try_clone().unwrap()).spawn().unwrap();
        Job { child, output: PathBuf::new() }
    };
    let _jobs = [start(&["lease", "keep-alive", &grant("6")]), start(&["lock", "--ttl=6", "a"])];
    wait_until("the lock is held", || !cluster.succeed(&["get", "a/", "--prefix"]).is_empty());
    let later = grant("8");
    wait_until("a lease with a later deadline expires", || !leases().contains(&later));
    assert!(leases().starts_with("found 2 leases"), "{}", leases());
}
