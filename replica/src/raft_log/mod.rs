//! The durable state of Raft: the log entries in the WAL ([`store`]), and the term and vote
//! ([`vote`]).

pub mod store;
pub mod vote;
