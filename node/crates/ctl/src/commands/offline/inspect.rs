//! `inspect`: verifies a snapshot or a stopped data directory, and describes what it contains.

use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use revd_api::etcdserverpb::AlarmMember;
use revd_bolt::Database;
use revd_etcd::numbers;
use revd_replica::DowngradeChange;
use revd_replica::auth::KeyChange;
use revd_replica::recovery::stopped::{self, Stopped};
use revd_replica::{AlarmType, Command, Member, Membership};
use serde_json::{Map, Value, json};
use tokio::sync::mpsc;

use super::WalDir;
use super::convert::{database_of, scratch_disk};
use super::input::{Input, Kind, Work, with_spinner};
use super::status::verify_file;
use crate::failure::{Outcome, code};
use crate::output::text::quote;
use crate::output::{Format, Output};

/// How far reading the WAL may be ahead of printing it.
const QUEUED_ENTRIES_MAX: usize = 256;

/// Verify a snapshot or a stopped data directory, and show its members, revisions and WAL
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  revctl inspect backup.db\n  \
                        revctl inspect /var/lib/etcd --entries -w json")]
pub(crate) struct Inspect {
    /// The snapshot or data directory
    path: PathBuf,
    /// First print a line for each WAL entry, without values and passwords
    #[arg(long)]
    entries: bool,
    #[command(flatten)]
    wal: WalDir,
}

struct Entry {
    index: u64,
    term: u64,
    kind: String,
    subject: String,
}

/// Named facts in the order of their output.
type Report = Map<String, Value>;

impl Inspect {
    pub(super) async fn run(self, out: &mut Output) -> Outcome {
        if !matches!(out.format, Format::Simple | Format::Json) {
            return Err(out.unsupported());
        }
        let input = Input::open(&self.path, self.wal.access(Duration::ZERO)).await?;
        let scratch = input.scratch()?;
        let (sender, mut entries) = mpsc::channel(QUEUED_ENTRIES_MAX);
        let sender = self.entries.then_some(sender);
        let work = input.read(&scratch, move |input, scratch| examine(input, scratch, sender));
        let print = async {
            while let Some(entry) = entries.recv().await {
                print_entry(out, entry)?;
            }
            Ok(())
        };
        let work = async {
            match if self.entries { work.await } else { with_spinner("Verifying", work).await } {
                Err(failure) if failure.code == code::INTERRUPTED => Err(failure),
                // Any other failure waits for the entries in front of the corruption.
                report => Ok(report),
            }
        };
        let report = tokio::try_join!(work, print)?.0?;
        match out.format {
            Format::Json => out.json(&report.into()),
            _ => print_report(out, &report),
        }
    }
}

fn examine(input: &Input, scratch: &Path, entries: Option<mpsc::Sender<Entry>>) -> Work<Report> {
    let kind = match input.kind {
        Kind::EtcdFile => "etcd-format file",
        Kind::OwnFile => "revd-format snapshot",
        Kind::EtcdDirectory(_) => "etcd data directory",
        Kind::RevdDirectory { .. } => "revd data directory",
    };
    let mut report = Report::new();
    extend(&mut report, json!({ "type": kind }));
    if matches!(input.kind, Kind::EtcdFile) {
        let file = input.database(scratch)?;
        extend(&mut report, data_facts(&file)?);
        extend(&mut report, file_facts(input, &file)?);
        return Ok(report);
    }
    let copy = input.copy(scratch)?;
    let wal = read_log(input, &copy, entries)?;
    let mut member = input.replay(&copy)?;
    let verified = member.machine.store().verify();
    verified.map_err(|error| input.in_original(&copy, &error.into()))?;
    extend(&mut report, data_facts(&database_of(&mut member, scratch)?)?);
    if input.is_directory() {
        extend(&mut report, member_facts(&member));
        extend(&mut report, json!({ "wal": wal }));
    }
    let checksums = match input.kind {
        Kind::EtcdDirectory(_) => "verified in the WAL; etcd's database has none",
        _ if member.fell_back => "verified, after discarding the last write to the database",
        _ if member.machine.store().read_faults().repaired > 0 => "verified, after repairing bytes",
        _ => "verified",
    };
    extend(&mut report, json!({ "checksums": checksums }));
    Ok(report)
}

fn extend(report: &mut Report, facts: Value) {
    if let Value::Object(facts) = facts {
        report.extend(facts);
    }
}

/// Reads the whole WAL, which verifies its checksums, and returns its bounds.
fn read_log(input: &Input, copy: &Path, entries: Option<mpsc::Sender<Entry>>) -> Work<Value> {
    let (mut count, mut first, mut last) = (0_u64, None, None);
    let mut visit = |index: u64, term: u64, command: Option<Command>| {
        (count, first, last) = (count + 1, first.or(Some(index)), Some(index));
        if let Some(entries) = &entries {
            let (kind, subject) =
                command.as_ref().map_or(("Empty".into(), String::new()), describe);
            // The receiver is gone only if the command is about to exit.
            let _ = entries.blocking_send(Entry { index, term, kind, subject });
        }
    };
    match &input.kind {
        Kind::EtcdDirectory(from) => {
            revd_etcd::visit_log(&scratch_disk(), from, &mut |at, c| {
                visit(at.index.0, at.term.0, c)
            })?;
        }
        Kind::RevdDirectory { .. } => {
            stopped::visit_log(&scratch_disk(), copy, &mut |at, c| visit(at.index.0, at.term.0, c))
                .map_err(|error| input.in_original(copy, &error))?;
        }
        Kind::EtcdFile | Kind::OwnFile => {}
    }
    Ok(json!({ "entries": count, "firstIndex": first, "lastIndex": last }))
}

/// The kind of a command, and what it acts on.
fn describe(command: &Command) -> (String, String) {
    let subject = match command {
        // This stands for those of etcd's entries that change no v3 data, such as v2 requests.
        Command::Noop => return ("Other".to_owned(), String::new()),
        // Named after `--follow`.
        Command::Migration(_) => return ("Follow".to_owned(), String::new()),
        Command::Put(put) => format!("{} ({} bytes)", quote(&put.key), put.value.len()),
        Command::DeleteRange(range) if range.range_end.is_empty() => quote(&range.key),
        Command::DeleteRange(range) => {
            format!("{} to {}", quote(&range.key), quote(&range.range_end))
        }
        Command::Compact { revision, .. } => format!("revision {revision}"),
        Command::LeaseGrant { id, ttl } => format!("lease {id:016x}, TTL {ttl}s"),
        Command::LeaseRevoke { id } | Command::LeaseExpire { id, .. } => {
            format!("lease {id:016x}")
        }
        Command::Alarm { action, member, alarm } => format!("{action:?} {alarm:?} {member:x}"),
        Command::Attributes { member, .. } | Command::MemberUpdate { member, .. } => {
            format!("member {member:x}")
        }
        Command::ClusterVersion(version) => quote(version.as_bytes()),
        Command::Membership(Membership::Add(member)) => format!("add {:x}", member.id),
        Command::Membership(Membership::Remove(id)) => format!("remove {id:x}"),
        Command::Membership(Membership::Promote(id)) => format!("promote {id:x}"),
        Command::TokenKey(KeyChange::Register(key)) => format!("register for {:x}", key.member),
        Command::TokenKey(KeyChange::Expire(_)) => "expire".to_owned(),
        Command::TokenKey(KeyChange::RetireSecret) => "retire the shared secret".to_owned(),
        Command::TokenKey(KeyChange::Rotate) => "rotate".to_owned(),
        Command::Downgrade(DowngradeChange::Enable([major, minor, patch])) => {
            format!("enable {major}.{minor}.{patch}")
        }
        Command::Downgrade(DowngradeChange::Cancel) => "cancel".to_owned(),
        Command::MigrationState(state) => format!("{:?}", state.phase),
        _ => String::new(),
    };
    (format!("{:?}", command.kind()), subject)
}

fn data_facts(file: &Database) -> Work<Value> {
    let (status, compacted) = (numbers::status(file)?, numbers::compacted(file)?);
    let count = |bucket| Work::Ok(numbers::records(file, bucket)?.count());
    let mut auth = numbers::records(file, "auth")?.flatten();
    Ok(json!({
        "revision": status.revision.max(compacted).max(1),
        "compactRevision": compacted,
        "keys": status.live_keys,
        "storedRevisions": status.records,
        "leases": count("lease")?,
        "authEnabled": auth.any(|record| record.key == "authEnabled" && record.value[..] == [1]),
        "users": count("authUsers")?,
        "roles": count("authRoles")?,
    }))
}

fn file_facts(input: &Input, file: &Database) -> Work<Value> {
    let (mut members, mut alarms) = (Vec::new(), Vec::new());
    for record in numbers::records(file, "members")? {
        let member: Value = serde_json::from_slice(&record?.value)?;
        let urls = |name: &str| serde_json::from_value(member[name].clone()).unwrap_or_default();
        members.push(member_json(&Member {
            id: member["id"].as_u64().unwrap_or_default(),
            name: member["name"].as_str().unwrap_or_default().to_owned(),
            peer_urls: urls("peerURLs"),
            client_urls: urls("clientURLs"),
            is_learner: member["isLearner"] == true,
            is_read_replica: false,
        }));
    }
    for record in numbers::records(file, "alarm")? {
        let AlarmMember { member_id, alarm } = AlarmMember::decode(record?.key)?;
        alarms.extend(AlarmType::from_number(alarm).map(|alarm| alarm_json(member_id, alarm)));
    }
    let checksums = if verify_file(input, file)? { "verified" } else { "none" };
    Ok(json!({ "members": members, "alarms": alarms, "checksums": checksums }))
}

fn member_facts(Stopped { identity, machine, .. }: &Stopped) -> Value {
    let alarms = machine.alarms().map(|alarm| alarm_json(alarm.member, alarm.alarm));
    json!({
        "clusterID": format!("{:x}", identity.cluster),
        "memberID": format!("{:x}", identity.member),
        "members": machine.members().iter().map(member_json).collect::<Value>(),
        "alarms": alarms.collect::<Value>(),
        "raftIndex": machine.applied().index.0,
        "raftTerm": machine.applied().term.0,
    })
}

fn member_json(member: &Member) -> Value {
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "peerURLs": member.peer_urls,
        "clientURLs": member.client_urls,
        "isLearner": member.is_learner,
    })
}

fn alarm_json(member: u64, alarm: AlarmType) -> Value {
    json!({ "memberID": format!("{member:x}"), "alarm": format!("{alarm:?}").to_uppercase() })
}

fn print_entry(out: &mut Output, Entry { index, term, kind, subject }: Entry) -> Outcome {
    match out.format {
        Format::Json => {
            out.json(&json!({ "index": index, "term": term, "type": kind, "subject": subject }))
        }
        _ => out.line(format!("entry {index}, term {term}: {kind} {subject}").trim_end()),
    }
}

/// Prints a line for each fact, or for each element of a list.
fn print_report(out: &mut Output, report: &Report) -> Outcome {
    for (name, value) in report {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        if values.is_empty() {
            out.line(format_args!("{name:<17}none"))?;
        }
        for value in values {
            out.line(format_args!("{name:<17}{}", plain(value)))?;
        }
    }
    Ok(())
}

fn plain(value: &Value) -> String {
    let join = |parts: Vec<String>, separator| parts.join(separator);
    match value {
        Value::Null => "none".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) => join(values.iter().map(plain).collect(), ","),
        Value::Object(fields) => {
            join(fields.iter().map(|(name, it)| format!("{name}={}", plain(it))).collect(), " ")
        }
        other => other.to_string(),
    }
}
