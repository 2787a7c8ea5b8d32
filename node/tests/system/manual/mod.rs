//! Runs the shell examples of the manual against the built `revd` and `revctl`.
//!
//! The `console` blocks of a page run in order, in one bash session. A line that starts with `$ `
//! is a command, and the lines after it are its expected output, with `…` as a wildcard. Pages are
//! read at run time. Three HTML comments control the test:
//!
//! - `<!-- not run: REASON -->` directly above a block excludes it.
//! - `<!-- retry -->` directly above a block repeats each command until its output matches.
//! - `<!-- wait until: COMMAND -->` repeats a hidden command until it succeeds.

mod page;
mod shell;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use revd_requires::requires;

use page::Example;
use shell::{Shell, TIMEOUT};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs")
}

fn examples(page: &str) -> Vec<Example> {
    let text = fs::read_to_string(docs().join(page)).unwrap();
    page::parse(&text).unwrap_or_else(|error| panic!("docs/{page}, {error}"))
}

fn run(page: &str) {
    run_in(Shell::start(false), page);
}

fn run_with_etcd(page: &str) {
    run_in(Shell::start(true), page);
}

fn run_in(mut shell: Shell, page: &str) {
    let examples = examples(page);
    assert!(!examples.is_empty(), "docs/{page} has no runnable example");
    for mut example in examples {
        example.command = shell.map_ports(&example.command);
        example.output = shell.map_ports(&example.output);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (has_succeeded, output) = shell.run(&example.command);
            if example.accepts(has_succeeded, &output) {
                break;
            }
            assert!(
                example.is_retried && Instant::now() < deadline,
                "docs/{page}:{}\n$ {}\nexpected:\n{}\ngot (success: {has_succeeded}):\n{output}\n\
                 server logs:\n{}",
                example.line,
                example.command,
                example.output,
                shell.run("tail -n 5 *.log").1,
            );
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
}

#[test]
fn every_guide_and_every_runnable_operations_page_has_a_test() {
    for directory in ["guides", "operations"] {
        for entry in fs::read_dir(docs().join(directory)).unwrap() {
            let page = format!("{directory}/{}", entry.unwrap().file_name().display());
            if page == "guides/kubernetes.md" {
                // Its commands need a Kubernetes cluster. `deploy/tests` covers what can be run.
                continue;
            }
            let needs_test = !examples(&page).is_empty() || directory == "guides";
            let has_test = include_str!("mod.rs").contains(&format!("({page:?});"));
            assert!(has_test || !needs_test, "add a test for docs/{page} to {}", file!());
        }
    }
}

#[requires(bash)]
#[test]
fn tutorial() {
    run("guides/tutorial.md");
}

#[requires(curl)]
#[test]
fn console() {
    run("guides/console.md");
}

#[requires(curl)]
#[test]
fn kubernetes_objects() {
    run("guides/kubernetes-objects.md");
}

#[requires(curl)]
#[test]
fn install() {
    run("guides/install.md");
}

#[requires(curl)]
#[test]
fn clustering() {
    run("guides/clustering.md");
}

#[requires(bash)]
#[test]
fn shared_cluster() {
    run("guides/shared-cluster.md");
}

#[requires(curl)]
#[test]
fn read_replicas() {
    run("guides/read-replicas.md");
}

#[requires(curl)]
#[test]
fn self_managed() {
    run("guides/self-managed.md");
}

#[requires(curl)]
#[test]
fn discovery() {
    run("guides/discovery.md");
}

#[requires(newest_etcd, curl)]
#[test]
fn migration() {
    run_with_etcd("guides/migration.md");
}

#[requires(newest_etcd)]
#[test]
fn authentication() {
    run("guides/authentication.md");
}

#[requires(curl, openssl)]
#[test]
fn tls() {
    run("guides/tls.md");
}

#[requires(curl)]
#[test]
fn json_gateway() {
    run("guides/json-gateway.md");
}

#[requires(curl)]
#[test]
fn proxies() {
    run("guides/proxies.md");
}

#[requires(newest_etcd)]
#[test]
fn backup() {
    run_with_etcd("operations/backup.md");
}

#[requires(bash)]
#[test]
fn undo() {
    run("guides/undo.md");
}

#[requires(newest_etcd)]
#[test]
fn file_systems() {
    run("operations/file-systems.md");
}

#[requires(newest_etcd)]
#[test]
fn maintenance() {
    run("operations/maintenance.md");
}

#[requires(curl)]
#[test]
fn monitoring() {
    run("operations/monitoring.md");
}

#[requires(newest_etcd)]
#[test]
fn api_guarantees() {
    run("reference/api-guarantees.md");
}

#[requires(bash)]
#[test]
fn configuration() {
    run("reference/configuration.md");
}

#[requires(curl)]
#[test]
fn v2_api() {
    run("reference/v2-api.md");
}

#[requires(curl)]
#[test]
fn readme() {
    run("../README.md");
}

#[requires(curl)]
#[test]
fn revctl() {
    run("guides/revctl.md");
}

#[requires(curl)]
#[test]
fn doctor() {
    run("guides/doctor.md");
}

#[requires(curl)]
#[test]
fn disk_usage() {
    run("guides/disk-usage.md");
}

#[requires(curl)]
#[test]
fn export_import() {
    run("guides/export-import.md");
}

#[requires(curl)]
#[test]
fn load_testing() {
    run("guides/load-testing.md");
}
