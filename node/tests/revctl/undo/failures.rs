//! Undos that meet limits, missing permissions, signals and lost responses.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};

use revd_client::Keys;
use revd_client::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::deployment::{Plan, TIMEOUT};
use crate::transfer::{add_reader, import, lines, spawn};

#[test]
fn transactions_shrink_to_the_limits_and_a_key_above_them_is_reported() {
    for kind in kinds() {
        let cluster = &start_with(kind, &["--max-txn-ops=5", "--max-request-bytes=10000"]);
        let content = lines(20, 3000) + &lines(1, 9000).replace("k/", "large/");
        import(cluster, &content);
        let undo = format!("undo '' --to {} --yes", revision(cluster));
        run(cluster, "del '' --prefix");
        expect(cluster, &format!("{undo} --max-request-bytes 8000"), 1, "Changed 20 of 21 keys");
        run(cluster, &format!("del '' --prefix; {undo}"));
        assert!(run(cluster, "export") == content);
    }
}

#[test]
fn permissions_for_the_prefix_are_necessary_and_sufficient() {
    let grant = |cluster: &mut Deployment, permission: &str| {
        let reader = cluster.variables.pop().unwrap();
        run(cluster, &format!("role grant-permission reader {permission}"));
        cluster.variables.push(reader);
    };
    for kind in kinds() {
        let mut cluster = Plan::new(kind, 1).secure().start();
        make_mistake(&cluster);
        add_reader(&mut cluster, "a/");
        grant(&mut cluster, "readwrite a/1");
        // With this, only the watch is denied.
        grant(&mut cluster, "read a");
        expect(&cluster, "history --prefix a", 1, "may not read all keys with the prefix \"a\"");
        assert_eq!(run(&cluster, "history --prefix a/ --from 5"), MISTAKE_HISTORY);
        expect(&cluster, "undo '' --to 4 --yes", 1, "may not read all keys");
        let undo = "undo a/ --revisions 5..7 --delete-created --yes";
        let denied = expect(&cluster, undo, 1, "permission denied");
        expect(&cluster, "undo a/ --to 4 --yes", 1, "the user may not write \"a/2\"");
        assert_eq!(dump(&cluster, "a/"), AFTER_MISTAKE);
        grant(&mut cluster, "readwrite a/ --prefix");
        run(&cluster, &printed(&denied, RESUME));
        assert_eq!(dump(&cluster, "a/"), BEFORE_MISTAKE);
    }
}

#[test]
fn a_full_cluster_keeps_the_object_that_was_to_be_replaced() {
    for kind in kinds() {
        let cluster = &start_with(kind, &[]);
        run(cluster, "put /registry/a old; del /registry/a; put /registry/a new");
        with_client(cluster, async |client| {
            let member = client.status().await.unwrap().header.unwrap().member_id;
            client.alarm(AlarmAction::Activate, member, AlarmType::Nospace).await.unwrap();
        });
        let stopped = expect(cluster, "undo / --to 2 --yes", 1, "database space exceeded");
        assert_eq!(dump(cluster, "/"), "/registry/a new");
        // The deletion stands for a run that was killed in the middle of the replacement.
        run(cluster, &format!("alarm disarm; del /registry/a; {}", printed(&stopped, RESUME)));
        assert_eq!(dump(cluster, "/"), "/registry/a old");
    }
}

#[test]
fn the_advice_for_an_undo_that_exceeds_the_quota_keeps_its_source() {
    let cluster = &start_with(Kind::Revd, &["--quota-backend-bytes=15000000"]);
    let content = lines(10, 1_000_000);
    import(cluster, &content);
    let undo = format!("undo k/ --to {} --yes", revision(cluster));
    run(cluster, "del k/ --prefix");
    let warns = || run(cluster, &format!("{undo} --dry-run")).contains("may exceed the quota");
    wait_until("the member reports its size", warns);
    let stopped = expect(cluster, &undo, 1, "First run 'snapshot save before-compaction.db'");
    run(cluster, "snapshot save before-compaction.db");
    compact(cluster);
    run(cluster, &format!("defrag; alarm disarm; {}", printed(&stopped, "finish with: revctl ")));
    assert!(run(cluster, "export") == content);
}

#[test]
fn a_second_run_finishes_an_interrupted_or_killed_one() {
    let cluster = &start_with(Kind::Revd, &[]);
    // Encrypted objects are written one after another, which leaves time for the signal.
    let content = lines(600, 0).replace("k/", "/registry/k/").replace("\"\"", "\"k8s:enc:a:b:c:\"");
    import(cluster, &content);
    for (flag, offset, signal) in [("--to", 1, Signal::INT), ("--revisions", 0, Signal::KILL)] {
        run(cluster, "del / --prefix");
        let deletion = revision(cluster);
        let stopped = with_client(cluster, async |client| {
            let mut watch = client.watch(Keys::all()).await.unwrap();
            let child =
                spawn(cluster, &["undo", "/", "-y", flag, &(deletion - offset).to_string()]);
            let first = tokio::time::timeout(TIMEOUT, watch.next()).await;
            kill_process(Pid::from_child(&child), signal).unwrap();
            let output = child.wait_with_output().unwrap();
            assert!(first.is_ok() && !output.status.success(), "{output:?}");
            output
        });
        if signal == Signal::INT {
            let report = format!("Changed {} of 600 keys", revision(cluster) - deletion);
            assert!(text(&stopped.stdout).contains(&report), "{stopped:?}");
            assert_eq!(stopped.status.code(), Some(5));
        }
        run(cluster, &printed(&text(&stopped.stderr), RESUME));
        assert!(run(cluster, "export") == content);
        assert_eq!(revision(cluster), deletion + 600, "each key is written once");
    }
}

/// Copies the chunks that `passes` accepts.
fn relay(from: &TcpStream, to: &TcpStream, passes: impl Fn(&[u8]) -> bool + Send + 'static) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    std::thread::spawn(move || -> io::Result<()> {
        let mut buffer = [0; 4096];
        while let length @ 1.. = from.read(&mut buffer)? {
            if passes(&buffer[..length]) {
                to.write_all(&buffer[..length])?;
            }
        }
        to.shutdown(Shutdown::Both)
    });
}

/// A proxy. The first connection that sends `marker` gets no further responses, and is put in
/// `muted` with its number.
fn muting_proxy(
    port: u16,
    marker: &'static str,
    muted: Arc<OnceLock<(usize, TcpStream)>>,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for (number, client) in listener.incoming().flatten().enumerate() {
            let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let (seen, muted, copy) = (muted.clone(), muted.clone(), client.try_clone().unwrap());
            relay(&server, &client, move |_| seen.get().is_none_or(|it| it.0 != number));
            relay(&client, &server, move |request| {
                if text(request).contains(marker) {
                    muted.get_or_init(|| (number, copy.try_clone().unwrap()));
                }
                true
            });
        }
    });
    address
}

#[test]
fn a_write_whose_response_is_lost_is_identified_by_reading() {
    for kind in kinds() {
        let cluster = &start_with(kind, &[]);
        run(cluster, "put a original; put b original; del a c");
        let muted = Arc::new(OnceLock::new());
        let proxy = muting_proxy(cluster.plan.ports[0].0, "original", Arc::clone(&muted));
        let mut undo = cluster.command(REVCTL);
        undo.args(["undo", "", "--to=3", "--yes"]).env("ETCDCTL_ENDPOINTS", proxy);
        let undo = std::thread::spawn(move || undo.output().unwrap());
        wait_until("the transaction is applied", || revision(cluster) == 5);
        run(cluster, "put a theirs; put c theirs");
        // revctl may have timed out and closed the connection already.
        let _ = muted.get().unwrap().1.shutdown(Shutdown::Both);
        let output = undo.join().unwrap();
        let report = text(&output.stdout);
        assert!(output.status.success() && report.contains("identified by reading"), "{output:?}");
        assert_eq!(printed(&report, REVERSE), "undo '' --revisions 5 --delete-created --yes");
        assert_eq!(dump(cluster, ""), "a theirs b original c theirs");
    }
}
