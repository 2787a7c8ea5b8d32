//! The replicated state machine: applies committed entries ([`machine`]), stores the membership
//! ([`members`]) and the state hash ([`hash`]), and produces backups and the journal.

mod application;
pub(crate) mod apply;
pub(crate) mod backup;
pub mod hash;
pub(crate) mod journal;
pub mod machine;
pub mod members;
pub(crate) mod prefetch;
pub(crate) mod responses;

/// What a checkpoint stores beside the state.
pub mod checkpoint_meta {
    pub use crate::checkpoint_meta::*;
}
