//! Short tests of the public API. They are part of the quick tier.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod allocations;
mod format;
mod leader_lost;
mod models;
mod paper;
mod rules;
mod scripts;
mod support;
