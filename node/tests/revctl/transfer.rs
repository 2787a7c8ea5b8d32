//! Tests of `revctl export` and `revctl import`.

use std::fs;
use std::io::{Read, Write};
use std::process::{Child, Stdio};

use revd_requires::requires;
use rustix::process::Signal;

use crate::deployment::{Deployment, Kind, Plan, REVCTL, kinds, text, wait_until};
use crate::support::etcds::Minor;
use crate::terminal::{CTRL_C, Terminal};

#[track_caller]
pub fn succeeds(cluster: &Deployment, arguments: &[&str]) -> String {
    let output = cluster.revctl(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

/// Returns the error message.
#[track_caller]
pub fn fails(cluster: &Deployment, arguments: &[&str], code: i32, expected: &str) -> String {
    let output = cluster.revctl(arguments);
    let message = text(&output.stderr);
    assert!(message.contains(expected), "no {expected:?} in {message:?}");
    // A failed export leaves an open line.
    let stdout = text(&output.stdout);
    let rest = stdout.strip_prefix('{').filter(|_| arguments.contains(&"export"));
    assert_eq!((output.status.code(), rest.unwrap_or(&stdout)), (Some(code), ""));
    message
}

/// An export of the keys `k/000000`, `k/000001`, …
pub fn lines(keys: usize, value_bytes: usize) -> String {
    let value = "v".repeat(value_bytes);
    (0..keys).map(|n| format!("{{\"key\":\"k/{n:06}\",\"value\":\"{value}\"}}\n")).collect()
}

fn save(cluster: &Deployment, content: impl AsRef<[u8]>) {
    fs::write(cluster.dir().join("in"), content).unwrap();
}

#[track_caller]
pub fn import(cluster: &Deployment, content: &str) -> String {
    save(cluster, content);
    succeeds(cluster, &["import", "in"])
}

/// Makes all later commands run as a user who may only read this prefix.
pub fn add_reader(cluster: &mut Deployment, prefix: &str) {
    cluster.succeed(&["role", "add", "reader"]);
    cluster.succeed(&["role", "grant-permission", "reader", "read", prefix, "--prefix"]);
    cluster.succeed(&["user", "add", "reader:secret"]);
    cluster.succeed(&["user", "grant-role", "reader", "reader"]);
    cluster.variables.push(("ETCDCTL_USER", "reader:secret".to_owned()));
}

/// A deployment whose only member is etcd 3.`minor`.
pub fn older_etcd(minor: u64) -> Deployment {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    cluster.kill_member(0);
    cluster.start_program(0, &Minor(minor).etcd(), "default.etcd");
    cluster.wait_for_member(0);
    cluster
}

pub fn start_with(kind: Kind, flags: &[&str]) -> Deployment {
    let server_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    Plan { server_flags, ..Plan::new(kind, 1) }.start()
}

fn count(cluster: &Deployment) -> usize {
    let fields = cluster.succeed(&["get", "", "--prefix", "--count-only", "-w", "fields"]);
    number_after(&fields, "\"Count\" : ")
}

#[track_caller]
fn number_after(text: &str, start: &str) -> usize {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start:?} in {text:?}"));
    rest.split(|character: char| !character.is_ascii_digit()).next().unwrap().parse().unwrap()
}

pub fn spawn(cluster: &Deployment, arguments: &[&str]) -> Child {
    let mut command = cluster.command(REVCTL);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

#[test]
fn text_binary_and_leased_keys_survive_a_round_trip() {
    for kind in kinds() {
        let cluster = start_with(kind, &[]);
        cluster.succeed(&["put", "a/text", "é \"q\"\n"]);
        cluster.succeed(&["put", "b", "outside"]);
        let lease =
            cluster.succeed(&["lease", "grant", "600"]).split(' ').nth(1).unwrap().to_owned();
        cluster.succeed(&["put", "a/lock", "", "--lease", &lease]);
        let binary = r#"{"key_base64":"YS//","value_base64":"AP8="}"#;
        assert_eq!(import(&cluster, binary), "Imported 1 key\n");
        let dump = || cluster.succeed(&["get", "a/", "--prefix", "--hex"]);
        let before = dump();
        assert!(before.ends_with("\\x61\\x2f\\xff\n\\x00\\xff\n"), "{before}");

        let leased = format!(r#"{{"key":"a/lock","value":"","lease":"{lease}"}}"#);
        let expected = [&leased, r#"{"key":"a/text","value":"é \"q\"\n"}"#, binary, ""].join("\n");
        assert_eq!(succeeds(&cluster, &["export", "a/"]), expected);
        assert_eq!(succeeds(&cluster, &["export", "a/", "--output", "out"]), "");
        assert_eq!(fs::read_to_string(cluster.dir().join("out")).unwrap(), expected);

        cluster.succeed(&["del", "a/", "--prefix"]);
        let summary = succeeds(&cluster, &["import", "out", "--dry-run", "-w", "json"]);
        assert_eq!(summary, "{\"keys\":2,\"skipped_leased\":1,\"dry_run\":true}\n");
        assert_eq!(count(&cluster), 1);
        assert!(succeeds(&cluster, &["import", "out"]).contains("Skipped 1 key with a lease"));
        assert_eq!(count(&cluster), 3);
        succeeds(&cluster, &["import", "out", "--keep-leased"]);
        cluster.succeed(&["lease", "revoke", &lease]);
        assert_eq!(dump(), before);
    }
}

#[test]
fn files_are_read_as_people_save_them_or_rejected_as_a_whole() {
    let cluster = start_with(Kind::Revd, &[]);
    for (line, why) in [
        (&br#"{"key":"a","value":"1"#[..], "the JSON object does not end"),
        (br#"{"key":"a","value":"1"},"#, "invalid JSON at column 24"),
        (br#"["a","1"]"#, "this is a JSON array"),
        (b"# a comment", "not a JSON object"),
        (b"{}\r{}", "lines end with CR alone"),
        (br#"{"key":"a","value":1}"#, "\"value\" is not a string"),
        (br#"{"key":"a"}"#, "\"value\" is missing"),
        (br#"{"key":"","value":""}"#, "the key is empty"),
        (br#"{"key":"a","valeu":""}"#, "unknown field \"valeu\""),
        (br#"{"key":"a","key":"b","value":""}"#, "the key is given twice"),
        (br#"{"key":"a","value_base64":"?"}"#, "\"value_base64\" is not base64"),
        (br#"{"key":"k/000001","value":""}"#, "the key \"k/000001\" is also on line 2"),
        (b"{\"key\":\"\xe9\",\"value\":\"\"}", "byte 9 is not UTF-8"),
    ] {
        save(&cluster, [lines(300, 1).as_bytes(), b"\n", line].concat());
        fails(&cluster, &["import", "in"], 3, &format!("in, line 302: {why}"));
    }
    // These keys do not fit in memory.
    let long = lines(200, 0).replace("k/", &"k".repeat(100_000));
    save(&cluster, format!("{long}{}", long.lines().next().unwrap()));
    fails(&cluster, &["import", "in"], 3, "is also on line 1;");
    save(&cluster, lines(300, 1));
    fails(&cluster, &["import", "in", "--from-line", "301"], 3, "the input ends before");
    let mut gzip = flate2::GzBuilder::new().filename("in").write(Vec::new(), Default::default());
    gzip.write_all(lines(300, 1).as_bytes()).unwrap();
    let gzip = gzip.finish().unwrap();
    save(&cluster, &gzip[..gzip.len() - 4]);
    fails(&cluster, &["import", "in"], 3, "nothing was imported");
    fails(&cluster, &["import", "absent"], 1, "cannot read absent");
    fails(&cluster, &["import"], 128, "takes one file");
    fails(&cluster, &["export", "--output", "."], 1, "not a regular file");
    fails(&cluster, &["export", "-w", "table"], 4, "not supported");
    assert_eq!(count(&cluster), 0);

    let saved = format!("\u{feff}{}", lines(3, 1).replace('\n', " \r\n\r\n").trim_end());
    assert_eq!(import(&cluster, &saved), "Imported 3 keys\n");
    assert_eq!(succeeds(&cluster, &["export"]), lines(3, 1));
    let mut child = spawn(&cluster, &["import", "-"]);
    child.stdin.take().unwrap().write_all(&gzip).unwrap();
    assert_eq!(text(&child.wait_with_output().unwrap().stdout), "Imported 300 keys\n");
    assert_eq!(count(&cluster), 300);
}

#[test]
fn transactions_shrink_to_the_limits_of_the_server() {
    for kind in kinds() {
        let cluster = start_with(kind, &["--max-txn-ops=5", "--max-request-bytes=10000"]);
        for content in [lines(200, 1), lines(200, 6000)] {
            import(&cluster, &content);
            assert!(succeeds(&cluster, &["export"]) == content);
        }
        save(&cluster, lines(20, 1) + &lines(1, 20_000).replace("k/", "large/"));
        fails(&cluster, &["import", "in"], 1, "after 20 of 21 keys: line 21 is too large");
    }
}

/// Also exports large values that follow small ones.
fn check_compaction_during_an_export(cluster: &Deployment) {
    let content = lines(160, 100_000).replace("k/", "a/")
        + &lines(3000, 1)
        + &lines(3, 1_400_000).replace("k/", "large/");
    import(cluster, &content);
    assert!(succeeds(cluster, &["export"]) == content);

    // The export blocks on its pipe, long before it has asked for all keys.
    let mut child = spawn(cluster, &["export"]);
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let revision = number_after(&cluster.succeed(&["put", "z", "", "-w", "json"]), "\"revision\":");
    cluster.succeed(&["compaction", "--physical", &revision.to_string()]);
    let output = child.wait_with_output().unwrap();
    let message = text(&output.stderr);
    assert!(message.contains("incomplete") && message.contains("was compacted"), "{message}");
    assert_eq!(output.status.code(), Some(1));

    let mut child = spawn(cluster, &["export"]);
    drop(child.stdout.take());
    assert_eq!(text(&child.wait_with_output().unwrap().stderr), "");
}

#[test]
fn a_streamed_export_fails_if_its_revision_is_compacted() {
    kinds().for_each(|kind| check_compaction_during_an_export(&start_with(kind, &[])));
}

#[requires(etcd, newest_etcd)]
#[test]
fn a_paged_export_fails_if_its_revision_is_compacted() {
    check_compaction_during_an_export(&older_etcd(4));
}

#[requires(etcd, newest_etcd, older_etcds)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn older_etcds_are_read_in_pages() {
    for minor in 4..=6 {
        let (cluster, content) = (older_etcd(minor), lines(3000, 1));
        import(&cluster, &(content.clone() + r#"{"key":"k0","value":""}"#));
        assert!(succeeds(&cluster, &["export", "k/"]) == content);
    }
}

#[test]
fn permissions_limit_exports_and_stop_imports() {
    for kind in kinds() {
        let mut cluster = Plan::new(kind, 1).secure().start();
        import(&cluster, &lines(200, 1));
        add_reader(&mut cluster, "k/");
        assert_eq!(succeeds(&cluster, &["export", "k/"]), lines(200, 1));
        fails(&cluster, &["export", "--output", "out"], 1, "may not read all keys");
        assert!(!cluster.dir().join("out").exists());
        let stop = "after 0 of 200 keys: lines 1 to 128 could not be written";
        fails(&cluster, &["import", "in"], 1, stop);
    }
}

#[test]
fn an_import_that_exceeds_the_quota_says_how_far_it_got() {
    for kind in kinds() {
        let cluster =
            start_with(kind, &["--quota-backend-bytes=3000000", "--backend-batch-limit=1"]);
        save(&cluster, lines(2000, 5000));
        let message = fails(&cluster, &["import", "in"], 1, "may or may not have been written");
        let written = number_after(&message, "stopped after ");
        assert_eq!(number_after(&message, "--from-line "), written + 1);
        assert!(written > 0 && [written, written + 128].contains(&count(&cluster)), "{message}");
    }
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn an_import_continues_after_ctrl_c_and_after_the_loss_of_quorum() {
    // Single puts make the import slow enough to be stopped.
    let mut cluster =
        Plan { server_flags: vec!["--max-txn-ops=1".into()], ..Plan::new(Kind::Revd, 3) }.start();
    let content = lines(10_000, 1);
    save(&cluster, &content);
    let mut terminal = Terminal::revctl(&cluster, "import in");
    terminal.expect("Importing");
    wait_until("a key is imported", || count(&cluster) > 0);
    terminal.type_in(CTRL_C);
    assert_eq!(terminal.exit_code(), 5);
    let written = count(&cluster);
    terminal.expect(&format!("after {written} of 10000 keys: it was interrupted"));
    let line = number_after(&terminal.screen(), "--from-line ").to_string();

    let child = spawn(&cluster, &["import", "in", "--from-line", &line]);
    wait_until("the import continues", || count(&cluster) > written);
    (1..3).for_each(|member| cluster.kill_member(member));
    let line = number_after(&text(&child.wait_with_output().unwrap().stderr), "--from-line ");
    cluster.plan.server_flags.clear();
    cluster.kill_member(0);
    (0..3).for_each(|member| cluster.start_member(member));
    (0..3).for_each(|member| cluster.wait_for_member(member));
    assert!([line - 1, line].contains(&count(&cluster)));
    succeeds(&cluster, &["import", "in", "--from-line", &line.to_string()]);
    assert!(succeeds(&cluster, &["export"]) == content);
}

#[test]
fn ctrl_c_leaves_the_previous_export_and_no_temporary_file() {
    let cluster = start_with(Kind::Revd, &[]);
    import(&cluster, &lines(20, 1_000_000));
    let directory = cluster.dir().join("exports");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("out"), "previous").unwrap();
    let files = || fs::read_dir(&directory).unwrap().count();
    let mut terminal = Terminal::revctl(&cluster, "export --output exports/out");
    wait_until("the export starts", || files() == 2);
    // Pausing the server keeps the export from finishing.
    cluster.signal(0, Signal::STOP);
    terminal.expect("Exporting");
    terminal.type_in(CTRL_C);
    assert_eq!(terminal.exit_code(), 5);
    assert_eq!((files(), fs::read(directory.join("out")).unwrap()), (1, b"previous".to_vec()));
}

#[test]
fn large_values_after_many_small_ones_are_read_within_the_response_limit() {
    let cluster = Plan::new(Kind::Etcd.or_revd(), 1).start();
    let large = (0..20).map(|n| format!("{{\"key\":\"l/{n:02}\",\"value\":\"{:0>50000}\"}}\n", n));
    let content = lines(1100, 1) + &large.collect::<String>();
    import(&cluster, &content);
    assert!(succeeds(&cluster, &["export", "--max-recv-bytes=200000"]) == content);
}
