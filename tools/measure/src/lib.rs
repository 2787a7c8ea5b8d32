//! Statistics, result tables and device counters, which the criterion benchmarks, the load tests
//! and `tools/rivals` share.

pub mod comparison;
pub mod results;
pub mod space;
pub mod statistics;
pub mod summary;
pub mod volume;

/// The CPU time of the calling thread so far.
pub fn thread_cpu_time() -> std::time::Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().expect("it is not negative")
}
