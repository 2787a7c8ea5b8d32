//! The administrative operations that `revctl` and revd's web console share.
//!
//! They reach a revd or etcd cluster through any [`revd_client::Channel`], read no flags and print
//! nothing. An operation that fails returns a [`failure::Failure`].

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod diagnosis;
pub mod doctor;
pub mod du;
pub mod failure;
pub mod history;
pub mod kubernetes;
pub mod read;
pub mod record;
pub mod sort;
pub mod text;
pub mod undo;
