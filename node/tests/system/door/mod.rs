//! The client port, frame by frame: unusual clients get answers, and greedy clients get no more
//! than their share.

mod abuse;
mod authority;
mod beside;
mod bounds;
mod calls;
mod closing;
mod early_responses;
pub mod frames;
