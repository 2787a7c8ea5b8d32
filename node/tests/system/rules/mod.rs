//! Rules of the interface that a single member without users can show. Each has a test with its
//! number.
//!
//! Most rules are checked on a real server over gRPC. Rules that depend on a moment (a member
//! before its election, a write that waits for the disk, a slow client) are checked on a member in
//! this process. Its services are called without a network, and its disk is simulated. So a test
//! can hold each moment for as long as it needs, and no test has to wait for time to pass.

mod alarms;
mod ask;
mod compaction;
mod gate;
mod headers;
mod leases;
mod limits;
mod log;
mod member;
mod stalled;
mod streams;
mod watches;
