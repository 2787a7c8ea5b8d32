//! The planned write to one key, and its position among the others.

use bytes::Bytes;
use revd_client::etcdserverpb::PutRequest;
use revd_client::{KeyValue, Txn, compare, request};

use crate::kubernetes;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Step {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    /// `None` deletes the key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) value: Option<Bytes>,
    #[prost(int64, tag = "3")]
    pub(super) lease: i64,
    /// The mod revision that the key must still have; 0 if it must not exist.
    #[prost(int64, tag = "4")]
    pub(super) guard: i64,
    /// Whether the key is deleted first, in a revision of its own.
    #[prost(bool, tag = "5")]
    pub(super) is_replacement: bool,
}

/// Each phase ends before the next begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    OutsideKubernetes,
    PutPrerequisites,
    PutObjects,
    DeleteObjects,
    DeletePrerequisites,
}

impl Step {
    pub(super) fn phase(&self) -> Phase {
        match (self.value.is_some(), kubernetes::is_prerequisite(&self.key)) {
            _ if !kubernetes::is_object(&self.key) => Phase::OutsideKubernetes,
            (true, true) => Phase::PutPrerequisites,
            (true, false) => Phase::PutObjects,
            (false, false) => Phase::DeleteObjects,
            (false, true) => Phase::DeletePrerequisites,
        }
    }

    /// Steps are written in this order. Owners are usually older than their dependents.
    pub(super) fn sort_key(&self, create_revision: i64) -> Vec<u8> {
        [&[self.phase() as u8][..], &create_revision.to_be_bytes()[..], &self.key[..]].concat()
    }

    /// About its size in a request, which has the key twice.
    pub(super) fn bytes(&self) -> usize {
        2 * self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    pub(super) fn add_to(&self, txn: Txn) -> Txn {
        let (key, lease) = (self.key.clone(), self.lease);
        let txn = txn.when(compare::mod_revision(key.clone()).equal(self.guard));
        match &self.value {
            Some(value) => txn.then(PutRequest { lease, ..request::put(key, value.clone()) }),
            None => txn.then(request::delete(key)),
        }
    }

    pub(super) fn expects(&self, found: Option<&KeyValue>) -> bool {
        found.map_or(0, |kv| kv.mod_revision) == self.guard
    }

    pub(super) fn results_in(&self, found: Option<&KeyValue>) -> bool {
        found.map(|kv| (&kv.value, kv.lease)) == self.value.as_ref().map(|it| (it, self.lease))
    }
}
