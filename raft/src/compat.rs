//! Former names of public items, kept so that existing code compiles.

pub use crate::status::ProgressState as Feed;
