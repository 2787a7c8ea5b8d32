//! Runs one fuzz target under libFuzzer. `cargo xtask fuzz` builds and starts this binary.
//!
//! `REVD_FUZZ_TARGET` names the target. If `REVD_FUZZ_CORPUS` is set, the target's seed inputs are
//! written to that directory.

#![no_main]

use std::sync::LazyLock;
use std::{env, path::Path};

use revd_fuzz::Target;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("REVD_FUZZ_TARGET").unwrap_or_default();
    Target::named(&name).expect("REVD_FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(
    init: {
        if let Some(corpus) = env::var_os("REVD_FUZZ_CORPUS") {
            TARGET.write_seeds(Path::new(&corpus)).expect("the corpus directory is writable");
        }
    },
    |input: &[u8]| {
        TARGET.run(input);
    }
);
