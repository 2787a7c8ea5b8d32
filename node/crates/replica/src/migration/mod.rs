//! Live migration from a running etcd cluster: the commands that replicate the source cluster
//! ([`step`]), and the replicated state that records their progress.

pub(crate) mod state;
pub mod step;
