//! Fuzz target for commit records. Each checkpoint writes one commit record, which points to the
//! roots of all B+trees in the file.
//!
//! The target takes a valid file and overwrites a commit record with fuzzer input. It recomputes
//! the checksums, so that they do not reveal the change, and then opens and uses the file. Nothing
//! may panic or hang.

#![no_main]

use revd_btree_fuzz::forge::{Target, exercise, forge};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    exercise(&forge(Target::Commit, data));
});
