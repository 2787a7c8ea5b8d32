//! The durable state of Raft: the log entries in the WAL ([`store`]), the term and vote
//! ([`vote`]), and a recent commit index ([`commit`]).

pub mod commit;
pub mod store;
pub mod vote;
