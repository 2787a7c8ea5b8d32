//! Differential tests of the v2 API against Debian's etcd, which still has it.
//!
//! Responses must be identical byte for byte, except for times, ids and ports. Both stores start at
//! the same index, so the indexes must be equal too.

use std::fmt::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use revd_requires::requires;

use crate::support::cluster::Cluster;
use crate::support::v2::{Response, WAIT_TIMEOUT, send, wait_for_v2};
use crate::support::{self, Server, free_port, scratch};

const REQUESTS: &str = include_str!("v2/requests.txt");

/// The headers whose values are compared. For the next list, only presence is compared.
const COMPARED: [&str; 7] = [
    "allow",
    "content-type",
    "location",
    "x-etcd-index",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-allow-headers",
];
const PRESENT: [&str; 3] = ["x-etcd-cluster-id", "x-raft-index", "x-raft-term"];

/// The parts of a response that are compared.
fn shown(mut response: Response) -> String {
    let mut shown = format!("{}\n", response.status);
    for name in COMPARED {
        if let Some(value) = response.field(name) {
            writeln!(shown, "{name}: {value}").unwrap();
        }
    }
    for name in PRESENT.iter().filter(|name| response.field(name).is_some()) {
        writeln!(shown, "{name}").unwrap();
    }
    shown + &without_times(&response.rest())
}

/// Masks the expiration times in a text.
fn without_times(text: &str) -> String {
    let (mut rest, mut shown) = (text, String::new());
    while let Some((before, after)) = rest.split_once("\"expiration\":\"") {
        let (time, after) = after.split_once('"').unwrap();
        assert!(time.ends_with('Z') && time.contains('T'), "{time}");
        write!(shown, "{before}\"expiration\":…").unwrap();
        rest = after;
    }
    shown + rest
}

/// Debian's etcd and revd, both with the v2 API.
struct Pair {
    etcd: Server,
    revd: Server,
    _dirs: [tempfile::TempDir; 2],
}

async fn pair() -> Pair {
    let dirs = [scratch(), scratch()];
    let start = |program, dir: &tempfile::TempDir| {
        Server::start_with(support::command(program), dir.path(), &["--enable-v2=true", "--cors=*"])
    };
    let mut etcd = start("etcd", &dirs[0]);
    let mut revd = start(env!("CARGO_BIN_EXE_revd"), &dirs[1]);
    for server in [&mut etcd, &mut revd] {
        server.connect().await;
        wait_for_v2(&server.client_url);
    }
    Pair { etcd, revd, _dirs: dirs }
}

impl Pair {
    /// Masks a server's own id and addresses in a text.
    fn alike(server: &Server, text: &str) -> String {
        let id = send(&server.client_url, "GET /v2/members/leader").rest();
        let member: serde_json::Value = serde_json::from_str(&id).unwrap();
        let peer = member["peerURLs"][0].as_str().unwrap();
        let text = text.replace(member["id"].as_str().unwrap(), "ID");
        let address = server.client_url.strip_prefix("http://").unwrap();
        text.replace(peer, "PEER").replace(address, "ADDRESS")
    }
}

#[requires(etcd)]
#[tokio::test]
async fn v2_responses_match_etcd() {
    let Pair { etcd, revd, _dirs } = pair().await;
    let (mut differences, mut count) = (String::new(), 0);
    // revd sends a long response in chunks.
    let long =
        (0..100).map(|n| format!("PUT /v2/keys/long/{}/{n} value={}", n % 7, "x".repeat(999)));
    let long = long.chain(["GET /v2/keys/long?recursive=true&sorted=true".to_owned()]);
    let listed = REQUESTS.lines().filter(|line| !(line.is_empty() || line.starts_with('#')));
    for line in listed.map(str::to_owned).chain(long) {
        let line = &*line;
        let [expected, found] = [&etcd, &revd]
            .map(|server| Pair::alike(server, &shown(send(&server.client_url, line))));
        count += 1;
        if expected != found {
            write!(differences, "{line}\n--- etcd\n{expected}\n--- revd\n{found}\n\n").unwrap();
        }
    }
    assert!(differences.is_empty(), "{differences}");
    assert!(count > 150, "{count} requests");
}

/// Commands for `etcdctl` with `ETCDCTL_API=2`, as in the tutorials of that time.
const COMMANDS: [&str; 32] = [
    "set /a/b 1",
    "set /a/b 2 --swap-with-value 1",
    "set /a/b 3 --swap-with-value 1",
    "set /a/b 3 --swap-with-index 5",
    "get /a/b",
    "get /a/b --quorum",
    "-o extended get /a/b",
    "-o json get /a/b",
    "get /none",
    "get /a",
    "mk /a/c 1",
    "mk /a/c 1",
    "mk --in-order /queue x",
    "mkdir /d",
    "mkdir /d",
    "mkdir /a/b",
    "setdir /s --ttl 100",
    "updatedir /s --ttl 200",
    "update /a/c 2 --ttl 100",
    "update /none 2",
    "ls",
    "ls --sort -r /",
    "ls -p /a",
    "rmdir /d",
    "rmdir /a",
    "rm /a",
    "rm /a/c --with-value 9",
    "rm /a/c --with-index 1",
    "rm /a/c --with-value 2",
    "rm -r /a",
    "watch --after-index 3 /a/b",
    "member list",
];

fn etcdctl(server: &Server) -> Command {
    let mut command = support::command("etcdctl");
    command.env("ETCDCTL_API", "2").env_remove("ETCDCTL_ENDPOINTS");
    command.args(["--endpoints", &server.client_url]);
    command
}

/// The exit code and the sorted output of a command.
fn run(server: &Server, line: &str) -> String {
    let done = etcdctl(server).args(line.split(' ')).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut lines: Vec<String> =
        (text(&done.stdout) + &text(&done.stderr)).lines().map(str::to_owned).collect();
    lines.sort_unstable();
    format!("{:?} {lines:#?}", done.status.code())
}

#[requires(etcd)]
#[tokio::test]
async fn the_old_etcdctl_prints_the_same() {
    let Pair { etcd, revd, _dirs } = pair().await;
    for line in COMMANDS {
        let printed = [&etcd, &revd].map(|server| Pair::alike(server, &run(server, line)));
        assert_eq!(printed[1], printed[0], "{line}");
    }
}

/// Waits until the server has `count` watchers.
fn watched(server: &Server, count: u64) {
    let begun = Instant::now();
    loop {
        let numbers = send(&server.client_url, "GET /v2/stats/store").rest();
        let numbers: serde_json::Value = serde_json::from_str(&numbers).unwrap();
        if numbers["watchers"] == count {
            return;
        }
        assert!(begun.elapsed() < WAIT_TIMEOUT, "{numbers}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[requires(etcd)]
#[tokio::test]
async fn v2_watchers_get_the_same_events_as_with_etcd() {
    let Pair { etcd, revd, _dirs } = pair().await;
    let told = [&etcd, &revd].map(|server| {
        let send = |line: &str| send(&server.client_url, line);
        let watches = ["?wait=true&recursive=true&stream=true", "/b?wait=true", "?wait=true"];
        let [mut all, mut one, mut itself] =
            watches.map(|query| send(&format!("GET /v2/keys/a{query}")));
        let mut exec = etcdctl(server);
        let printed = ["exec-watch", "--recursive", "/a", "--", "printenv", "ETCD_WATCH_KEY"];
        exec.args(printed).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut exec = exec.spawn().unwrap();
        watched(server, 4);
        assert_eq!(send("PUT /v2/keys/a/c value=1").status, 201);
        // etcdctl does not wait for the command that it runs on a change, so read its output before
        // making the next change.
        let mut key = String::new();
        let mut printed = std::io::BufReader::new(exec.stdout.take().unwrap());
        std::io::BufRead::read_line(&mut printed, &mut key).unwrap();
        for line in [
            "PUT /v2/keys/a/_hidden value=1",
            "PUT /v2/keys/a/b value=2&ttl=1",
            "PUT /v2/keys/other value=3",
        ] {
            assert_eq!(send(line).status, 201, "{line}");
        }
        let mut lines: Vec<String> = (0..3).map(|_| all.chunk().unwrap()).collect();
        assert!(lines[2].contains("\"expire\""), "{lines:?}");
        send("DELETE /v2/keys/a?recursive=true");
        lines.extend([one.rest(), itself.rest()]);
        exec.kill().unwrap();
        exec.wait().unwrap();
        (lines.iter().map(|line| without_times(line)).collect::<Vec<_>>(), key)
    });
    assert_eq!(told[1], told[0]);
    // Both clients have gone, which the servers have to notice.
    drop(told);
    watched(&revd, 0);
}

#[tokio::test]
async fn three_members_have_the_same_keys_through_deaths_and_restarts() {
    let mut cluster = Cluster::start_with(3, &["--enable-v2"]);
    let leader = cluster.leader().await;
    let [other, third] = [(leader + 1) % 3, (leader + 2) % 3];
    let url = |cluster: &mut Cluster, n: usize| cluster.server(n).client_url.clone();
    let (at_other, at_third) = (url(&mut cluster, other), url(&mut cluster, third));
    wait_for_v2(&at_other);
    wait_for_v2(&at_third);
    let written = send(&at_other, "PUT /v2/keys/a/b value=1&ttl=3");
    assert_eq!((written.status, written.field("x-etcd-index")), (201, Some("4")));
    assert_eq!(send(&at_third, "PUT /v2/keys/c value=2").status, 201);
    let found = send(&at_third, "GET /v2/keys/a/b?quorum=true").rest();
    assert!(found.contains("\"value\":\"1\""), "{found}");
    // The next leader expires the key, and every member has the whole history.
    cluster.kill(leader);
    let mut expired = send(&at_third, "GET /v2/keys/a?wait=true&recursive=true&waitIndex=5");
    assert!(
        expired.chunk().unwrap().starts_with("{\"action\":\"expire\",\"node\":{\"key\":\"/a/b\"")
    );
    cluster.kill(third);
    cluster.start_member(third);
    cluster.start_member(leader);
    for n in 0..3 {
        cluster.connect(n).await;
        let url = url(&mut cluster, n);
        wait_for_v2(&url);
        let all = send(&url, "GET /v2/keys?recursive=true&quorum=true").rest();
        assert!(all.contains("\"/c\"") && !all.contains("\"/a/b\""), "{all}");
        let first = send(&url, "GET /v2/keys/a/b?wait=true&waitIndex=1").chunk().unwrap();
        assert!(first.starts_with("{\"action\":\"set\""), "{first}");
    }
}

/// Reads every node, including hidden ones. For an error only the status is kept, because its body
/// has the current index.
fn nodes(url: &str) -> Vec<(String, String)> {
    let hidden = ["/d/_hidden", "/d/_secret", "/none"];
    let queries = hidden.iter().map(|path| format!("GET /v2/keys{path}?quorum=true"));
    let all = "GET /v2/keys/?recursive=true&sorted=true&quorum=true".to_owned();
    let response = |request_line: String| {
        let mut response = send(url, &request_line);
        let text =
            if response.status == 200 { response.rest() } else { response.status.to_string() };
        // The remaining TTL is derived from the expiration time, so drop it.
        let text = text.split(",\"ttl\":").map(|part| part.trim_start_matches(char::is_numeric));
        (request_line, text.collect())
    };
    queries.chain([all]).map(response).collect()
}

/// The requests that do not wait for a change.
fn listed() -> Vec<&'static str> {
    let all = REQUESTS.lines().filter(|line| !(line.is_empty() || line.starts_with('#')));
    all.filter(|line| !line.contains("wait")).collect()
}

/// Sends all requests to etcd, with a restart halfway. Then starts revd on etcd's files.
///
/// Needs a second runtime thread: etcd stops only after its clients have disconnected, and the test
/// blocks on that.
async fn keys_stay_when_revd_takes_over(flag: &str, is_killed: bool) {
    let (dir, ports) = (scratch(), (free_port(), free_port()));
    let start = |program: &str| {
        let program = support::command(program);
        Server::start_on(ports, program, dir.path(), &["--enable-v2=true", flag])
    };
    let run_etcd = async |lines: &[&str]| {
        let mut etcd = start("etcd");
        etcd.connect().await;
        wait_for_v2(&etcd.client_url);
        lines.iter().for_each(|line| drop(send(&etcd.client_url, line).rest()));
        etcd
    };
    let all = listed();
    let (first, second) = all.split_at(all.len() / 2);
    run_etcd(first).await.terminate();
    let etcd = run_etcd(second).await;
    let (url, expected) = (etcd.client_url.clone(), nodes(&etcd.client_url));
    assert!(expected[3].1.len() > 1_000, "{expected:?}");
    let last: u64 = send(&url, "GET /v2/keys").field("x-etcd-index").unwrap().parse().unwrap();
    match is_killed {
        true => etcd.kill(),
        false => drop(etcd.terminate()),
    }

    for _ in 0..2 {
        let mut revd = start(env!("CARGO_BIN_EXE_revd"));
        revd.connect().await;
        wait_for_v2(&url);
        assert_eq!(nodes(&url), expected);
        revd.kill();
    }
    let mut revd = start(env!("CARGO_BIN_EXE_revd"));
    revd.connect().await;
    wait_for_v2(&url);
    let waited = send(&url, &format!("GET /v2/keys?wait=true&recursive=true&waitIndex={last}"));
    assert_eq!(waited.status, 400, "a watch from an index before the import fails");
    let written = send(&url, "POST /v2/keys/queue value=next");
    let index: u64 = written.field("x-etcd-index").unwrap().parse().unwrap();
    assert!(index > last, "{index} follows {last}");
}

#[requires(etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn v2_keys_are_imported_from_the_wal_of_a_killed_etcd() {
    keys_stay_when_revd_takes_over("--snapshot-count=100000", true).await;
}

#[requires(etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn v2_keys_are_imported_from_a_snapshot_and_the_wal_after_it() {
    keys_stay_when_revd_takes_over("--snapshot-count=50", false).await;
}

/// What one member has in its snapshot, another has in its WAL. Members that import different keys
/// would detect the divergence, and stop.
#[requires(etcd)]
#[tokio::test]
async fn three_members_import_the_same_v2_keys() {
    let mut cluster = Cluster::configure(3, "http", &["--enable-v2=true"]);
    for (member, count) in cluster.members.iter_mut().zip([20, 35, 100_000]) {
        member.flags.push(format!("--snapshot-count={count}"));
    }
    cluster.run("etcd").await;
    let urls = cluster.client_urls();
    urls.iter().for_each(|url| wait_for_v2(url));
    for (n, line) in listed().into_iter().enumerate() {
        send(&urls[n % 3], line).rest();
    }
    let expected = nodes(&urls[0]);
    (0..3).for_each(|n| cluster.kill(n));

    cluster.run(env!("CARGO_BIN_EXE_revd")).await;
    for url in &urls {
        wait_for_v2(url);
        assert_eq!(nodes(url), expected);
    }
    for url in &urls {
        assert_eq!(send(url, "POST /v2/keys/queue value=next").status, 201);
    }
    // A member compares itself with the others when it starts.
    for n in 0..3 {
        cluster.start_member(n);
        cluster.connect(n).await;
        wait_for_v2(&urls[n]);
        assert_eq!(nodes(&urls[n]), nodes(&urls[(n + 1) % 3]));
    }
    for n in 0..3 {
        let log = cluster.server(n).read_log();
        assert!(cluster.server(n).is_alive() && !log.contains("diverged"), "{log}");
    }
}
