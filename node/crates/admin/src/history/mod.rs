//! Past versions of keys, and the differences between two states.
//!
//! ```text
//!  cluster ──┐            ┌─► versions::list
//!  snapshot ─┼─► Source ──┼─► diff::compare
//!  archive ──┘            └─► undo::Plan ──► undo::apply ──► cluster
//! ```
//!
//! Everything except [`LiveSource::open`] and `undo::apply` blocks, and must run on a blocking
//! thread of a tokio runtime.

pub mod diff;
mod live;
mod source;
pub mod versions;

pub use self::live::LiveSource;
pub use self::source::{Scope, Source, Span, Ttls, VisitChange, VisitKey, resolve_revision};
