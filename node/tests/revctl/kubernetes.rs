//! Tests that the commands show Kubernetes objects as YAML. `revd-admin` tests the conversion.

use crate::deployment::{Deployment, Kind, Plan};
use crate::doctor::with_client;
use crate::terminal::Terminal;
use crate::undo::{expect, output, run};

const WEB: &str = "/registry/deployments/shop/web";
const SECRET: &str = "/registry/secrets/shop/db";

fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &parts.concat(), &mut bytes);
    bytes
}

fn object(api_version: &str, kind: &str, second_field: &[u8]) -> Vec<u8> {
    let type_meta =
        field(1, &[&field(1, &[api_version.as_bytes()]), &field(2, &[kind.as_bytes()])]);
    let metadata = field(1, &[&field(1, &[b"web"])]);
    [b"k8s\0", &type_meta[..], &field(2, &[&metadata, &field(2, &[second_field])])].concat()
}

fn deployment(image: &str) -> Vec<u8> {
    let container = field(2, &[&field(2, &[image.as_bytes()])]);
    object("apps/v1", "Deployment", &field(3, &[&field(2, &[&container])]))
}

fn secret(password: &str) -> Vec<u8> {
    object("v1", "Secret", &[field(1, &[b"password"]), field(2, &[password.as_bytes()])].concat())
}

/// Writes the revisions 2 to 6.
fn start() -> Deployment {
    let cluster = Plan::new(Kind::Revd, 1).start();
    with_client(&cluster, async |client| {
        for (key, value) in [
            (WEB, deployment("nginx:1.25")),
            (SECRET, secret("hush-1")),
            (WEB, deployment("nginx:1.27")),
            (SECRET, secret("hush-2")),
            ("/registry/secrets/shop/tls", b"k8s:enc:aescbc:v1:key7:\xff".to_vec()),
        ] {
            client.put(key, value).await.unwrap();
        }
    });
    cluster
}

#[test]
fn get_and_watch_show_yaml_only_when_asked() {
    let cluster = start();
    let raw = output(&cluster, &format!("get {WEB} --print-value-only")).stdout;
    assert_eq!(raw, [deployment("nginx:1.27"), b"\n".to_vec()].concat());
    let yaml = "---\napiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: web\nspec:\n  \
                template:\n    spec:\n      containers:\n      - image: nginx:1.27\n";
    assert_eq!(run(&cluster, &format!("get {WEB} --yaml --print-value-only")), yaml);
    let secrets =
        expect(&cluster, "get /registry/secrets/ --prefix --yaml", 0, "password: (masked)");
    assert!(secrets.contains("# Encrypted by aescbc:v1 with the key key7"), "{secrets}");
    expect(&cluster, &format!("get {SECRET} --yaml --show-secrets"), 0, "password: aHVzaC0y");
    expect(&cluster, "get k --yaml -w json", 128, "--yaml needs");
    let watch = Terminal::revctl(&cluster, &format!("watch {WEB} --rev 4 --yaml"));
    watch.expect("- image: nginx:1.27");
}

#[test]
fn history_diff_and_undo_show_the_changed_lines_and_no_secret() {
    let cluster = start();
    let change = "    -       - image: nginx:1.25\n    +       - image: nginx:1.27\n";
    expect(&cluster, &format!("history {WEB}"), 0, change);
    let diff = expect(&cluster, "diff /registry/ --from 3", 0, change);
    assert!(diff.contains("+   password: (masked, changed)"), "{diff}");
    let plan = "undo /registry/ --to 3 --dry-run";
    let undo = expect(&cluster, plan, 0, "    +       - image: nginx:1.25\n");
    let list = expect(&cluster, "history /registry/ --prefix", 0, "\"  Secret, ");
    let raw = run(&cluster, "diff /registry/ --from 3 --yaml=false");
    for printed in [diff, undo, list, raw] {
        assert!(!printed.contains("hush") && !printed.contains("aHVzaC"), "{printed}");
    }
    expect(&cluster, &format!("{plan} --show-secrets"), 0, "+   password: aHVzaC0x");
    expect(
        &cluster,
        "diff /registry/deployments/ --from 3 --yaml=false",
        0,
        "\\x12\\nnginx:1.27\"",
    );
}

#[test]
fn one_object_returns_from_a_snapshot_without_those_whose_names_start_alike() {
    let cluster = start();
    run(&cluster, &format!("put {WEB}-api 1; put {WEB}hook 1; snapshot save old.db"));
    run(&cluster, &format!("put {WEB}-api 2; del {WEB}hook; del {WEB}; compaction 11"));
    let undo = format!("undo {WEB} --exact --to latest --snapshot old.db --yes");
    assert!(expect(&cluster, &undo, 0, "Changed 1 of 1 key").contains("--exact"));
    let keys = run(&cluster, &format!("get {WEB} --prefix --keys-only"));
    assert_eq!(keys, format!("{WEB}\n\n{WEB}-api\n\n"));
}
