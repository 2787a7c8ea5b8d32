//! Reads any number of keys or past changes from a cluster, in bounded memory.

mod limits;
mod replay;
pub(crate) mod scan;
mod window;

pub use self::limits::Limits;
pub use self::replay::{NEEDS_ALL_KEYS, Replay, compacted_revision, oldest_revision};
pub use self::scan::{Scan, exceeds_limit};
