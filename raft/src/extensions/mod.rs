//! Additions to the protocol of the dissertation. Each is off until the driver uses it.
//!
//! | module | subject | enabled by |
//! | --- | --- | --- |
//! | `deferral` | batches work that no client waits for | `Raft::defer` |
//! | `recovery` | rejoining after log corruption | `InitialState::recovering` |
//! | `resignation` | a member without progress does not lead | `Raft::resign`, `Raft::delay_campaigns` |
//! | `short_reads` | follower reads without a heartbeat round | `Config::short_reads` |
//! | `suspicion` | elections before the election timeout | `Raft::suspect_leader` |

pub(crate) mod deferral;
pub(crate) mod recovery;
pub(crate) mod resignation;
pub(crate) mod short_reads;
pub(crate) mod suspicion;
