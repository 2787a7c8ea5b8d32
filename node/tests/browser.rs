//! Runs `node/crates/console/browser-tests`, which drive the web console in Chromium.

use std::process::Command;

use revd_requires::requires;

#[requires(browser, node, etcd, nginx)]
#[test]
fn every_page_and_action_of_the_console_works_in_chromium() {
    let output = Command::new("npm")
        .arg("test")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/crates/console"))
        .env("REVD", env!("CARGO_BIN_EXE_revd"))
        .env("REVCTL", env!("CARGO_BIN_EXE_revctl"))
        .output()
        .expect("npm is installed");
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
