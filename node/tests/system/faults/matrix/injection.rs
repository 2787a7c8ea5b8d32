//! Injects a fault into a running member, and verifies that it has taken effect.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::PutRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_launcher::Process;
use rustix::process::{Pid, Signal, kill_process};

use super::case::{Case, Fault};
use super::{Failure, ensure, retry};
use crate::faults::cluster::Cluster;
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::command;
use crate::support::disk::{Kind, SmallDisk};
use crate::support::system::run;

/// Enough for the two WAL files of 64 MB that etcd preallocates.
const DISK_MEGABYTES: u64 = 160;

/// The system calls that wait for the disk. revd's WAL uses synchronous `pwritev2` calls.
const SYNCS: &str = "pwritev2,fdatasync,fsync";
/// The system calls that change a file, except for `write`, which sockets use too.
const WRITES: &str = "pwritev2,fdatasync,fsync,pwrite64,pwritev,fallocate,ftruncate";

/// A throttled process alternates between these, so it can run for 5% of the time.
const THROTTLED_PAUSE: Duration = Duration::from_millis(380);
const THROTTLED_RUN: Duration = Duration::from_millis(20);

/// The size of the values that use up a member's preallocated space, and their maximum number.
const BULK_VALUE_BYTES: usize = 512 << 10;
const BULK_PUTS_MAX: usize = 128;

/// The file system for the faulty member's data, if the fault needs one.
pub fn disk_for(fault: Fault, directory: &Path) -> Option<SmallDisk> {
    match fault {
        Fault::DiskHung => Some(SmallDisk::of(Kind::Ext4, directory, 2 * DISK_MEGABYTES)),
        Fault::DiskFull => Some(SmallDisk::of(Kind::Tmpfs, directory, DISK_MEGABYTES)),
        _ => None,
    }
}

/// A fault that is in place. Dropping it lets the member's process run, and exit.
pub struct Injection<'a> {
    case: &'a Case,
    pid: u32,
    since: Instant,
    mechanism: Mechanism<'a>,
}

enum Mechanism<'a> {
    /// strace delays or fails system calls, and marks them in its log.
    Tracer(Process),
    Freezer(#[expect(dead_code, reason = "it acts when it is dropped")] Freezer),
    Filler(&'a SmallDisk),
    Throttle(#[expect(dead_code, reason = "it acts when it is dropped")] Throttle),
    /// nftables rules on the bridge drop packets between members. Clients are not affected.
    PacketFilter,
}

impl<'a> Injection<'a> {
    /// `disk` is that of [`disk_for`], and `directory` is for temporary files.
    pub fn start(
        case: &'a Case,
        cluster: &Cluster,
        disk: Option<&'a SmallDisk>,
        directory: &Path,
    ) -> Self {
        let pid = cluster.member(case.target()).server.as_ref().expect("it runs").id();
        let since = Instant::now();
        let mechanism = match case.fault {
            Fault::DiskSlow => trace(pid, SYNCS, "delay_enter=500ms", directory),
            Fault::DiskReadOnly => trace(pid, WRITES, "error=EROFS", directory),
            Fault::DiskFailing => trace(pid, WRITES, "error=EIO", directory),
            Fault::DiskHung => Mechanism::Freezer(Freezer::start(disk.expect("a disk").path())),
            Fault::DiskFull => Mechanism::Filler(disk.inspect(|it| it.fill()).expect("a disk")),
            Fault::CpuThrottled => Mechanism::Throttle(Throttle::start(pid, THROTTLED_PAUSE)),
            Fault::Paused => Mechanism::Throttle(Throttle::start(pid, Duration::MAX)),
            _ => drop_packets(&packet_matches(case, cluster)),
        };
        Self { case, pid, since, mechanism }
    }

    /// Since when the fault has been in place beside a healthy majority.
    pub fn since(&self) -> Instant {
        self.since
    }

    pub fn count_from_now(&mut self) {
        self.since = Instant::now();
    }

    /// Waits until the member has run into the fault.
    pub async fn wait_for_effect(&self, cluster: &Cluster) -> Result<(), String> {
        let mut puts = 0;
        retry("the fault to take effect", WAIT_TIMEOUT, async || match &self.mechanism {
            Mechanism::Tracer(tracer) => {
                let log = tracer.read_log();
                ensure(log.contains("(INJECTED)") || log.contains("(DELAYED)"), &log)
            }
            Mechanism::Freezer(_) => ensure(has_thread_in(self.pid, 'D'), "no thread is blocked"),
            Mechanism::Throttle(_) => ensure(has_thread_in(self.pid, 'T'), "it is not stopped"),
            Mechanism::Filler(_) => self.use_up_space(cluster, &mut puts).await,
            Mechanism::PacketFilter => ensure(has_dropped_packets(), "no packet was dropped"),
        })
        .await
    }

    /// Writes one more large value. Succeeds once the member has reported the full disk, and has
    /// used up the space that it had preallocated, or once the cluster rejects writes.
    async fn use_up_space(&self, cluster: &Cluster, puts: &mut usize) -> Result<(), Failure> {
        let (target, contact) = (self.case.target(), self.case.contact());
        let log = cluster.member(target).read_log().to_lowercase();
        let has_reported = log.contains("the disk is full") || log.contains("no space left");
        // revd warns before its space is used up, and its clients are affected from then on.
        if self.case.is_transient() && (has_reported || log.contains("its disk is full")) {
            return Ok(());
        }
        let applied = async |n| cluster.status(n).await.map_or(0, |it| it.raft_applied_index);
        // The clients cause this many entries in about 0.5 s.
        if has_reported && applied(contact).await > applied(target).await + 10 {
            return Ok(());
        }
        ensure(*puts < BULK_PUTS_MAX, "the member has not run out of space")?;
        let (key, value) = (format!("bulk/{puts}").into(), vec![0; BULK_VALUE_BYTES].into());
        let mut kv = KvClient::new(cluster.channel(contact));
        match kv.put(PutRequest { key, value, ..PutRequest::default() }).await {
            Ok(_) => *puts += 1,
            Err(status) if status.code() == tonic::Code::ResourceExhausted => return Ok(()),
            Err(status) => return Err(status.into()),
        }
        Err("the member still has space".into())
    }

    /// Removes the fault.
    pub fn end(self) {
        match self.mechanism {
            // strace has exited already if the member has.
            Mechanism::Tracer(mut tracer) => _ = tracer.stop(Signal::TERM),
            Mechanism::Filler(disk) => disk.empty(),
            Mechanism::PacketFilter => run("nft", &["delete table bridge fault"]),
            Mechanism::Freezer(_) | Mechanism::Throttle(_) => {}
        }
    }
}

fn trace(pid: u32, calls: &str, action: &str, directory: &Path) -> Mechanism<'static> {
    let mut strace = command("strace");
    strace.args(["-f", "-s", "0", "-e", "signal=none", "-p", &pid.to_string()]);
    strace.args(["-e", &format!("trace={calls}"), "-e", &format!("inject={calls}:{action}")]);
    Mechanism::Tracer(Process::spawn(&mut strace, &directory.join("strace.log")).unwrap())
}

/// Whether a thread of a process has this state, as `ps` shows it.
fn has_thread_in(pid: u32, state: char) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut statuses = threads.filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
    statuses.any(|status| status.contains(&format!("State:\t{state}")))
}

/// A shell that keeps a file system frozen until its input closes. It therefore thaws the file
/// system even if the test is killed.
struct Freezer(Child);

impl Freezer {
    fn start(mount: &Path) -> Self {
        let script = r#"trap '' HUP INT PIPE TERM
            mountpoint -q "$0" && fsfreeze -f "$0" || exit
            echo; read -r _; fsfreeze -u "$0""#;
        let mut shell = command("sh");
        shell.args(["-c", script]).arg(mount);
        let mut freezer = Self(shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let output = freezer.0.stdout.as_mut().expect("it is piped");
        output.read_exact(&mut [0]).expect("fsfreeze succeeds");
        freezer
    }
}

impl Drop for Freezer {
    fn drop(&mut self) {
        // This closes the input first.
        let _ = self.0.wait();
    }
}

/// A thread that stops and continues a process. Unlike a cgroup, this changes nothing outside the
/// test's namespaces.
struct Throttle {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Throttle {
    fn start(pid: u32, pause: Duration) -> Self {
        let pid = Pid::from_raw(pid.cast_signed()).expect("a process id");
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while kill_process(pid, Signal::STOP).is_ok() {
                let waited = stopped.recv_timeout(pause);
                let _ = kill_process(pid, Signal::CONT);
                if waited != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                std::thread::sleep(THROTTLED_RUN);
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// The nftables expressions for the packets that a network fault drops.
fn packet_matches(case: &Case, cluster: &Cluster) -> Vec<String> {
    let [own, peer] = [case.target(), case.contact()].map(|n| &cluster.member(n).host);
    let (outgoing, incoming) = (format!("ip saddr {own}"), format!("ip daddr {own}"));
    let both =
        |condition| vec![format!("{outgoing} {condition}"), format!("{incoming} {condition}")];
    match case.fault {
        Fault::PacketLoss => both("numgen random mod 100 < 20"),
        Fault::LargePacketsDropped => both("meta length > 1400"),
        Fault::CannotSend => vec![outgoing],
        Fault::CannotReceive => vec![incoming],
        Fault::CompletePartition => vec![outgoing, incoming],
        Fault::PartialPartition => {
            vec![format!("{outgoing} ip daddr {peer}"), format!("{incoming} ip saddr {peer}")]
        }
        Fault::ConnectionsDropped => {
            let flows = open_flows(cluster, case.target()).join(", ");
            vec![format!("ip saddr . tcp sport . ip daddr . tcp dport {{ {flows} }}")]
        }
        other => unreachable!("{other:?} is not a network fault"),
    }
}

/// The addresses and ports of a member's TCP connections, in both directions.
fn open_flows(cluster: &Cluster, n: usize) -> Vec<String> {
    let mut ss = cluster.network.as_ref().expect("it has one").command(n, "ss");
    let output = ss.args(["-4Htn", "state", "established"]).output().unwrap();
    let mut flows = Vec::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let ends = Vec::from_iter(line.split_whitespace().skip(2).map(|it| it.replace(':', " . ")));
        flows.extend([format!("{} . {}", ends[0], ends[1]), format!("{} . {}", ends[1], ends[0])]);
    }
    flows
}

/// Drops packets in transit, so that the sender's kernel sees no error.
fn drop_packets(matches: &[String]) -> Mechanism<'static> {
    let rules: String = matches.iter().map(|it| format!("{it} counter drop; ")).collect();
    let chain = format!("chain transit {{ type filter hook forward priority 0; {rules}}}");
    run("nft", &[&format!("table bridge fault {{ {chain}; }}")]);
    Mechanism::PacketFilter
}

fn has_dropped_packets() -> bool {
    let output = command("nft").arg("list table bridge fault").output().unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    table.split("counter packets ").skip(1).any(|count| !count.starts_with('0'))
}
