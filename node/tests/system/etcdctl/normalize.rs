//! Normalizes `etcdctl` output by masking values that change from run to run, such as ports, times
//! and generated ids.
//!
//! Each rule replaces one kind of value with a placeholder, in the output for both servers, before
//! the lines are compared. A value is replaced rather than removed, so the lines still differ if
//! only one server returns it. A rule that changes nothing in a whole run fails the test, because
//! it could only hide bugs.

use std::collections::BTreeMap;

use crate::support::etcds::Release;

/// The run-specific values of the server whose output is being normalized.
pub struct Facts<'a> {
    /// The address of the server: `127.0.0.1:PORT`.
    pub endpoint: &'a str,
    /// The ids that this server has chosen for leases, by their names in the script.
    pub leases: &'a BTreeMap<String, i64>,
    /// This cluster's ids and addresses with their placeholders, longest first. Empty for a single
    /// member.
    pub names: &'a [(String, String)],
    /// The arguments of the command.
    pub command: &'a str,
}

/// One rule.
pub struct Rule {
    /// The kind of value that it hides.
    pub name: &'static str,
    /// A prefix of the commands that it applies to; empty for all.
    pub command: &'static str,
    change: fn(&Facts<'_>, String) -> String,
}

/// The rules for all releases, in the order in which they are applied.
const RULES: &[Rule] = &[
    Rule { name: "port of the endpoint", command: "", change: endpoint },
    Rule { name: "ids and ports of a cluster", command: "", change: name },
    Rule { name: "time of a line of the client's log", command: "", change: log_time },
    Rule { name: "number of a client in its log", command: "", change: client },
    Rule { name: "lease id chosen by the server", command: "", change: lease },
    Rule { name: "lease id of a session, in its key", command: "", change: session },
    Rule { name: "time that a check took", command: "endpoint health", change: took },
    Rule { name: "remaining time of a lease", command: "lease timetolive", change: remaining },
    Rule { name: "order of a lease's keys", command: "lease timetolive", change: attached },
    Rule { name: "size of the database", command: "endpoint status", change: size },
    Rule { name: "raft index", command: "endpoint status", change: raft_index },
    Rule { name: "raft term of a cluster", command: "", change: term },
    Rule { name: "width of a table's columns", command: "endpoint ", change: table },
    Rule { name: "width of a table of members", command: "member ", change: table },
    Rule { name: "order of a cluster with a new id", command: "member add", change: initial },
];

/// Rules for what only the newest release prints.
const NEWEST_RULES: &[Rule] = &[
    Rule { name: "both ends of a connection, in its log", command: "", change: peer },
    Rule { name: "time that a defragmentation took", command: "defrag", change: defragmented },
    Rule { name: "leader in a binary header", command: "", change: leader },
    Rule { name: "storage version", command: "endpoint status", change: storage_version },
    Rule { name: "spaces in an alarm", command: "endpoint status", change: alarm },
];

/// All rules for a release.
pub fn rules(release: Release) -> Vec<&'static Rule> {
    let more = match release {
        Release::Debian => &[],
        Release::Newest => NEWEST_RULES,
    };
    RULES.iter().chain(more).collect()
}

/// Applies the rules to one line, and marks those that have changed it as used.
pub fn reduce(rules: &[&Rule], facts: &Facts<'_>, line: &str, used: &mut [bool]) -> String {
    let mut line = line.to_owned();
    for (rule, used) in rules.iter().zip(used) {
        if facts.command.starts_with(rule.command) {
            let changed = (rule.change)(facts, line.clone());
            *used |= changed != line;
            line = changed;
        }
    }
    line
}

fn endpoint(facts: &Facts<'_>, line: String) -> String {
    line.replace(facts.endpoint, "ENDPOINT")
}

fn name(facts: &Facts<'_>, mut line: String) -> String {
    for (text, name) in facts.names {
        line = line.replace(text, name);
    }
    line
}

/// etcd 3.7 has no `leader_id`, and its etcdctl passes that field on only as protobuf. This removes
/// it if it names the member itself, and masks the length of the header, which starts the line.
fn leader(facts: &Facts<'_>, line: String) -> String {
    let member = line.split_once('\u{10}').filter(|_| facts.command.ends_with("-w protobuf"));
    let member = member.and_then(|(_, rest)| rest.split(['\u{18}', ' ']).next());
    match (member, line.get(1..)) {
        (Some(id), Some(rest)) if rest.starts_with('\u{8}') => {
            format!("LENGTH{}", rest.replacen(&format!("({id}"), "", 1))
        }
        _ => line,
    }
}

/// The term counts the elections of a cluster, whose number depends on timing.
fn term(facts: &Facts<'_>, mut line: String) -> String {
    if facts.names.is_empty() {
        return line;
    }
    for field in ["\"raft_term\":", "\"raftTerm\":", "\"RaftTerm\" : "] {
        line = mask(line, field, |c| c.is_ascii_digit(), "TERM");
    }
    if !facts.command.starts_with("endpoint status") {
        return line;
    }
    columns(line, &[6, 10], |cell| cell.parse::<u64>().is_ok())
}

/// The members in `ETCD_INITIAL_CLUSTER` are sorted by id, and the id of a new member depends on
/// the time.
fn initial(_: &Facts<'_>, line: String) -> String {
    let Some(list) = line.strip_prefix("ETCD_INITIAL_CLUSTER=\"") else { return line };
    let mut entries: Vec<&str> = list.trim_end_matches('"').split(',').collect();
    entries.sort_unstable();
    format!("SORTED {}", entries.join(","))
}

/// `"ts":"2026-01-02T…"` and `"ts":1767312000.5`.
fn log_time(_: &Facts<'_>, line: String) -> String {
    mask(line, "{\"level\":\"warn\",\"ts\":", |c| c != ',', "TIME")
}

/// A random number in 3.4, and an address in memory since.
fn client(_: &Facts<'_>, line: String) -> String {
    let line = mask(line, "endpoint://client-", |c| c.is_ascii_hexdigit() || c == '-', "CLIENT");
    mask(line, "etcd-endpoints://0x", |c| c.is_ascii_hexdigit(), "CLIENT")
}

/// The id is hexadecimal in commands, and decimal in JSON.
fn lease(facts: &Facts<'_>, mut line: String) -> String {
    for (name, id) in facts.leases {
        line = line.replace(&format!("{id:016x}"), &format!("<{name}>"));
        line = line.replace(&id.to_string(), &format!("<{name}>"));
    }
    line
}

/// The key of a lock or a candidate is `name/` and the id of a lease that `etcdctl` has created.
fn session(facts: &Facts<'_>, line: String) -> String {
    let has_sessions = ["lock", "elect", "mine/"].iter().any(|part| facts.command.contains(part));
    match line.split_once('/') {
        Some((name, id)) if has_sessions && is_session(id) => format!("{name}/SESSION"),
        _ => line,
    }
}

fn is_session(id: &str) -> bool {
    (15..=16).contains(&id.len()) && id.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn took(_: &Facts<'_>, line: String) -> String {
    let is_duration = |c: char| c.is_alphanumeric() || c == '.';
    let line = mask(line, "took = ", is_duration, "TOOK");
    let line = mask(line, "\"took\":\"", is_duration, "TOOK");
    let line = mask(line, "\"Took\" : ", is_duration, "TOOK");
    columns(line, &[2], |cell| {
        cell.ends_with('s') && cell.starts_with(|c: char| c.is_ascii_digit())
    })
}

fn defragmented(_: &Facts<'_>, line: String) -> String {
    mask(line, "]. took ", |c| c.is_alphanumeric() || c == '.', "TOOK")
}

/// For example `Peer{Addr: '127.0.0.1:2379', LocalAddr: '127.0.0.1:36224', …}`.
fn peer(_: &Facts<'_>, line: String) -> String {
    mask(line, "\"peer\":\"Peer{", |c| c != '}', "PEER")
}

fn remaining(_: &Facts<'_>, line: String) -> String {
    let is_digit = |c: char| c.is_ascii_digit();
    let line = mask(line, "remaining(", is_digit, "SOME");
    let line = mask(line, "\"ttl\":", is_digit, "SOME");
    mask(line, "\"TTL\" : ", is_digit, "SOME")
}

/// The keys of a lease have no fixed order.
fn attached(_: &Facts<'_>, line: String) -> String {
    for (start, separator, end) in [("attached keys([", " ", "])"), ("\"keys\":[", ",", "]}")] {
        let parts =
            line.split_once(start).and_then(|(head, tail)| Some((head, tail.strip_suffix(end)?)));
        if let Some((head, keys)) = parts {
            let mut keys: Vec<&str> = keys.split(separator).collect();
            keys.sort_unstable();
            return format!("{head}{start}SORTED {}{end}", keys.join(separator));
        }
    }
    line
}

fn size(_: &Facts<'_>, mut line: String) -> String {
    for field in ["\"dbSize\":", "\"dbSizeInUse\":", "\"DBSize\" : ", "\"DBSizeInUse\" : "] {
        line = mask(line, field, |c| c.is_ascii_digit(), "SIZE");
    }
    columns(line, &[3, 4, 5, 6], |cell| cell.ends_with(['B', '%']))
}

/// A new etcd 3.7 server reports 3.5.0 for a few seconds, and then 3.7.0.
fn storage_version(_: &Facts<'_>, line: String) -> String {
    let is_part = |c: char| c.is_ascii_digit() || c == '.';
    let line = mask(line, "\"storageVersion\":\"", is_part, "VERSION");
    let line = mask(line, "\"StorageVersion\" : \"", is_part, "VERSION");
    columns(line, &[3], |cell| cell.split('.').count() == 3)
}

/// revd and older etcds say `memberID:7 alarm:NOSPACE `. etcd 3.7 leaves out the space at the end,
/// and has one or two in the middle, which changes with each build of it.
fn alarm(_: &Facts<'_>, line: String) -> String {
    line.replace("  alarm:", " alarm:").replace("alarm:NOSPACE ", "alarm:NOSPACE")
}

fn raft_index(_: &Facts<'_>, mut line: String) -> String {
    for field in ["\"raftIndex\":", "\"raftAppliedIndex\":"] {
        line = mask(line, field, |c| c.is_ascii_digit(), "INDEX");
    }
    for field in ["\"RaftIndex\" : ", "\"RaftAppliedIndex\" : "] {
        line = mask(line, field, |c| c.is_ascii_digit(), "INDEX");
    }
    columns(line, &[7, 8, 11, 12], |cell| cell.parse::<u64>().is_ok())
}

/// The widths of columns depend on their cells, so several spaces or lines become one.
fn table(_: &Facts<'_>, line: String) -> String {
    let filler = match line.chars().next() {
        Some('+') => "-",
        Some('┌' | '├' | '└') => "─",
        Some('|' | '│') => " ",
        _ => return line,
    };
    let mut line = line;
    while line.contains(&filler.repeat(2)) {
        line = line.replace(&filler.repeat(2), filler);
    }
    line
}

/// Replaces the characters of a kind that follow each occurrence of a text.
fn mask(line: String, after: &str, is_part: impl Fn(char) -> bool, with: &str) -> String {
    let mut parts = line.split(after);
    let mut masked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(&is_part);
        masked.push_str(after);
        masked.push_str(if rest.len() < part.len() { with } else { "" });
        masked.push_str(rest);
    }
    masked
}

/// Replaces the cells in these columns of a table, or of a list with commas, if they are of a kind.
/// The kind is checked because the releases have different columns.
fn columns(line: String, numbers: &[usize], is_kind: impl Fn(&str) -> bool) -> String {
    let (separator, first) = match line.chars().next() {
        Some('|') => ("|", 1),
        Some('│') => ("│", 1),
        _ => (", ", 0),
    };
    let mut cells: Vec<&str> = line.split(separator).collect();
    if cells.len() < 4 {
        return line;
    }
    for number in numbers {
        if let Some(cell) = cells.get_mut(first + number).filter(|cell| is_kind(cell.trim())) {
            *cell = if first == 1 { "  CELL  " } else { "CELL" };
        }
    }
    cells.join(separator)
}
