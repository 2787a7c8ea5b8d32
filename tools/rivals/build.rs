//! Links the RocksDB below `ROCKSDB_PREFIX`, if that is set, instead of the system's.

use std::path::Path;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_PREFIX");
    let Some(prefix) = std::env::var_os("ROCKSDB_PREFIX").filter(|it| !it.is_empty()) else {
        return;
    };
    let dir = Path::new(&prefix).join("lib");
    // Otherwise the linker would silently take the system's library.
    if !dir.is_absolute() || !dir.join("librocksdb.so").exists() {
        println!(
            "cargo::error=ROCKSDB_PREFIX is {}; set it to the absolute path of a directory that \
             has lib/librocksdb.so, or unset it to use the system's RocksDB",
            prefix.display()
        );
    }
    println!("cargo::rustc-link-search=native={}", dir.display());
    println!("cargo::rustc-link-arg=-Wl,-rpath,{}", dir.display());
}
