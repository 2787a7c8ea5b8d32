//! The replicated state machine: applies committed entries ([`machine`]), and stores the membership
//! ([`members`]), the state hash ([`hash`]) and the checkpoint metadata ([`checkpoint_meta`]).

mod application;
pub(crate) mod apply;
pub mod checkpoint_meta;
pub mod hash;
pub mod machine;
pub mod members;
pub(crate) mod prefetch;
pub(crate) mod responses;
