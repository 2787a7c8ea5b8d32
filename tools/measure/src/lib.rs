//! Statistics, result tables and device counters, which the criterion benchmarks, the load tests
//! and `tools/rivals` share.

pub mod comparison;
pub mod results;
pub mod statistics;
pub mod summary;
pub mod volume;
