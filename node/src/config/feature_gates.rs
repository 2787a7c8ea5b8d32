//! `--feature-gates`: etcd's switches for new features.
//!
//! Most gates select internals of etcd, or enable something that revd always does. Those are
//! accepted and have no effect.

use std::collections::BTreeMap;

use super::option_values::OptionValues;
use super::value::{boolean, items};
use super::{Error, Notice};

const LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

/// The gates that have an effect, and what each one does.
pub(crate) const SUPPORTED: &[(&str, &str)] = &[
    ("LeaseCheckpoint", "The same as --experimental-enable-lease-checkpoint."),
    (
        LOCAL_ADDRESS,
        "Use the first IP address in --initial-advertise-peer-urls that is neither loopback nor a \
         wildcard as the source address of peer connections.",
    ),
    (
        "AllAlpha",
        "Turns on LeaseCheckpoint and SetMemberLocalAddr, unless they are set individually.",
    ),
];

/// The gates that are accepted but have no effect, and the reason for each.
pub(crate) const NO_EFFECT: &[(&str, &str)] = &[
    (
        "InitialCorruptCheck",
        "Members always compare state hashes at startup, before they serve clients.",
    ),
    (
        "CompactHashCheck",
        "Members always compare state hashes every --corrupt-check-time, or every \
         --compact-hash-check-time if that is shorter.",
    ),
    (
        "LeaseCheckpointPersist",
        "Lease checkpoints are always persisted. As in etcd, this gate requires LeaseCheckpoint.",
    ),
    ("StopGRPCServiceOnDefrag", "Defragmentation does not block requests."),
    (
        "TxnModeWriteWithSharedBuffer",
        "This gate selects a buffer in bbolt, which revd does not use.",
    ),
    ("FastLeaseKeepAlive", "A lease renewal never waits for the applied index."),
    (
        "PriorityRequest",
        "Revocations of expired leases need no priority, because they do not wait in the queue of \
         client requests.",
    ),
    ("AllBeta", "This gate switches etcd's beta gates, none of which has an effect in revd."),
];

/// The state of the gates that have an effect.
pub(crate) struct FeatureGates {
    /// The leader replicates the remaining TTL of leases.
    pub(crate) lease_checkpoint: bool,
    /// Peer connections use the advertised IP address as their source address.
    pub(crate) member_local_address: bool,
}

/// Parses the value of `--feature-gates`.
///
/// # Errors
/// An item is not of the form `Name=true` or `Name=false`, or a gate is enabled without one that it
/// requires.
pub(crate) fn parse(
    values: &OptionValues,
    notices: &mut Vec<Notice>,
) -> Result<FeatureGates, Error> {
    let mut gates = BTreeMap::new();
    for item in items(values.text("feature-gates").unwrap_or_default()) {
        let found = item.split_once('=').and_then(|(name, on)| Some((name, boolean(on)?)));
        let (name, on) = found.ok_or_else(|| Error::Gate(item.to_owned()))?;
        gates.insert(name, on);
    }
    let known = |name: &&&str| {
        SUPPORTED.iter().chain(NO_EFFECT).any(|(gate, _)| gate == *name)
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
    Ok(FeatureGates { lease_checkpoint, member_local_address: is_on(LOCAL_ADDRESS) })
}
