//! Tests that a command uses all of its input or fails, and that loads and large
//! revisions stay within their limits.

use std::io::Read;

use crate::deployment::{Kind, Plan, REVCTL, text};
use crate::doctor::with_client;
use crate::transfer::{import, lines, spawn, start_with};
use crate::undo::{expect, run};

#[test]
fn input_that_etcdctl_ignores_fails_the_command_before_it_writes() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let txn = |input: &str, code, part| {
        std::fs::write(cluster.dir().join("txn"), input).unwrap();
        expect(&cluster, "txn < txn", code, part);
    };
    txn("version(\"a\") = \"0\"\n\nput a 1\n\n\n\n \n", 0, "SUCCESS");
    let before = run(&cluster, "get '' --prefix -w json");
    for (input, code, part) in [
        ("value(\"a\") = \"1\" && value(\"b\") = \"2\"\n\nput d 1\n\n\n", 3, "follows the comp"),
        ("\nput d 1\n\n\nput e 1\n\n", 3, "ends at line 4, but more input follows"),
        ("\nput d two words\n\n\n", 128, "line 2: 1 argument too many"),
        ("\nput d \"open\n\n\n", 3, "line 2: a quote is not closed"),
        // These flags change neither what is read nor what is written.
        ("\nget d --print-value-only\n\n\n", 0, "ignores --print-value-only"),
    ] {
        txn(input, code, part);
    }
    std::fs::write(cluster.dir().join("words"), "two words\n").unwrap();
    for (line, code, part) in [
        ("put k three secret words", 128, "2 arguments too many"),
        ("del a --prev-kv true", 128, "--prev-kv=true"),
        ("get a b c", 128, "too many"),
        ("watch k b c --rev 1 -- false", 128, "too many"),
        ("watch --interactive --prefix < /dev/null", 128, "on its line"),
        ("defrag 127.0.0.1:1", 128, "too many"),
        ("endpoint health 127.0.0.1:1", 128, "too many"),
        ("role grant-permission r read a b c", 128, "too many"),
        ("user add a --interactive=false < words", 128, "the line has several"),
        ("user add a --interactive=false < /dev/null", 128, "is empty"),
        ("user add a:", 128, "is empty"),
        ("user add a --no-password --new-user-password b", 128, "exclude each other"),
        ("snapshot save a.db --wal-dir wal", 128, "needs --data-dir"),
        ("export -o a.xz", 1, "xz is not supported"),
        ("snapshot a.db", 1, "nothing was done"),
        ("set k v", 1, "'put'"),
    ] {
        assert!(!expect(&cluster, line, code, part).contains("secret"));
    }
    let mut put = cluster.command(REVCTL);
    let put = put.env("ETCDCTL_DIAL_TIMEOUT", "soon").args(["put", "k", "v"]).output().unwrap();
    assert!(text(&put.stderr).contains("Error: the value of ETCDCTL_DIAL_TIMEOUT"), "{put:?}");
    assert_eq!(run(&cluster, "get '' --prefix -w json"), before);
    assert_eq!(run(&cluster, "user list"), "");
    expect(&cluster, "user add a:b --no-password", 0, "become part of the user's name");
}

#[test]
fn an_export_that_has_not_ended_is_not_imported() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    // Lines of 64 bytes, so that a full disk cuts the output at the end of one.
    let content = lines(10_000, 34);
    assert_eq!(content.len(), 640_000);
    import(&cluster, &content);
    let mut killed = spawn(&cluster, &["export"]);
    let (mut pipe, mut part) = (killed.stdout.take().unwrap(), vec![0]);
    pipe.read_exact(&mut part).unwrap();
    killed.kill().unwrap();
    killed.wait().unwrap();
    pipe.read_to_end(&mut part).unwrap();
    std::fs::write(cluster.dir().join("killed"), part).unwrap();
    expect(&cluster, "export --rev 1000000 > failed", 1, "Error");
    let limited = ["-c", "ulimit -f 8; exec \"$0\" export > full", REVCTL];
    assert_eq!(cluster.command("sh").args(limited).output().unwrap().status.code(), Some(1));
    for file in ["killed", "failed", "full"] {
        expect(&cluster, &format!("import {file}"), 3, "nothing was imported");
    }
}

#[test]
fn a_redirected_export_is_invalid_before_its_first_key_and_exact_at_its_end() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut export = crate::support::revctl();
    export.args(["export", "--endpoints", &silent.local_addr().unwrap().to_string()]);
    let file = std::fs::File::create(cluster.dir().join("killed")).unwrap();
    let mut killed = export.stdout(file).spawn().unwrap();
    let _connection = silent.accept().unwrap();
    killed.kill().unwrap();
    killed.wait().unwrap();
    expect(&cluster, "import killed", 3, "nothing was imported");

    let read = |name| std::fs::read_to_string(cluster.dir().join(name)).unwrap();
    run(&cluster, "put a 1; export b > none; export > all; export b >> all; export >> all");
    assert_eq!(read("none"), "");
    assert_eq!(read("all"), "{\"key\":\"a\",\"value\":\"1\"}\n".repeat(2));
}

#[test]
fn the_json_of_get_is_imported() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let before = run(&cluster, "put /a blue; put /b ''; get / --prefix");
    let dump = run(&cluster, "get / --prefix -w json");
    let value: serde_json::Value = serde_json::from_str(&dump).unwrap();
    let lines: String =
        value["kvs"].as_array().unwrap().iter().map(|kv| format!("{kv}\n")).collect();
    let separate = run(&cluster, "get /a -w json") + &run(&cluster, "get /b -w json");
    let import = |input: &str, code, part| {
        std::fs::write(cluster.dir().join("dump"), input).unwrap();
        expect(&cluster, "import dump", code, part);
    };
    import(&run(&cluster, "get / --prefix --keys-only -w json"), 3, "--keys-only");
    import(&run(&cluster, "get / --prefix --limit 1 -w json"), 0, "lacks some keys");
    import(&dump[..dump.len() - 20], 3, "cut off");
    import(&dump.repeat(2), 3, "entry 3: the key \"/a\" is also in entry 1");
    for input in [dump, format!("{value:#}"), lines, separate] {
        run(&cluster, "del / --prefix");
        import(&input, 0, "Imported 2 keys");
        assert_eq!(run(&cluster, "get / --prefix"), before);
    }
    import("{\"key\":\"L2E=\",\"value\":\"Ymx1ZQ==\"}", 0, "look like base64");
}

#[test]
fn a_load_leaves_room_in_the_quota() {
    let cluster = start_with(Kind::Revd, &["--quota-backend-bytes=4MiB"]);
    for line in ["bench put --total 200 --value-size 32768", "check datascale"] {
        expect(&cluster, line, 1, "nothing was written");
    }
    let bench = "bench put --value-size 32768 --duration 100s";
    expect(&cluster, &format!("{bench} --auto-compact"), 0, "has ended early");
    expect(&cluster, bench, 0, "history takes space until a compaction");
    assert_eq!(run(&cluster, "put key value; alarm list"), "");
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a limit on memory")]
#[test]
fn a_mass_deletion_is_read_in_bounded_memory() {
    // The server's request timeout grows with the election timeout. On a busy machine, the
    // unoptimized deletion exceeds the default.
    let flags = ["--max-txn-ops=10000", "--unsafe-no-fsync", "--election-timeout=50000"];
    let cluster = start_with(Kind::Revd, &flags);
    with_client(&cluster, async |client| {
        for batch in 0..40 {
            let puts = (0..10_000).map(|n| revd_client::request::put(format!("k/{batch}/{n}"), ""));
            client.txn(puts.fold(revd_client::Txn::new(), revd_client::Txn::then)).await.unwrap();
        }
    });
    run(
        &cluster,
        "compaction --physical 41 --command-timeout 2m; del k/ --prefix --command-timeout 2m",
    );
    for (line, part) in
        [("du --depth 1", " 800000 "), ("history k/ --prefix --from 42", "399999 more")]
    {
        let line = format!("ulimit -d 131072; exec \"$0\" {line}");
        let output = cluster.command("sh").args(["-c", &line, REVCTL]).output().unwrap();
        assert!(text(&output.stdout).contains(part), "{line}: {output:?}");
    }
}
