//! `cargo xtask cluster`: runs a local three-member cluster for experiments. Prints the members'
//! addresses, and reads commands to kill and start them from standard input.

use std::error::Error;
use std::fs::{self, File};
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::Outcome;

/// Name, client port and peer port of each member, as in the Procfile.
const MEMBERS: [(&str, u16, u16); 3] =
    [("a", 2379, 2380), ("b", 22379, 22380), ("c", 32379, 32380)];

/// How often to check for exited members and for signals.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const HELP: &str = "commands: kill <name>, start <name>, list; Ctrl-C stops all members";

struct Member {
    name: &'static str,
    client: String,
    peer: String,
    dir: PathBuf,
    /// None while the member is down.
    process: Option<Child>,
}

/// Builds the server and runs three members. Stops them on SIGINT or SIGTERM.
pub(crate) fn run(root: &Path) -> Outcome {
    let binary = build(root)?;
    let dir = binary.parent().ok_or("the binary has no parent directory")?.join("cluster");
    let is_over = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_over))?;
    }
    let mut members: Vec<Member> = MEMBERS.iter().map(|member| new_member(&dir, *member)).collect();
    for n in 0..members.len() {
        start(&mut members, n, &binary)?;
    }
    list(&members);
    let input = stdin_lines();
    while !is_over.load(Relaxed) {
        match input.recv_timeout(POLL_INTERVAL) {
            Ok(line) => run_command(&mut members, &line, &binary)?,
            Err(RecvTimeoutError::Timeout) => {}
            // Standard input is closed, so only a signal stops the cluster.
            Err(RecvTimeoutError::Disconnected) => std::thread::sleep(POLL_INTERVAL),
        }
        for member in &mut members {
            report_exit(member)?;
        }
    }
    members.iter_mut().try_for_each(stop)?;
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

fn new_member(dir: &Path, (name, client, peer): (&'static str, u16, u16)) -> Member {
    let url = |port| format!("http://127.0.0.1:{port}");
    Member { name, client: url(client), peer: url(peer), dir: dir.join(name), process: None }
}

/// Starts a member that is down. Its log file is next to its data directory.
fn start(members: &mut [Member], n: usize, binary: &Path) -> Result<(), Box<dyn Error>> {
    let all: Vec<String> = members.iter().map(|m| format!("{}={}", m.name, m.peer)).collect();
    let member = &mut members[n];
    fs::create_dir_all(&member.dir)?;
    let log = File::options().create(true).append(true).open(member.dir.join("log"))?;
    let process = Command::new(binary)
        .args(["--name", member.name, "--initial-cluster", &all.join(",")])
        .arg("--data-dir")
        .arg(member.dir.join("data"))
        .args(["--listen-client-urls", &member.client, "--advertise-client-urls", &member.client])
        .args(["--listen-peer-urls", &member.peer])
        .args(["--initial-advertise-peer-urls", &member.peer])
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    member.process = Some(process);
    Ok(())
}

fn list(members: &[Member]) {
    println!("member  pid      client URL               peer URL                 log");
    for Member { name, client, peer, dir, process } in members {
        let id = process.as_ref().map_or("down".to_owned(), |process| process.id().to_string());
        let log = dir.join("log");
        println!("{name:6}  {id:7}  {client:23}  {peer:23}  {}", log.display());
    }
    let endpoints: Vec<&str> = members.iter().map(|member| member.client.as_str()).collect();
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

fn run_command(members: &mut [Member], line: &str, binary: &Path) -> Result<(), Box<dyn Error>> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let find = |name: &str| members.iter().position(|member| member.name == name);
    match words[..] {
        [] => {}
        ["list"] => list(members),
        ["kill", name] => match find(name).map(|n| &mut members[n]) {
            Some(Member { process: Some(process), .. }) => process.kill()?,
            _ => println!("{name} is not a running member"),
        },
        ["start", name] => match find(name).filter(|n| members[*n].process.is_none()) {
            Some(n) => {
                start(members, n, binary)?;
                println!("{name} is up again");
            }
            None => println!("{name} is not a stopped member"),
        },
        _ => println!("{HELP}"),
    }
    Ok(())
}

/// Reports a member that has exited.
fn report_exit(member: &mut Member) -> Result<(), Box<dyn Error>> {
    let Some(process) = &mut member.process else { return Ok(()) };
    if let Some(status) = process.try_wait()? {
        member.process = None;
        println!("{} is down: {status}", member.name);
    }
    Ok(())
}

/// Stops a member with SIGTERM, and waits for it to exit.
fn stop(member: &mut Member) -> Result<(), Box<dyn Error>> {
    if let Some(mut process) = member.process.take() {
        // If Ctrl-C was pressed, the terminal has sent the signal already, and the member may be
        // gone.
        let _ = kill_process(Pid::from_child(&process), Signal::TERM);
        process.wait()?;
    }
    Ok(())
}
