//! The replicated state machine: applies committed entries ([`machine`]), stores the membership
//! ([`members`]) and the state hash ([`hash`]), and produces backups and the journal.

pub(crate) mod alarms;
mod application;
pub(crate) mod apply;
pub mod backup;
pub mod hash;
pub mod journal;
pub(crate) mod jump;
mod lineage;
pub mod machine;
pub mod members;
mod overrun;
pub(crate) mod prefetch;
pub(crate) mod responses;
pub(crate) mod tenancy;
