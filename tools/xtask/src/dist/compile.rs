//! Compiles statically linked binaries that do not depend on where they were built.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Architecture, Result, output};

/// Builds `revd` and `revctl`, and returns their directory. Cargo displays its own progress.
pub(super) fn run(root: &Path, target: &Path, architecture: Architecture) -> Result<PathBuf> {
    run_with(root, target, architecture, "--bins", &[])
}

/// Builds the binaries that `selection`, an option of Cargo, names, with more flags for rustc.
pub(super) fn run_with(
    root: &Path,
    target: &Path,
    architecture: Architecture,
    selection: &str,
    more_flags: &[&str],
) -> Result<PathBuf> {
    let triple = architecture.triple();
    let prefixes = path_prefixes(root, target)?;
    let flags = |option: &str| -> Vec<String> {
        prefixes.iter().map(|(from, to)| format!("{option}={}={to}", from.display())).collect()
    };
    let mut rust_flags = flags("--remap-path-prefix");
    rust_flags.push("-Ctarget-feature=+crt-static".to_owned());
    // By default the crate finds the system call with `dlsym`. That fails in a static program,
    // which would then need `/dev/urandom`.
    rust_flags.push(r#"--cfg=getrandom_backend="linux_getrandom""#.to_owned());
    rust_flags.extend(more_flags.iter().map(ToString::to_string));
    let c_flags = flags("-ffile-prefix-map").into_iter().map(|flag| format!("'{flag}'"));
    let mut cargo = Command::new("cargo");
    cargo
        .args(["build", "--locked", "--profile=dist", "--package=revd", "--target", &triple])
        .arg(selection)
        .current_dir(root)
        .env("CARGO_ENCODED_RUSTFLAGS", rust_flags.join("\x1f"))
        .env("CARGO_INCREMENTAL", "0")
        .env("CFLAGS", c_flags.collect::<Vec<_>>().join(" "))
        .env("CC_SHELL_ESCAPED_FLAGS", "1");
    // The same linker for build scripts in every build, or each would invalidate the other's cache.
    for architecture in [Architecture::host()?, architecture] {
        let name = architecture.triple().replace('-', "_").to_uppercase();
        cargo.env(format!("CARGO_TARGET_{name}_LINKER"), architecture.tool("gcc"));
    }
    let status = cargo.status().map_err(|error| format!("cannot run cargo: {error}"))?;
    if !status.success() {
        return Err(format!("cannot compile for {triple}; cargo printed the cause above").into());
    }
    Ok(target.join(triple).join("dist"))
}

/// Checks that Rust's standard library is installed for an architecture.
pub(super) fn check_target(root: &Path, architecture: Architecture) -> Result<()> {
    let triple = architecture.triple();
    let libraries = rustc(root, &["--print=target-libdir", "--target", &triple])?;
    if Path::new(&libraries).exists() {
        return Ok(());
    }
    Err(format!(
        "Rust's standard library for {triple} is missing: run `rustup target add {triple}`, or \
         leave this architecture out with --arch"
    )
    .into())
}

/// The directories whose names would end up in the binaries, with a fixed name for each. The last
/// match wins.
fn path_prefixes(root: &Path, target: &Path) -> Result<[(PathBuf, String); 4]> {
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(env::home_dir()?.join(".cargo")));
    let home = home.ok_or("cannot find cargo's directory: set CARGO_HOME")?;
    // rustc names these sources by their local path if the component rust-src is installed.
    let library = Path::new(&rustc(root, &["--print=sysroot"])?).join("lib/rustlib/src/rust");
    Ok([
        (root.to_owned(), "/revd".to_owned()),
        (home, "/cargo".to_owned()),
        (target.to_owned(), "/target".to_owned()),
        (library, format!("/rustc/{}", rustc_property(root, "commit-hash")?)),
    ])
}

/// A line of `rustc -vV`.
pub(super) fn rustc_property(root: &Path, name: &str) -> Result<String> {
    let text = rustc(root, &["-vV"])?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    Ok(value.ok_or_else(|| format!("`rustc -vV` does not print `{name}`"))?.to_owned())
}

fn rustc(root: &Path, arguments: &[&str]) -> Result<String> {
    output(Command::new("rustc").args(arguments).current_dir(root))
}
