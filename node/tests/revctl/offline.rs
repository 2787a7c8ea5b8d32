//! Tests of `snapshot`, `hashkv`, `inspect` and the other commands of etcdutl.

use std::fs;
use std::io::{Read, copy};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Output;

use revd_launcher::OwnedChild;
use revd_requires::requires;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::compare;
use crate::deployment::{Deployment, Kind, Plan, REVCTL, kinds, text, wait_until};
use crate::support::etcds::{Release, release_0_1_1};
use crate::terminal::{CTRL_C, Terminal};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs revctl, under the name `etcdutl` if the line starts with it. Checks that no temporary
/// file remains.
fn run(cluster: &Deployment, line: &str) -> Output {
    let (temporary, etcdutl) = (cluster.dir().join("tmp"), cluster.dir().join("etcdutl"));
    if fs::create_dir(&temporary).is_ok() {
        symlink(REVCTL, &etcdutl).unwrap();
    }
    let (program, line) = match line.strip_prefix("etcdutl ") {
        Some(rest) => (etcdutl, rest),
        None => (REVCTL.into(), line),
    };
    let output = cluster.command(program).args(words(line)).env("TMPDIR", &temporary).output();
    assert_eq!(temporary.read_dir().unwrap().count(), 0, "{line}");
    output.unwrap()
}

#[track_caller]
fn succeed(cluster: &Deployment, line: &str) -> String {
    let output = run(cluster, line);
    assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[track_caller]
fn json(cluster: &Deployment, line: &str) -> Value {
    serde_json::from_str(&succeed(cluster, &format!("{line} -w json"))).unwrap()
}

#[track_caller]
fn fail(cluster: &Deployment, line: &str, code: i32, message: &str) {
    let output = run(cluster, line);
    let errors = text(&output.stderr);
    assert!(output.status.code() == Some(code) && errors.contains(message), "{line}: {output:?}");
}

/// Ends at revision 7 with two keys, and with a tombstone at the compacted revision.
fn write_history(cluster: &Deployment) {
    for line in ["put a 1", "put b 1", "put a 2", "del b", "compact 5 --physical", "put c 1"] {
        cluster.succeed(&words(line));
    }
    cluster.succeed(&words("put a needle-in-the-value"));
}

fn live_hash(cluster: &Deployment) -> Value {
    let hashes = cluster.succeed(&words("endpoint hashkv -w json"));
    serde_json::from_str::<Value>(&hashes).unwrap()[0]["HashKV"]["hash"].clone()
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

fn modification_times(dir: &Path) -> Vec<(std::time::SystemTime, PathBuf)> {
    let time = |path: PathBuf| (path.metadata().unwrap().modified().unwrap(), path);
    files(dir).into_iter().map(time).collect()
}

/// Changes the value that [`write_history`] wrote last, if the first MiB of the file has it.
fn corrupt(path: &Path) -> bool {
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let mut bytes = vec![0; 1 << 20];
    let len = file.read_at(&mut bytes, 0).unwrap();
    let found = bytes[..len].windows(6).enumerate().filter(|(_, bytes)| bytes == b"needle");
    found.map(|(at, _)| file.write_all_at(b"N", at as u64).unwrap()).count() > 0
}

#[requires(newest_etcd)]
#[test]
fn snapshot_save_matches_etcdctl() {
    compare::with(&Plan::new(Kind::Revd, 1).secure(), "snapshot-save.txt");
    compare::with(&Plan::new(Kind::Etcd, 1), "snapshot-save.txt");
}

#[requires(newest_etcd)]
#[test]
fn the_etcdutl_commands_match_etcdutl() {
    compare::with(&Plan::new(Kind::Revd, 1), "etcdutl.txt");
}

#[requires(newest_etcd)]
#[test]
fn status_and_hashkv_of_etcds_files_match_etcdutl() {
    let mut cluster = Plan::new(Kind::Etcd, 1).start();
    write_history(&cluster);
    succeed(&cluster, "snapshot save a.db");
    fail(&cluster, "snapshot save own.db --own-form", 5, "omit --own-form");
    fail(&cluster, "hashkv m0/member/snap/db", 1, "in use");
    cluster.kill_member(0);
    let etcdutl = |line: &str| {
        let mut command = cluster.command(Release::Newest.program("etcdutl"));
        let output = command.args(words(line)).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        text(&output.stdout)
    };
    etcdutl("snapshot restore a.db --data-dir bumped --bump-revision 100 --mark-compacted");
    for file in ["a.db", "m0/member/snap/db", "bumped/member/snap/db"] {
        for command in ["snapshot status", "snapshot status -w json", "hashkv"] {
            fs::copy(cluster.dir().join(file), cluster.dir().join("copy.db")).unwrap();
            let actual = succeed(&cluster, &format!("{command} {file}"));
            assert_eq!(actual, etcdutl(&format!("{command} copy.db")), "{command} {file}");
        }
    }
    fail(&cluster, "hashkv m0/member/snap/db", 0, "only in the WAL");
    assert_eq!(json(&cluster, "inspect a.db")["members"][0]["name"], "m0");
    assert!(!cluster.dir().join("own.db").exists() && !cluster.dir().join("own.db.part").exists());
}

#[test]
fn stopped_directories_are_read_with_their_wal_and_left_unchanged() {
    for kind in kinds() {
        let mut plan = Plan::new(kind, 1);
        // The last writes stay in etcd's WAL.
        plan.server_flags.push("--backend-batch-interval=1h".to_owned());
        let mut cluster = plan.start();
        write_history(&cluster);
        let hash = live_hash(&cluster);
        for line in ["inspect m0", "etcdutl defrag --data-dir m0 --timeout 10ms"] {
            fail(&cluster, line, 1, "it is in use; stop the member");
        }
        cluster.kill_member(0);
        let before = modification_times(&cluster.dir().join("m0"));
        if kind == Kind::Etcd {
            assert_ne!(json(&cluster, "snapshot status m0/member/snap/db")["revision"], 7);
        }

        succeed(&cluster, "snapshot save --data-dir m0 a.db");
        succeed(&cluster, "snapshot save --data-dir m0 own.db --own-form");
        succeed(&cluster, "snapshot restore m0 --data-dir restored");
        for input in ["m0", "a.db", "own.db", "restored"] {
            assert_eq!(json(&cluster, &format!("hashkv {input}"))["hash"], hash, "{input}");
        }
        assert_eq!(json(&cluster, "snapshot status m0"), json(&cluster, "snapshot status a.db"));
        let report = json(&cluster, "inspect m0");
        assert_eq!([&report["revision"], &report["compactRevision"], &report["keys"]], [7, 5, 2]);
        assert_eq!(report["members"][0]["name"], "m0");
        assert_eq!(report["wal"]["lastIndex"], report["raftIndex"]);
        let entries = succeed(&cluster, "inspect m0 --entries");
        assert!(entries.contains(": Put \"a\" (19 bytes)\n") && !entries.contains("needle"));
        assert_eq!(modification_times(&cluster.dir().join("m0")), before);

        // The WAL's last batch may be torn, so only corruption in front of it is an error.
        cluster.start_member(0);
        cluster.wait_for_member(0);
        cluster.succeed(&words("put later 1"));
        cluster.kill_member(0);
        let mut wal = files(&cluster.dir().join("m0"));
        wal.retain(|path| path.parent().unwrap().ends_with("wal"));
        assert!(wal.iter().any(|path| corrupt(path)));
        fail(&cluster, "inspect m0", 1, "m0/member/");
    }
}

#[requires(newest_etcd, last_release)]
#[test]
fn directories_of_release_0_1_1_are_read() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    cluster.kill_member(0);
    cluster.start_program(0, &release_0_1_1(), "old");
    cluster.wait_for_member(0);
    write_history(&cluster);
    let hash = live_hash(&cluster);
    fail(&cluster, "hashkv old", 1, "in use");
    cluster.kill_member(0);
    assert_eq!(json(&cluster, "hashkv old")["hash"], hash);
    assert_eq!(json(&cluster, "inspect old")["checksums"], "verified");
}

#[test]
fn a_restored_member_serves_the_data() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    write_history(&cluster);
    succeed(&cluster, "snapshot save own.db --own-form");
    cluster.kill_member(0);
    let peer = format!("http://127.0.0.1:{}", cluster.plan.ports[0].1);
    let restore = format!(
        "snapshot restore own.db --name m0 --data-dir m0 --initial-cluster m0={peer} \
         --initial-advertise-peer-urls {peer} --bump-revision 100 --mark-compacted"
    );
    fail(&cluster, &restore, 1, "has a member already");
    fail(&cluster, "etcdutl hashkv m0/member/snap/db", 1, "name the data directory");
    fail(&cluster, "etcdutl migrate --data-dir m0 --target-version 3.6", 1, "snapshot save");
    fs::remove_dir_all(cluster.dir().join("m0/member")).unwrap();
    fail(&cluster, "inspect m0", 1, "no complete member");
    succeed(&cluster, &restore);
    cluster.start_member(0);
    cluster.wait_for_member(0);
    let found = cluster.succeed(&words("get a -w fields"));
    assert!(found.contains("\"Revision\" : 107") && found.contains("needle"), "{found}");
}

#[test]
fn truncated_and_corrupt_files_are_rejected() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    write_history(&cluster);
    succeed(&cluster, "snapshot save a.db");
    succeed(&cluster, "snapshot save own.db --own-form");
    cluster.kill_member(0);
    let bad = cluster.dir().join("bad.db");
    let reject = || {
        for command in ["snapshot status", "hashkv", "inspect", "snapshot restore"] {
            fail(&cluster, &format!("{command} bad.db"), 1, "bad.db");
        }
    };
    for name in ["a.db", "own.db"] {
        assert_eq!(json(&cluster, &format!("inspect {name}"))["checksums"], "verified");
        let bytes = fs::read(cluster.dir().join(name)).unwrap();
        for len in [0, 10, bytes.len() / 2, bytes.len() - 44] {
            fs::write(&bad, &bytes[..len]).unwrap();
            reject();
        }
        fs::write(&bad, &bytes[..bytes.len() - 1]).unwrap();
        reject();
        fs::write(&bad, &bytes).unwrap();
        assert!(corrupt(&bad));
        reject();
    }
    // A restore writes all data to the database file.
    succeed(&cluster, "snapshot restore a.db");
    let tree = cluster.dir().join("default.etcd/member/revd/tree");
    let intact = fs::read(&tree).unwrap();
    assert!(corrupt(&tree));
    let checksums = &json(&cluster, "inspect default.etcd")["checksums"];
    assert_eq!(checksums, "verified, after repairing bytes");
    let mut bytes = fs::read(&tree).unwrap();
    let at = bytes.iter().zip(&intact).position(|(now, before)| now != before).unwrap();
    bytes[at + 1] ^= 1;
    fs::write(&tree, bytes).unwrap();
    fail(&cluster, "inspect default.etcd", 1, "cannot read default.etcd");
    fail(&cluster, "snapshot save --data-dir default.etcd b.db", 5, "no snapshot was saved");
    assert!(!cluster.dir().join("b.db").exists() && !cluster.dir().join("b.db.part").exists());
}

#[test]
fn mistaken_paths_leave_a_data_directory_unchanged() {
    for (kind, database) in [(Kind::Revd, "revd/tree"), (Kind::Etcd, "snap/db")] {
        if !kind.is_tested() {
            continue;
        }
        let mut cluster = Plan::new(kind, 1).start();
        symlink("m0/member", cluster.dir().join("link")).unwrap();
        succeed(&cluster, "snapshot save a.db");
        for _ in 0..2 {
            succeed(&cluster, "snapshot save m0/daily.db");
        }
        fail(&cluster, &format!("snapshot save link/{database}"), 5, "would replace a file");
        fail(&cluster, &format!("export -o link/{database}"), 1, "would replace a file");
        // The length of a socket's path is limited.
        let short = tempfile::tempdir_in("/tmp").unwrap();
        let socket = short.path().join("socket");
        UnixListener::bind(&socket).unwrap();
        fail(&cluster, &format!("snapshot save {}", socket.display()), 5, "not a regular file");
        cluster.kill_member(0);
        let before = modification_times(&cluster.dir().join("m0"));
        for output in [&format!("m0/member/{database}"), "link/other.db"] {
            let line = format!("snapshot save --data-dir m0 {output}");
            fail(&cluster, &line, 5, "inside the input's");
        }
        fail(&cluster, "snapshot restore a.db --data-dir m0", 1, "--data-dir");
        if kind == Kind::Revd {
            fail(&cluster, "hashkv m0/member/revd/tree", 1, "name the data directory");
        }
        assert_eq!(modification_times(&cluster.dir().join("m0")), before);
    }
}

#[test]
fn a_failed_restore_removes_only_what_it_created() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    fs::write(cluster.dir().join("bad.db"), "not a snapshot").unwrap();
    fs::create_dir(cluster.dir().join("old")).unwrap();
    for flags in ["--data-dir new/data --wal-dir new/wal", "--data-dir old"] {
        fail(&cluster, &format!("snapshot restore bad.db {flags}"), 1, "bad.db");
    }
    assert!(!cluster.dir().join("new").exists() && cluster.dir().join("old").exists());
    let line = "snapshot restore bad.db --bump-revision 36028797018963969 --mark-compacted";
    fail(&cluster, line, 1, "Error: --bump-revision is so large");
}

#[test]
fn an_interrupted_restore_is_either_complete_or_can_be_repeated() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    for n in 0..20 {
        cluster.succeed(&["put", &n.to_string(), &"x".repeat(100_000)]);
    }
    succeed(&cluster, "snapshot save a.db");
    let [data, wal] = ["data", "wal"].map(|name| cluster.dir().join(name));
    let line = "snapshot restore a.db --data-dir data --wal-dir wal";
    for moment in ["lock", "member/revd.import", "member/revd.import/vote"] {
        for existed in [false, true] {
            if existed {
                fs::create_dir(&data).unwrap();
            }
            let mut restore =
                OwnedChild(cluster.command(REVCTL).args(words(line)).spawn().unwrap());
            while !data.join(moment).exists() && !data.join("member/revd").exists() {
                assert!(restore.0.try_wait().unwrap().is_none_or(|status| status.success()));
                std::thread::yield_now();
            }
            // The restore may have ended already.
            if restore.0.try_wait().unwrap().is_none() {
                kill_process(Pid::from_child(&restore.0), Signal::TERM).unwrap();
            }
            let status = restore.0.wait().unwrap();
            if !status.success() {
                assert_eq!(status.code(), Some(5));
                let is_blocked = data.join("member/revd.import").exists();
                assert_eq!((data.exists(), is_blocked, wal.exists()), (existed, existed, false));
                succeed(&cluster, line);
            }
            assert_eq!(json(&cluster, "snapshot status data")["revision"], 21, "{moment}");
            [&data, &wal].into_iter().for_each(|dir| fs::remove_dir_all(dir).unwrap());
        }
    }
}

#[test]
fn inspect_names_the_commands_that_are_stored_as_lease_checkpoints() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    for line in ["user add root:secret", "auth enable", "rotate-token-keys --user root:secret"] {
        succeed(&cluster, line);
    }
    cluster.kill_member(0);
    let entries = succeed(&cluster, "inspect m0 --entries");
    assert!(entries.contains("TokenKey rotate\n"), "{entries}");
    assert!(!entries.contains("LeaseCheckpoint"), "{entries}");
}

#[test]
fn a_restore_needs_no_revd_binary() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    succeed(&cluster, "snapshot save a.db");
    // A symbolic link would lead back to the directory that has both programs.
    let copy = cluster.dir().join("revctl");
    assert!(cluster.command("cp").arg(REVCTL).arg(&copy).status().unwrap().success());
    for (line, dir) in [("snapshot restore", "first"), ("restore", "second")] {
        let mut command = cluster.command(&copy);
        command.args(line.split(' ')).args(["a.db", "--data-dir", dir]);
        let output = command.env("PATH", cluster.dir()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(cluster.dir().join(dir).join("member/revd/tree").exists());
    }
}

#[requires(newest_etcd)]
#[test]
fn etcd_runs_on_a_defragmented_database() {
    let mut cluster = Plan::new(Kind::Etcd, 1).start();
    cluster.succeed(&["put", "a", &"x".repeat(100_000)]);
    write_history(&cluster);
    let hash = live_hash(&cluster);
    cluster.kill_member(0);
    let status = || json(&cluster, "snapshot status m0/member/snap/db");
    let before = status();
    succeed(&cluster, "etcdutl defrag --data-dir m0");
    let after = status();
    assert_eq!(after["hash"], before["hash"]);
    assert!(after["totalSize"].as_u64() < before["totalSize"].as_u64(), "{before} {after}");
    let version = after["version"].as_str().unwrap().strip_suffix(".0").unwrap_or("3.5");
    succeed(&cluster, &format!("etcdutl migrate --data-dir m0 --target-version {version}"));
    fail(&cluster, "etcdutl migrate --data-dir m0 --target-version 3.6", 1, "cannot change");
    cluster.start_member(0);
    cluster.wait_for_member(0);
    assert_eq!(live_hash(&cluster), hash);
    cluster.succeed(&words("put later 1"));
}

#[test]
fn ctrl_c_during_a_download_leaves_no_file() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    for _ in 0..6 {
        cluster.succeed(&["put", "a", &"x".repeat(100_000)]);
    }
    // A relay that stalls in the middle of the snapshot.
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, port) = (relay.local_addr().unwrap(), cluster.plan.ports[0].0);
    std::thread::spawn(move || {
        let (client, _) = relay.accept().unwrap();
        let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| copy(&mut &client, &mut &server));
            copy(&mut (&server).take(400_000), &mut &client)
        })
    });
    cluster.variables = vec![("ETCDCTL_ENDPOINTS", address.to_string())];
    let mut terminal = Terminal::revctl(&cluster, "snapshot save a.db");
    terminal.expect("Saving");
    let partial = cluster.dir().join("a.db.part");
    wait_until("a part has arrived", || partial.metadata().is_ok_and(|file| file.len() > 0));
    terminal.type_in(CTRL_C);
    assert_eq!(terminal.exit_code(), 5);
    terminal.expect("no snapshot was saved at a.db: interrupted");
    assert!(!partial.exists() && !cluster.dir().join("a.db").exists());
}
