//! Short tests of the public API. They are fast enough to run after every change.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod follow;
mod member;
#[path = "../../../replica/tests/support/mod.rs"]
mod support;
