//! The Raft protocol, with one module per subject, in reading order. Plain section numbers refer to
//! the extended Raft paper, the others to Diego Ongaro's dissertation.
//!
//! | module | subject | source |
//! | --- | --- | --- |
//! | `election` | pre-vote, voting, leader lease | section 5.2; dissertation 9.6, 6.2 |
//! | `follower` | appending, acknowledging, forwarding proposals | 5.3 |
//! | `leader` | proposing, committing, check-quorum, heartbeats | 5.3, 5.4.2 |
//! | `replicate` | batching, pipelining, fetching old entries | 5.3; dissertation 10.2 |
//! | `persistence` | what must be durable before a message is sent | dissertation 10.2.1 |
//! | `membership` | single-member changes and joint consensus | section 6 |
//! | `reads` | batched read index | section 8; dissertation 6.4 |
//! | `snapshot` | sending and installing snapshots | section 7 |
//! | `transfer` | leadership transfer | dissertation 3.10 |
//!
//! Skip the `planted!` statements. They inject bugs for the simulation to find.

pub(crate) mod election;
pub(crate) mod follower;
pub(crate) mod leader;
pub(crate) mod membership;
pub(crate) mod persistence;
pub(crate) mod reads;
pub(crate) mod replicate;
pub(crate) mod snapshot;
pub(crate) mod transfer;
