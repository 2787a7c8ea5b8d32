//! Lease renewal and expiry, which only the leader tracks. [`lessor`] keeps the deadlines, and
//! [`leader`] connects it to consensus. Grants and revocations go through the state machine.

mod carry_over;
pub mod leader;
pub mod lessor;
pub mod trust;
