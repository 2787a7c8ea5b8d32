//! Runs `node/crates/console/browser-tests`, which drive the web console in Chromium.

use std::process::Command;

use revd_requires::requires;

/// Other files run these tests again with users, so only the long tier also runs them without.
const REPEATED: [&str; 3] = ["incident.test.js", "operations.test.js", "writing.test.js"];

#[requires(browser, node, etcd, nginx)]
#[test]
fn every_page_and_action_of_the_console_works_in_chromium() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/console/browser-tests");
    let files = std::fs::read_dir(directory).unwrap();
    let files = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let is_wanted = |name: &str| revd_sim::sample(2) == 1 || !REPEATED.contains(&name);
    let output = Command::new("node")
        .args(["--test", "--test-concurrency=1", "--test-reporter=spec"])
        .args(files.filter(|name| name.ends_with(".test.js") && is_wanted(name)))
        .current_dir(directory)
        .env("REVD", env!("CARGO_BIN_EXE_revd"))
        .env("REVCTL", env!("CARGO_BIN_EXE_revctl"))
        .output()
        .expect("Node.js is installed");
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
