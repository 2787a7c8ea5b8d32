//! Fuzz target: builds a whole file from fuzzer input, without correcting any checksum, then opens
//! and uses it as a B+tree file. Nothing may panic or hang.

#![no_main]

use revd_btree_fuzz::forge::{Target, exercise, forge};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    exercise(&forge(Target::File, data));
});
