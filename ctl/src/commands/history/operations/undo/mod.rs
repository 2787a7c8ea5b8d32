//! Returns keys to earlier versions with ordinary transactions.
//!
//! `plan` decides what to do with each key, after `source_check` has compared the source with the
//! cluster. `apply` divides the steps into rounds of concurrent transactions, which `write` sends.

mod apply;
mod kubernetes;
mod plan;
mod revisions;
mod source_check;
mod step;
mod write;

use bytes::Bytes;

pub(crate) use self::apply::apply;
pub(crate) use self::plan::{Action, Plan, Summary};
pub(crate) use self::revisions::Revisions;
pub(crate) use self::write::{NO_SPACE, Report};

/// What to take back.
pub(crate) enum Goal {
    /// All changes after `revision`. A key that has changed after `unchanged_since`, which is a
    /// revision of the cluster, is a conflict.
    State { revision: i64, unchanged_since: Option<i64> },
    /// The changes of these revisions. A key that has changed again is a conflict.
    Without(Revisions),
}

pub(crate) struct Request {
    pub(crate) prefix: Bytes,
    pub(crate) goal: Goal,
    pub(crate) deletes_created: bool,
    pub(crate) includes_leased: bool,
    pub(crate) includes_ephemeral: bool,
    /// Whether to reject a source that contradicts the cluster.
    pub(crate) checks_source: bool,
}
