//! Programs of the operating system.

use std::process::Command;

/// Runs a program to its end. It must succeed.
pub fn run(program: &str, words: &[&str]) {
    let output = Command::new(program).args(words).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {}: {}", words.join(" "), stderr.trim());
}

/// Runs the current test again in a process with a private mount namespace, whose mounts end with
/// it however it ends. Returns true in that process, which has to go on with the test.
pub fn has_own_mounts() -> bool {
    const MARK: &str = "REVD_TEST_OWN_MOUNTS";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let name = thread.name().expect("the harness names a thread after its test");
    let output = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .arg(std::env::current_exe().expect("the path of this test"))
        .args(["--exact", name, "--include-ignored", "--nocapture", "--test-threads=2"])
        .env(MARK, "yes")
        .output()
        .expect("the test runs again");
    let said = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text)).concat();
    assert!(output.status.success() && said.contains(" 1 passed;"), "{name} has failed:\n{said}");
    false
}
