//! Fuzz target: overwrites arbitrary parts of a valid B+tree file with fuzzer input, recomputes the
//! checksums, then opens and uses the file. Nothing may panic or hang.

#![no_main]

use revd_btree_fuzz::forge::{Target, exercise, forge};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    exercise(&forge(Target::Mutated, data));
});
