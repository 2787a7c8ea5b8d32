//! Tests that input which a command does not use causes a warning, and that loads and large
//! revisions stay within their limits.

use crate::deployment::{Kind, Plan, REVCTL, text};
use crate::doctor::with_client;
use crate::transfer::start_with;
use crate::undo::{expect, output, run};

#[test]
fn input_that_etcdctl_ignores_causes_a_warning() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let txn = |input: &str| {
        std::fs::write(cluster.dir().join("txn"), input).unwrap();
        text(&output(&cluster, "txn < txn").stderr)
    };
    assert_eq!(txn("version(\"a\") = \"0\"\n\nput a 1\n\n\n\n \n"), "");
    for (input, warning) in [
        ("value(\"a\") = \"1\" && value(\"b\") = \"2\"\n\n\n\n", "text after a comparison"),
        ("\n\n\nput d yes\n\n", "input after line 3"),
        ("\nput d two words\n\n\n", "only the first word"),
        ("\nput d \"open\n\n\n", "quote that is not closed"),
        ("\nget d --print-value-only\n\n\n", "ignores --print-value-only"),
    ] {
        assert!(txn(input).contains(warning), "{input:?}: {}", txn(input));
    }
    for (line, code, part) in [
        ("put k two words", 0, "only the first word"),
        ("get a b c", 0, "\"c\" is ignored"),
        ("watch k b c --rev 1 -- false", 1, "\"b\" is ignored"),
        ("version now", 0, "\"now\" is ignored"),
        ("user add a:b --no-password", 0, "become part of the user's name"),
        ("snapshot save a.db.xz", 0, "not compressed with xz"),
        ("snapshot a.db", 1, "nothing was done"),
        ("set k v", 1, "'put'"),
    ] {
        expect(&cluster, line, code, part);
    }
}

#[test]
fn the_json_of_get_is_imported() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let before = run(&cluster, "put /a blue; put /b ''; get / --prefix");
    let dump = run(&cluster, "get / --prefix -w json");
    let value: serde_json::Value = serde_json::from_str(&dump).unwrap();
    let lines = value["kvs"].as_array().unwrap().iter().map(|kv| format!("{kv}\n")).collect();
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
