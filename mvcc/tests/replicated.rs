//! Runs processes of the example `replicated`. `cargo test` builds the example first, unless you
//! select this test with `--test`. The last test has a `Db` as the replicated state instead.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::io::{self, BufRead, BufReader, Lines, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use revd_mvcc::db::{Db, WriteBatch};
use revd_raft::storage::{Member, Outcome, SnapshotStream, State};
use revd_raft::{Index, NodeId, Role};

const LIMIT: Duration = Duration::from_secs(180);

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Three founders, and a member that joins.
struct Cluster {
    dir: tempfile::TempDir,
    addresses: Vec<String>,
}

fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(start.elapsed() < LIMIT, "timed out: {what:.40}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

impl Cluster {
    /// The ports are below the ephemeral range.
    fn new(first_port: u32) -> Self {
        let all =
            (first_port + std::process::id() % 9_000..).map(|port| format!("127.0.0.1:{port}"));
        let addresses = all.filter(|it| TcpListener::bind(it).is_ok()).take(4).collect();
        Self { dir: tempfile::tempdir().unwrap(), addresses }
    }

    fn start(&self, n: usize) -> Process {
        let tests = std::env::current_exe().unwrap();
        let mut command =
            Command::new(tests.parent().unwrap().with_file_name("examples/replicated"));
        command
            .arg((n + 1).to_string())
            .arg(&self.addresses[n])
            .args(&self.addresses[..if n < 3 { 3 } else { 0 }]);
        Process(command.current_dir(&self.dir).spawn().unwrap())
    }

    fn send(&self, n: usize, line: &str) -> io::Result<Lines<BufReader<TcpStream>>> {
        let mut stream = TcpStream::connect(&self.addresses[n])?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(format!("{line}\n").as_bytes())?;
        Ok(BufReader::new(stream).lines())
    }

    /// Tries these members in turn. A repeated change of members counts as a success.
    fn succeed(&self, members: &[usize], line: &str) -> String {
        let is_ok = |it: &String| it.starts_with("ok") || it.contains("there");
        eventually(line, || {
            members.iter().filter_map(|n| self.send(*n, line).ok()?.next()?.ok()).find(is_ok)
        })
    }
}

#[test]
fn acknowledged_writes_survive_kills_and_reach_every_watcher_at_their_revision() {
    let (cluster, done) = (&Cluster::new(12_000), &AtomicUsize::new(0));
    let mut members = Vec::from_iter((0..3).map(|n| cluster.start(n)));
    let write = |client: usize| {
        let put = |n| {
            let command = format!("put k{client}-{n} v");
            let response = cluster.succeed(&[client, (client + 1) % 3], &command);
            done.fetch_add(1, Relaxed);
            (response[3..].parse::<usize>().unwrap(), command)
        };
        Vec::from_iter((0..300).map(put))
    };
    let written = std::thread::scope(|scope| {
        let clients = [0, 1, 2].map(|n| scope.spawn(move || write(n)));
        for round in 0..6 {
            eventually("writes", || (done.load(Relaxed) > 100 * round).then_some(()));
            members.remove(0);
            members.push(cluster.start(round % 3));
        }
        clients.map(|it| it.join().unwrap()).concat()
    });
    members.clear();
    members.extend((0..4).map(|n| cluster.start(n)));
    cluster.succeed(&[0, 1, 2], &format!("add 4 {}", cluster.addresses[3]));
    let last = written.iter().max().unwrap().0;
    for n in 0..4 {
        let events = eventually("a connection", || cluster.send(n, "watch k 1").ok());
        let start = Instant::now();
        let events = events.map(Result::unwrap).inspect(|_| assert!(start.elapsed() < LIMIT));
        let events = Vec::from_iter(events.filter(|it| !it.is_empty()).take(last - 1));
        written
            .iter()
            .for_each(|(at, command)| assert_eq!(events[at - 2], format!("{at} {command}")));
    }
    cluster.succeed(&[0, 1, 2], "promote 4");
    members.remove(0);
    cluster.succeed(&[1, 2, 3], "remove 1");
    let mut removed = cluster.start(0);
    eventually("its exit", || removed.0.try_wait().unwrap());
}

#[test]
#[ignore = "long tier: cargo xtask long large-replica"]
fn a_member_joins_with_500_mb_of_data_in_less_than_200_mb_of_heap() {
    let (cluster, value) = (Cluster::new(22_000), "v".repeat(100_000));
    let members = Vec::from_iter((0..4).map(|n| cluster.start(n)));
    let put = |n| cluster.succeed(&[0, 1, 2], &format!("put k{n} {value}"));
    (0..5_000).for_each(|n| drop(put(n)));
    let mut peaks = [0_u64; 4];
    std::thread::scope(|scope| {
        cluster.succeed(&[0, 1, 2], &format!("add 4 {}", cluster.addresses[3]));
        let read = scope.spawn(|| assert!(cluster.succeed(&[3], "get k4999").ends_with(&value)));
        eventually("a read", || {
            for (peak, member) in peaks.iter_mut().zip(&members) {
                let status =
                    std::fs::read_to_string(format!("/proc/{}/status", member.0.id())).unwrap();
                let kb = status.split_whitespace().skip_while(|it| *it != "RssAnon:").nth(1);
                *peak = (kb.unwrap().parse::<u64>().unwrap() * 1024 / 1_000_000).max(*peak);
            }
            put(0);
            read.is_finished().then_some(())
        });
    });
    println!("the most anonymous memory of each member, in MB: {peaks:?}");
    assert!(peaks.iter().all(|it| *it < 200));
}

/// A `Db` as the state, with one transaction for each command or for each batch.
struct Durable {
    db: Db,
    applied: Index,
    batch_max: usize,
}

impl State for Durable {
    type Response = ();

    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<()> {
        self.apply_batch(&[(index, command)], &mut Vec::new())
    }

    fn apply_batch(&mut self, batch: &[(Index, &[u8])], responses: &mut Vec<()>) -> io::Result<()> {
        for commands in batch.chunks(self.batch_max) {
            let (mut writes, last) = (WriteBatch::new(), commands[commands.len() - 1].0);
            commands.iter().for_each(|(_, key)| writes.put(key, [0; 100]));
            writes.put("applied", last.0.to_le_bytes());
            self.db.write(writes).map_err(io::Error::other)?;
            self.applied = last;
            responses.resize(responses.len() + commands.len(), ());
        }
        Ok(())
    }

    fn applied(&self) -> Option<Index> {
        Some(self.applied)
    }

    fn save(&mut self, _: Index) -> io::Result<()> {
        unreachable!("the log stays short")
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        unreachable!("no member lags")
    }

    fn restore(&mut self, _: Index, _: &mut dyn io::Read) -> io::Result<()> {
        unreachable!("no member lags")
    }
}

/// Three members on one thread apply 1,024 commands, with 256 in flight. Returns the commands per
/// second, and the transactions of the leader's `Db`.
fn replicate_to_db(batch_max: usize) -> (u64, i64) {
    const COMMANDS: usize = 1_024;
    let (dir, ids) = (tempfile::tempdir().unwrap(), [1, 2, 3].map(NodeId));
    let mut members = ids.map(|id| {
        let db = Db::open(dir.path().join(format!("db-{id}"))).unwrap();
        let state = Durable { db, applied: Index(0), batch_max };
        let voters = ids.map(|id| (id, String::new()));
        Member::open(dir.path().join(format!("raft-{id}")), id, voters, state).unwrap()
    });
    let (mut proposed, mut done, mut start) = (0, 0, Instant::now());
    while done < COMMANDS {
        start = if proposed == 0 { Instant::now() } else { start };
        let mut network = Vec::new();
        for member in &mut members {
            member.tick();
            let leads = member.raft().status().role == Role::Leader;
            while leads && proposed < COMMANDS.min(done + 256) {
                member.propose(format!("key {proposed}")).unwrap();
                proposed += 1;
            }
            let outcomes = member.run(|to, message| network.push((to.id, message))).unwrap();
            assert!(outcomes.iter().all(|it| it.1 == Outcome::Applied(())));
            done += outcomes.len();
        }
        network.into_iter().for_each(|(to, it)| members[to.0 as usize - 1].receive(it).unwrap());
    }
    let rate = COMMANDS as f64 / start.elapsed().as_secs_f64();
    let leader = members.iter().find(|it| it.raft().status().role == Role::Leader).unwrap();
    assert_eq!(leader.state().db.key_count(), COMMANDS as u64 + 1);
    (rate as u64, leader.state().db.revision() - 1)
}

#[test]
fn the_commands_of_a_batch_share_one_transaction_of_a_db() {
    let rounds = (0..5 / revd_sim::sample(5)).map(|_| [1, usize::MAX].map(replicate_to_db));
    let (mut single, mut batched): (Vec<_>, Vec<_>) = rounds.map(<(_, _)>::from).unzip();
    let [single, batched] = [&mut single, &mut batched].map(|results| {
        results.sort_unstable();
        results[results.len() / 2]
    });
    println!("commands per second, transactions: {single:?} singly, {batched:?} in batches");
    assert!(batched.1 * 50 < single.1);
}
