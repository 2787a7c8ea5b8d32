//! Decides whether two processes belong to the same deployment, and whether a data directory is the
//! one that its peers know. `docs/internals/identity.md` has the model and its limits.
//!
//! | type | question | lifetime |
//! |---|---|---|
//! | [`Placement`] | where do the settings put this process? | as long as the settings |
//! | [`Record`] | where has this data directory run, and with whom? | as long as the directory |
//! | [`Claim`] | who does a peer say that it is? | one request or response |
//! | [`Admission`] | may this peer connect, and at which URLs is it dialled? | one process |
//!
//! Only [`Record`] touches the disk. The caller signs and verifies claims.

mod addresses;
mod admission;
mod claim;
mod record;
#[cfg(test)]
mod tests;

pub use addresses::{Addresses, Placement};
pub use admission::{Admission, Peer, Rejection};
pub use claim::Claim;
pub use record::{FILE_NAME, Incarnations, Opening, Record};
