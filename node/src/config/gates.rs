//! `--feature-gates`: the switches with which etcd tries new things.
//!
//! Most are about how etcd works inside, or ask for what revd always does. They are accepted.

use std::collections::BTreeMap;

use super::given::Given;
use super::value::{items, switch};
use super::{Error, Notice};

/// The gates of etcd that are off by default and mean something in revd only as long as it has
/// nothing else in their place: what etcd checks with them, revd checks always.
pub(super) const ALWAYS: &[&str] = &["InitialCorruptCheck", "CompactHashCheck"];

/// Gates for which there is nothing to do.
pub(super) const NOTHING: &[&str] = &[
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
    "FastLeaseKeepAlive",
    "PriorityRequest",
    "AllAlpha",
    "AllBeta",
];

const LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

/// The gates that have an effect.
pub(crate) struct Gates {
    /// The leader replicates the remaining time of its leases.
    pub(crate) lease_checkpoint: bool,
    /// Connections to peers come from the advertised IP address.
    pub(crate) member_local_address: bool,
}

/// Reads the value of `--feature-gates`.
///
/// # Errors
/// An item does not have the form `Name=true`, or a gate lacks another one that it needs.
pub(crate) fn parse(given: &Given, notices: &mut Vec<Notice>) -> Result<Gates, Error> {
    let mut gates = BTreeMap::new();
    for item in items(given.text("feature-gates").unwrap_or_default()) {
        let found = item.split_once('=').and_then(|(name, on)| Some((name, switch(on)?)));
        let (name, on) = found.ok_or_else(|| Error::Gate(item.to_owned()))?;
        gates.insert(name, on);
    }
    let known = |name: &&&str| {
        ALWAYS.contains(name)
            || NOTHING.contains(name)
            || **name == LOCAL_ADDRESS
            || name.starts_with("LeaseCheckpoint")
    };
    let unknown: Vec<String> =
        gates.keys().filter(|name| !known(name)).map(|name| (*name).to_owned()).collect();
    if !unknown.is_empty() {
        notices.push(Notice::UnknownGates(unknown));
    }
    let all = gates.get("AllAlpha").copied();
    let is_on = |name: &str| gates.get(name).copied().or(all) == Some(true);
    let lease_checkpoint = is_on("LeaseCheckpoint");
    if gates.get("LeaseCheckpointPersist") == Some(&true) && !lease_checkpoint {
        return Err(Error::HalfCheckpoint);
    }
    Ok(Gates { lease_checkpoint, member_local_address: is_on(LOCAL_ADDRESS) })
}
