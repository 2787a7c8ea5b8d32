//! History, diff and undo, without flags or output.
//!
//! ```text
//!  cluster ──┐            ┌─► versions::list
//!  snapshot ─┼─► Source ──┼─► diff::compare
//!  archive ──┘            └─► undo::Plan ──► undo::apply ──► cluster
//! ```
//!
//! Everything except `undo::apply` blocks, and must run on a blocking thread of a tokio runtime.

pub(crate) mod diff;
pub(crate) mod source;
mod table;
pub(crate) mod undo;
pub(crate) mod versions;
