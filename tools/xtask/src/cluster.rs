//! `cargo xtask cluster`: runs a local three-member cluster for experiments. Prints the members'
//! addresses, and reads commands to kill and start them from standard input.

use std::error::Error;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use revd_launcher::{Cluster, Member};
use rustix::process::Signal;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::Outcome;

/// Name, client port and peer port of each member, as in the Procfile.
const MEMBERS: [(&str, (u16, u16)); 3] =
    [("a", (2379, 2380)), ("b", (22379, 22380)), ("c", (32379, 32380))];

/// How often to check for exited members and for signals.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const HELP: &str = "commands: kill <name>, start <name>, list; Ctrl-C stops all members";

/// Builds the server and runs three members. Stops them on SIGINT or SIGTERM.
pub(crate) fn run(root: &Path) -> Outcome {
    let binary = build(root)?;
    let dir = binary.parent().ok_or("the binary has no parent directory")?.join("cluster");
    let is_over = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_over))?;
    }
    let mut members = Vec::new();
    for (name, ports) in MEMBERS {
        let mut member = Member::new(name, ports, &dir.join(name));
        member.log = member.dir.join("log");
        std::fs::create_dir_all(&member.dir)?;
        members.push(member);
    }
    let mut cluster = Cluster::with_members(&binary, &dir, members);
    cluster.start_rest()?;
    list(&cluster.members);
    let input = stdin_lines();
    while !is_over.load(Relaxed) {
        match input.recv_timeout(POLL_INTERVAL) {
            Ok(line) => run_command(&mut cluster, &line)?,
            Err(RecvTimeoutError::Timeout) => {}
            // Standard input is closed, so only a signal stops the cluster.
            Err(RecvTimeoutError::Disconnected) => std::thread::sleep(POLL_INTERVAL),
        }
        cluster.members.iter_mut().for_each(report_exit);
    }
    for process in cluster.members.iter_mut().filter_map(|member| member.server.as_mut()) {
        process.stop(Signal::TERM)?;
    }
    println!("all members have stopped; their data is in {}", dir.display());
    Ok(true)
}

/// Builds the server in release mode, and returns the path of the binary.
fn build(root: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--release", "--package", "revd"]).current_dir(root);
    if !cargo.status()?.success() {
        return Err("cannot build the server; see above".into());
    }
    let metadata = cargo_metadata::MetadataCommand::new().current_dir(root).no_deps().exec()?;
    Ok(metadata.target_directory.join("release").join("revd").into_std_path_buf())
}

fn list(members: &[Member]) {
    println!("member  pid      client URL               peer URL                 log");
    for member @ Member { name, log, server, .. } in members {
        let id = server.as_ref().map_or("down".to_owned(), |process| process.id().to_string());
        let (client, peer) = (member.client_url(), member.peer_url());
        println!("{name:6}  {id:7}  {client:23}  {peer:23}  {}", log.display());
    }
    let endpoints: Vec<String> = members.iter().map(Member::client_url).collect();
    println!("\nexport ETCDCTL_API=3 ETCDCTL_ENDPOINTS={}\n{HELP}", endpoints.join(","));
}

/// The lines that the user types.
fn stdin_lines() -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

fn run_command(cluster: &mut Cluster, line: &str) -> Result<(), Box<dyn Error>> {
    let members = &cluster.members;
    let words: Vec<&str> = line.split_whitespace().collect();
    let find = |name: &str| members.iter().position(|member| member.name == name);
    match words[..] {
        [] => {}
        ["list"] => list(members),
        ["kill", name] => match find(name).and_then(|n| members[n].server.as_ref()) {
            Some(process) => process.signal(Signal::KILL)?,
            None => println!("{name} is not a running member"),
        },
        ["start", name] => match find(name).filter(|n| members[*n].server.is_none()) {
            Some(n) => {
                // The user may have deleted the directory, to see what the member does then.
                std::fs::create_dir_all(&members[n].dir)?;
                cluster.start(n, &[])?;
                println!("{name} is up again");
            }
            None => println!("{name} is not a stopped member"),
        },
        _ => println!("{HELP}"),
    }
    Ok(())
}

/// Reports a member that has exited.
fn report_exit(member: &mut Member) {
    if let Some(status) = member.server.as_mut().and_then(|process| process.exit_status()) {
        member.server = None;
        println!("{} is down: {status}", member.name);
    }
}
