//! The commands that clients type.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use revd_mvcc::disk::{Disk, Real};
use revd_mvcc::{Hub, Interval, Quota, View, Watch};
use revd_raft::storage::{Member, RequestId};
use revd_raft::{ChangeStep, NodeId};

use crate::Result;
use crate::keys::Keys;
use crate::network::Client;

const HELP: &str = "type put KEY VALUE, del KEY, get KEY, watch PREFIX [REVISION] or compact \
                    REVISION; on the leader also add ID ADDRESS, promote ID or remove ID";

/// Passes a client's line to Raft.
pub(crate) fn request(member: &mut Member<Keys>, line: &str) -> Result<RequestId> {
    // Sizes differ between members, so the quota cannot be part of applying a command.
    // The free space is for the log, which must be able to take a `del` or a `compact`.
    let fits = Quota::DEFAULT.admits(member.state().store.bytes_in_use(), line.len() as u64)
        && Real::new().free_bytes(Path::new(".")).is_none_or(|free| free > 64 << 20);
    Ok(match words(line) {
        ["put", ..] if !fits => {
            return Err("the store or its disk is full; delete keys, and compact".into());
        }
        ["put", ..] | ["del", _, ""] => member.propose(line)?,
        ["compact", revision, ""] if revision.parse::<i64>().is_ok() => member.propose(line)?,
        ["get", _, ""] => member.read()?,
        ["add", id, address] if address.contains(':') => {
            member.add_learner(NodeId(id.parse()?), address)?
        }
        ["promote", id, ""] => member.change(ChangeStep::AddVoter(NodeId(id.parse()?)))?,
        ["remove", id, ""] => member.change(ChangeStep::Remove(NodeId(id.parse()?)))?,
        _ => return Err(HELP.into()),
    })
}

/// Responds to one line, on the client's own thread. Reads and watches do not delay Raft.
pub(crate) fn serve(client: &mut Client, line: &str, view: &View, hub: &Hub) -> Result<String> {
    if let ["watch", prefix, from] = words(line) {
        let start_revision = if from.is_empty() { 0 } else { from.parse()? };
        let watch =
            hub.watch(Watch { start_revision, ..Watch::new(Interval::prefix(prefix.to_owned())) });
        loop {
            let Some(response) = watch.next_blocking(Duration::from_secs(10))? else {
                // Only a write shows that the client is gone.
                writeln!(client.stream)?;
                continue;
            };
            if response.canceled {
                return Err("that revision has been compacted".into());
            }
            for revd_mvcc::Event { is_put, kv, .. } in response.changes() {
                let [key, value] = [&kv.key, &kv.value].map(|it| String::from_utf8_lossy(it));
                let verb = if is_put { "put" } else { "del" };
                writeln!(client.stream, "{} {verb} {key} {value}", kv.mod_revision)?;
            }
        }
    }
    Ok(match (words(line), client.request(line)?) {
        // Raft has confirmed that the store has all completed writes.
        (["get", key, _], response) if response == "ok" => match view.get(key)? {
            Some(kv) => format!("ok {} {}", kv.mod_revision, String::from_utf8_lossy(&kv.value)),
            None => "ok none".into(),
        },
        (_, response) => response,
    })
}

/// Two words, and the rest of the line.
pub(crate) fn words(line: &str) -> [&str; 3] {
    let mut words = line.splitn(3, ' ');
    [(); 3].map(|()| words.next().unwrap_or(""))
}
