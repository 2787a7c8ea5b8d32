//! Reads an etcd cluster's membership, and applies membership changes by etcd's rules.
//!
//! From etcd 3.6 on, the database is authoritative. Before that, the membership is that of the last
//! `.snap` file recorded in the WAL, plus the entries after it. Those versions' databases also have
//! a member list, but it may be left over from another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_bolt::Record;
use revd_disk::{Disk, Open};
use revd_raft::Position;
use revd_replica::{Command, Member, Membership};
use serde_json::Value;

use crate::Error;

/// The members, and the ids of removed ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roster {
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) removed: BTreeSet<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct File {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
}

/// Reads a member from etcd's JSON. Missing fields are empty.
pub(crate) fn read(value: &Value) -> Member {
    let urls = |name: &str| {
        let urls = value[name].as_array().into_iter().flatten();
        urls.filter_map(|url| Some(url.as_str()?.to_owned())).collect()
    };
    Member {
        id: value["id"].as_u64().unwrap_or_default(),
        name: value["name"].as_str().unwrap_or_default().to_owned(),
        peer_urls: urls("peerURLs"),
        client_urls: urls("clientURLs"),
        is_learner: value["isLearner"] == true,
        is_read_replica: false,
    }
}

/// Parses the member ID in a bucket key or a v2 directory name.
fn id(name: &str) -> Result<u64, String> {
    u64::from_str_radix(name, 16).map_err(|_| format!("{name:?} is not a member ID"))
}

impl Roster {
    /// Reads the buckets of the database.
    pub(crate) fn from_buckets(members: &[Record], removed: &[Record]) -> Result<Self, String> {
        let id = |record: &Record| id(&String::from_utf8_lossy(&record.key));
        let mut roster = Self::default();
        for record in members {
            let value = serde_json::from_slice(&record.value).map_err(|e| e.to_string())?;
            roster.members.insert(id(record)?, Member { id: id(record)?, ..read(&value) });
        }
        for record in removed {
            roster.removed.insert(id(record)?);
        }
        Ok(roster)
    }

    /// Reads the v2 store.
    pub(crate) fn from_store(store: &Value) -> Result<Self, String> {
        let mut roster = Self::default();
        let below = |node: &Value, name: &str| node["Children"][name].clone();
        let cluster = below(&store["Root"], "0");
        let members = below(&cluster, "members");
        for (name, node) in members["Children"].as_object().into_iter().flatten() {
            let mut member = Member { id: id(name)?, ..Member::default() };
            for part in ["raftAttributes", "attributes"] {
                // A member that has never started has no attributes.
                let text = below(node, part)["Value"].as_str().unwrap_or("{}").to_owned();
                let value: Value = serde_json::from_str(&text).map_err(|e| e.to_string())?;
                let part = read(&value);
                member.is_learner |= part.is_learner;
                member.name.push_str(&part.name);
                member.peer_urls.extend(part.peer_urls);
                member.client_urls.extend(part.client_urls);
            }
            roster.members.insert(member.id, member);
        }
        let removed = below(&cluster, "removed_members");
        for (name, _) in removed["Children"].as_object().into_iter().flatten() {
            roster.removed.insert(id(name)?);
        }
        Ok(roster)
    }

    /// Applies a membership command by the rules of etcd's `ValidateConfigurationChange`. Returns
    /// whether it was accepted.
    pub(crate) fn apply(&mut self, command: Command, max_learners: u32) -> bool {
        match command {
            Command::Membership(Membership::Add(member)) => {
                let learners = self.members.values().filter(|other| other.is_learner).count();
                let is_rejected = self.members.contains_key(&member.id)
                    || self.removed.contains(&member.id)
                    || self.others_have(member.id, &member.peer_urls)
                    || (member.is_learner && learners >= max_learners as usize);
                !is_rejected && self.members.insert(member.id, member).is_none()
            }
            Command::Membership(Membership::Remove(id)) => {
                self.members.remove(&id).is_some() && self.removed.insert(id)
            }
            Command::Membership(Membership::Promote(id)) => {
                let member = self.members.get_mut(&id);
                member.is_some_and(|member| std::mem::take(&mut member.is_learner))
            }
            Command::MemberUpdate { member, peer_urls } => {
                !self.others_have(member, &peer_urls)
                    && self.change(member, |member| member.peer_urls = peer_urls)
            }
            Command::Attributes { member, name, client_urls, .. } => {
                self.change(member, |member| {
                    (member.name, member.client_urls) = (name, client_urls);
                })
            }
            _ => false,
        }
    }

    fn others_have(&self, id: u64, peer_urls: &[String]) -> bool {
        let others = self.members.values().filter(|other| other.id != id);
        others.flat_map(|other| &other.peer_urls).any(|url| peer_urls.contains(url))
    }

    /// Returns whether the member exists.
    fn change(&mut self, id: u64, change: impl FnOnce(&mut Member)) -> bool {
        self.members.get_mut(&id).map(change).is_some()
    }
}

/// Reads the v2 store from a `.snap` file.
pub(crate) fn read_v2_store(disk: &Arc<dyn Disk>, path: &Path) -> Result<Value, Error> {
    let corrupt = |what: String| Error::Damaged { path: path.to_owned(), what };
    let file = disk.open(path, Open::read())?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    let File { crc, data } = File::decode(&bytes[..]).map_err(|e| corrupt(e.to_string()))?;
    if crc32c::crc32c(&data) != crc {
        return Err(corrupt("it does not match its checksum".to_owned()));
    }
    let Snapshot { data } = Snapshot::decode(data).map_err(|e| corrupt(e.to_string()))?;
    serde_json::from_slice(&data).map_err(|e| corrupt(e.to_string()))
}

/// The name of the `.snap` file for the snapshot at an entry.
pub(crate) fn snapshot_name(at: Position) -> String {
    format!("{:016x}-{:016x}.snap", at.term.0, at.index.0)
}
