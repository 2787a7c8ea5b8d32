//! The libFuzzer entry point for the fuzz target `segment_header` in
//! `tests/simulation/hostile/targets.rs`.

#![no_main]

#[path = "../../tests/simulation/hostile/forge.rs"]
mod forge;
#[allow(dead_code, reason = "each program fuzzes one of the targets")]
#[path = "../../tests/simulation/hostile/targets.rs"]
mod targets;

libfuzzer_sys::fuzz_target!(|data: &[u8]| targets::segment_header(data));
