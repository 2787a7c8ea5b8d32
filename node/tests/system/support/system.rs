//! Runs system commands, and isolates a test in its own mount namespace.

/// Runs a command, and asserts that it succeeds.
pub fn run(program: &str, words: &[&str]) {
    let output = super::command(program).args(words).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {}: {}", words.join(" "), stderr.trim());
}

/// Reruns the current test in a child process with a private mount namespace, so that its mounts
/// disappear however it exits. Returns true in the child, which must run the test body.
pub fn has_own_mounts() -> bool {
    const MARK: &str = "REVD_TEST_OWN_MOUNTS";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let name = thread.name().expect("the harness names a thread after its test");
    let output = super::command("unshare")
        .args(["--mount", "--propagation", "private"])
        .arg(std::env::current_exe().expect("the path of this test"))
        .args(["--exact", name, "--include-ignored", "--nocapture", "--test-threads=2"])
        .env(MARK, "yes")
        .output()
        .expect("the test runs again");
    let printed =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text)).concat();
    assert!(
        output.status.success() && printed.contains(" 1 passed;"),
        "{name} has failed:\n{printed}"
    );
    false
}
