//! Runs a script with etcdctl and etcdutl, and again with revctl under their names. The full
//! output and the exit code of each line must be equal.
//!
//! Each run gets a new cluster on the same ports. A script in `scripts/` has one bash command on
//! each line; all run in one shell, with `pipefail`. It can use:
//!
//! - `$EP0`, `$EP1`, …: the client URL of each member; `$SERVER`: `revd`, `etcd` or `debianetcd`;
//!   `$PORT0` to `$PORT3`: unused ports;
//! - variables whose names start with `LEASE`, for lease IDs in hexadecimal. Their values are
//!   masked in the output, because servers choose them at random;
//! - `until_true COMMAND…`, which repeats a command until it succeeds;
//! - `# differs: REASON` at the end of a line whose results are known to differ.

use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::deployment::{Kind, Plan, REVCTL, TIMEOUT, text};
use crate::support::etcds::Release;
use crate::support::free_port;

const PRELUDE: &str = r#"
set -o pipefail
until_true() { until "$@"; do sleep 0.02; done; }
"#;

const EPILOGUE: &str = r#"for name in ${!LEASE@}; do echo "$name ${!name}"; done > leases"#;

/// Compares the tools against one member of each kind, with and without TLS and users. The full
/// tier runs only the first two of these combinations.
pub fn everywhere(script: &str) {
    let [revd, etcd] = [Kind::Revd, Kind::Etcd].map(|kind| Plan::new(kind, 1));
    let plans = [revd.clone().secure(), etcd.clone(), revd, etcd.secure()];
    for plan in &plans[..plans.len() / revd_sim::sample(2) as usize] {
        with(plan, script);
    }
}

pub fn with(plan: &Plan, script: &str) {
    with_tools(|name| Release::Newest.program(name), plan, script);
}

/// Like [`with`], with the function that returns the absolute path of each reference tool.
pub fn with_tools(reference: fn(&str) -> PathBuf, plan: &Plan, script: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/revctl/scripts").join(script);
    let source = std::fs::read_to_string(path).unwrap();
    let lines: Vec<&str> =
        source.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let ports = [(); 4].map(|()| free_port());
    let expected = run(plan, &lines, ports, reference);
    let actual = run(plan, &lines, ports, |_| REVCTL.into());
    let mut report = String::new();
    for ((line, expected), actual) in lines.iter().zip(&expected).zip(&actual) {
        if expected.result != actual.result && !line.contains("# differs: ") {
            report += &format!("\n$ {line}\n-- etcd's tool:\n{expected}-- revctl:\n{actual}");
        }
    }
    assert!(report.is_empty(), "{script} with {plan:?}:\n{report}");
}

struct LineResult {
    /// The full output, with bytes outside ASCII escaped, and then the exit code.
    result: String,
    errors: String,
}

impl std::fmt::Display for LineResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "{}stderr: {:.400}", self.result, self.errors)
    }
}

fn run(plan: &Plan, lines: &[&str], ports: [u16; 4], tool: fn(&str) -> PathBuf) -> Vec<LineResult> {
    let cluster = plan.start();
    let results = cluster.dir().join("results");
    std::fs::create_dir(&results).unwrap();
    for name in ["etcdctl", "etcdutl"] {
        symlink(tool(name), results.join(name)).unwrap();
    }
    let mut script = PRELUDE.to_owned();
    for (n, line) in lines.iter().enumerate() {
        let file = results.join(n.to_string()).display().to_string();
        script +=
            &format!("{{ {line}\n}} > '{file}' 2> '{file}.err'; echo \"exit $?\" >> '{file}'\n");
    }
    let mut shell = cluster.command("timeout");
    shell.args([
        "--foreground",
        // Each line starts processes, which takes long while other tests run.
        &(TIMEOUT.as_secs() + 2 * lines.len() as u64).to_string(),
        "bash",
        "-c",
        &(script + EPILOGUE),
    ]);
    shell.env("PATH", format!("{}:{}", results.display(), std::env::var("PATH").unwrap()));
    shell.env("SERVER", format!("{:?}", plan.kind).to_lowercase());
    shell.envs(cluster.endpoints.iter().enumerate().map(|(n, url)| (format!("EP{n}"), url)));
    shell.envs(ports.iter().enumerate().map(|(n, port)| (format!("PORT{n}"), port.to_string())));
    let mut shell = shell.process_group(0).spawn().unwrap();
    shell.wait().unwrap();
    // Ends the script's background jobs. It fails if there are none.
    let _ = kill_process_group(Pid::from_child(&shell), Signal::KILL);

    let Ok(leases) = std::fs::read_to_string(cluster.dir().join("leases")) else {
        let last = (0..lines.len()).rfind(|n| results.join(n.to_string()).exists()).unwrap_or(0);
        panic!("with {}, the script hangs or fails at: {}", tool("etcdctl").display(), lines[last]);
    };
    let read = |name: String| std::fs::read(results.join(name)).unwrap();
    let result = |n: usize| LineResult {
        result: mask(&read(n.to_string()), &leases),
        errors: text(&read(format!("{n}.err"))),
    };
    (0..lines.len()).map(result).collect()
}

fn mask(output: &[u8], leases: &str) -> String {
    let lines = output.split(|byte| *byte == b'\n').map(|line| line.escape_ascii().to_string());
    // Go's protobuf library prints one or two spaces here, depending on the program's checksum.
    let mut output = lines.collect::<Vec<_>>().join("\n").replace("  alarm:", " alarm:");
    for (name, value) in leases.lines().filter_map(|line| line.split_once(' ')) {
        let Ok(id) = i64::from_str_radix(value, 16) else { continue };
        output = output.replace(&format!("{id:016x}"), &format!("${name}"));
        output = output.replace(&format!("{id:x}"), &format!("${name}"));
        output = output.replace(&id.to_string(), &format!("$((0x${name}))"));
    }
    output
}
