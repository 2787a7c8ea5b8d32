//! Tests the client port at the HTTP and frame level: unusual clients are served, and no client can
//! use more than its share of the server's resources.

mod abuse;
mod authority;
mod closing;
mod early_responses;
pub mod frames;
mod isolation;
mod memory_budget;
mod mixed_clients;
mod unusual_requests;
