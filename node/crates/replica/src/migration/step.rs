//! The replicated steps of a live migration, which replay the source cluster's changes with the
//! same revisions.
//!
//! During a migration, only [`Follow`] steps change keys, leases and users; all other writes to
//! them, and v2 writes, are rejected. The leader watches the source cluster and proposes what it
//! sees. Steps are idempotent: each names the state that it expects, such as the current revision,
//! and has no effect on any other state. A duplicate, or a deposed leader's outdated proposal, is
//! therefore harmless.
//!
//! One revision can be too large for an entry, such as the deletion of a million keys. It is then
//! split into parts, which are staged in a separate table until the last one arrives, because
//! readers and watchers must see a revision atomically.

use bytes::Bytes;
use prost::Message;
use revd_btree::{Key, SpaceEstimate, Table};
use revd_mvcc::store::{Change, ReplicatedBatch};
use revd_mvcc::{self as mvcc, LeaseId, Store};

use crate::auth;
use crate::changes::{Grant, KeyChange};

/// The staging table for the parts of an incomplete revision, keyed by (part number, row number,
/// 0). All rows concatenated in key order form one protobuf message with the changes.
pub const PARTS: Table = Table(13);

/// The maximum row size in [`PARTS`].
const ROW_BYTES_MAX: usize = 8 << 20;

/// One step of a live migration.
#[derive(Clone, Debug, PartialEq)]
pub enum Follow {
    /// Start migrating from a source cluster.
    ///
    /// Before proposing this, make sure that all members support [`Tag::Migration`], and that the
    /// key space is empty or came from the source. Local keys cannot be told from migrated ones.
    ///
    /// [`Tag::Migration`]: crate::command::entry::Tag::Migration
    Begin {
        /// Identifies the source cluster, in a format that the driver defines.
        source: String,
    },
    /// Replay key and lease changes from the source cluster.
    Batch(Batch),
    /// Replay a change to users, roles or permissions from the source cluster.
    Account {
        /// The auth revision before the change.
        after: u64,
        /// The change.
        change: auth::Change,
    },
    /// Cut over: end the migration and accept writes. Leases restart with their full TTL.
    End,
    /// Like [`End`](Self::End), but only in the given term. It has no effect if another leader was
    /// elected meanwhile, which may have let the source cluster accept writes again.
    EndIn {
        /// The term of the proposing leader.
        term: u64,
    },
}

/// A batch of key and lease changes from the source cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    /// The revision before the batch.
    pub after: i64,
    /// The number of parts of the next revision that earlier batches have delivered. 0 starts the
    /// revision from scratch.
    pub parts: u64,
    /// Whether the revision continues in the next batch. If so, this batch has only `changes`.
    pub is_part: bool,
    /// Granted leases with their TTL in seconds.
    pub granted: Vec<(LeaseId, i64)>,
    /// The changes, sorted by revision and sub-revision.
    pub changes: Vec<Change>,
    /// Leases that no longer exist at the source. Each is removed only if it has no keys after the
    /// changes.
    pub gone: Vec<LeaseId>,
    /// The compacted revision after the changes.
    pub compacted: Option<i64>,
}

impl Batch {
    /// Whether the batch does nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Self { granted, changes, gone, compacted, parts, .. } = self;
        let is_last_part = *parts > 0;
        granted.is_empty()
            && changes.is_empty()
            && gone.is_empty()
            && compacted.is_none()
            && !is_last_part
    }

    /// The batch in the form that the store applies.
    pub(crate) fn repeat(&self) -> ReplicatedBatch<'_> {
        let Self { granted, changes, gone, compacted, .. } = self;
        ReplicatedBatch { granted, changes, gone, compacted: *compacted }
    }
}

impl Follow {
    /// The disk space that this step needs.
    pub(crate) fn growth(&self) -> SpaceEstimate {
        match self {
            Self::Batch(batch) => batch.repeat().space_estimate(),
            _ => SpaceEstimate::default(),
        }
    }
}

/// Stages a part until its revision is complete.
pub(crate) fn store_part(
    store: &mut Store,
    part: u64,
    changes: &[Change],
) -> Result<(), mvcc::store::Fatal> {
    let changes = changes.iter().cloned().map(KeyChange::from).collect();
    let bytes = Payload { changes, ..Payload::default() }.encode_to_vec();
    // A part without changes also gets a row, because `has_parts` counts parts by their rows.
    let rows = bytes.len().div_ceil(ROW_BYTES_MAX).max(1);
    let (records, len) = (rows as u64, bytes.len() as u64);
    store.admit_rows(SpaceEstimate { records, bytes: len, long: records })?;
    for row in 0..rows {
        let end = bytes.len().min((row + 1) * ROW_BYTES_MAX);
        let key = Key { main: part, sub: row as u64, kind: 0 };
        store.put_row(PARTS, key, &bytes[row * ROW_BYTES_MAX..end])?;
    }
    Ok(())
}

/// Whether exactly `parts` parts are staged.
pub(crate) fn has_parts(store: &Store, parts: u64) -> Result<bool, mvcc::store::Fatal> {
    let mut last = None;
    store.scan_rows(
        PARTS,
        Key { main: parts.saturating_sub(1), sub: 0, kind: 0 },
        &mut |key, _| {
            last = Some(key.main);
            key.main < parts
        },
    )?;
    Ok(last == parts.checked_sub(1))
}

/// The changes in all staged parts.
pub(crate) fn stored_changes(store: &Store) -> Result<Vec<Change>, mvcc::store::Fatal> {
    let mut bytes = Vec::new();
    store.scan_rows(PARTS, Key::MIN, &mut |_, row| {
        bytes.extend_from_slice(row);
        true
    })?;
    let unreadable =
        |_| mvcc::store::Fatal::corrupt_row("cannot decode a staged migration batch".to_owned());
    let payload = Payload::decode(Bytes::from(bytes)).map_err(unreadable)?;
    Ok(payload.changes.into_iter().map(Change::from).collect())
}

/// Deletes all staged parts.
pub(crate) fn drop_parts(store: &mut Store) -> Result<(), mvcc::store::Fatal> {
    let mut keys = Vec::new();
    store.scan_rows(PARTS, Key::MIN, &mut |key, _| {
        keys.push(key);
        true
    })?;
    keys.into_iter().try_for_each(|key| store.delete_row(PARTS, key).map(drop))
}

/// The protobuf encoding of a [`Follow`]. Which fields are used depends on `kind`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Payload {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(string, tag = "2")]
    source: String,
    #[prost(int64, tag = "3")]
    after: i64,
    #[prost(uint64, tag = "4")]
    parts: u64,
    #[prost(bool, tag = "5")]
    is_part: bool,
    #[prost(message, repeated, tag = "6")]
    granted: Vec<Grant>,
    #[prost(message, repeated, tag = "7")]
    changes: Vec<KeyChange>,
    #[prost(int64, repeated, tag = "8")]
    gone: Vec<i64>,
    #[prost(int64, optional, tag = "9")]
    compacted: Option<i64>,
    #[prost(message, optional, tag = "10")]
    account: Option<auth::Payload>,
}

const BEGIN: u32 = 1;
const BATCH: u32 = 2;
const ACCOUNT: u32 = 3;
const END: u32 = 4;
const END_IN: u32 = 5;

impl From<&Follow> for Payload {
    fn from(step: &Follow) -> Self {
        match step {
            Follow::Begin { source } => {
                Self { kind: BEGIN, source: source.clone(), ..Self::default() }
            }
            Follow::Batch(batch) => Self {
                kind: BATCH,
                after: batch.after,
                parts: batch.parts,
                is_part: batch.is_part,
                granted: batch.granted.iter().map(|&(id, ttl)| Grant { id: id.0, ttl }).collect(),
                changes: batch.changes.iter().cloned().map(KeyChange::from).collect(),
                gone: batch.gone.iter().map(|id| id.0).collect(),
                compacted: batch.compacted,
                ..Self::default()
            },
            Follow::Account { after, change } => Self {
                kind: ACCOUNT,
                after: *after as i64,
                account: Some(change.into()),
                ..Self::default()
            },
            Follow::End => Self { kind: END, ..Self::default() },
            Follow::EndIn { term } => Self { kind: END_IN, after: *term as i64, ..Self::default() },
        }
    }
}

impl TryFrom<Payload> for Follow {
    type Error = String;

    fn try_from(payload: Payload) -> Result<Self, String> {
        let Payload { kind, source, after, parts, is_part, compacted, .. } = payload;
        Ok(match kind {
            BEGIN => Self::Begin { source },
            BATCH => Self::Batch(Batch {
                after,
                parts,
                is_part,
                granted: payload.granted.into_iter().map(|m| (LeaseId(m.id), m.ttl)).collect(),
                changes: payload.changes.into_iter().map(Change::from).collect(),
                gone: payload.gone.into_iter().map(LeaseId).collect(),
                compacted,
            }),
            ACCOUNT => {
                let change = payload.account.unwrap_or_default().try_into()?;
                Self::Account { after: after as u64, change }
            }
            END => Self::End,
            END_IN => Self::EndIn { term: after as u64 },
            kind => return Err(format!("unknown live migration step {kind}")),
        })
    }
}
