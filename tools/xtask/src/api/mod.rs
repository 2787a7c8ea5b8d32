//! Checks that code written for a release still compiles: compares the public API of every
//! published crate with that release.
//!
//! The comparison follows importable paths, across crates and through type aliases, so an item can
//! move, get a new name or become `#[doc(hidden)]` as long as its old path resolves. The existing
//! tools do not cover this: cargo-semver-checks does not compare types, and neither it nor
//! cargo-public-api follows a re-export into another crate.
//!
//! - [`docs`] runs rustdoc and resolves re-exports;
//! - [`render`] prints types in a form that does not depend on how the source spells them;
//! - [`surface`] lists the public API of a workspace;
//! - [`compare`] finds the items that were removed or changed incompatibly.

mod compare;
mod docs;
mod render;
mod surface;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::path::Path;

use cargo_metadata::MetadataCommand;

use self::docs::Docs;
use self::surface::Surface;
use crate::{Outcome, release};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub(crate) fn run(root: &Path, revision: &str) -> Outcome {
    let commit = release::resolve(root, revision)?;
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let target = metadata.target_directory.as_std_path();
    let output = target.join("api");
    let sources = output.join("source");
    release::export(root, &commit, &sources)?;

    let old = Surface::of(&Docs::build(&sources, target, &output.join("old"))?)?;
    let new = Surface::of(&Docs::build(root, target, &output.join("new"))?)?;
    let breaks = compare::breaks(&old, &new);
    for line in &breaks {
        println!("{line}");
    }
    let items = old.len();
    if breaks.is_empty() {
        println!("api: all {items} public items of {commit} are compatible");
    } else {
        println!(
            "api: {} breaking changes in the {items} public items of {commit}. Keep the old API \
             and add the new one next to it (docs/operations/upgrading.md).",
            breaks.len()
        );
    }
    Ok(breaks.is_empty())
}
