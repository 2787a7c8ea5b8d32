//! Fuzzes a connection with generated client frames. The checks are in the function `attack` in
//! `tests/scenarios/hostile/frames.rs`.

#![no_main]

#[path = "../../tests/scenarios/hostile/frames.rs"]
mod frames;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    frames::attack(data);
});
