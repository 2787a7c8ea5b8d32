//! The wall clock of the v2 API, at its released path.

pub use crate::handle::moment;
