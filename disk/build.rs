//! Rejects an unsupported target with one error, where the compiler would report dozens.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        let target = std::env::var("TARGET").unwrap_or_default();
        println!(
            "cargo::error=revd's storage needs Linux, macOS or another Unix, and does not support \
             {target}. On Windows, use WSL 2. Only revd-raft and revd-client work without it"
        );
    }
}
