//! See `frames::attack`.

#![no_main]

#[path = "../../tests/scenarios/hostile/frames.rs"]
mod frames;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    frames::attack(data);
});
