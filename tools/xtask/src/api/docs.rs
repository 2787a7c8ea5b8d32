//! Generates and loads rustdoc's JSON output for the published crates of a workspace, and resolves
//! references from one crate to another.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;
use std::process::Command;

use cargo_metadata::{MetadataCommand, Package};
use rustdoc_types::{Crate, FORMAT_VERSION, Id, Item, ItemEnum, ItemKind, Visibility};

use super::Result;

const RUSTDOC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/api/rustdoc-unstable");
const RUSTDOC_FLAGS: &str =
    "-Z unstable-options --output-format json --document-hidden-items --cap-lints allow";

pub(super) struct Docs {
    pub(super) packages: Vec<Package>,
    /// By library name.
    pub(super) crates: BTreeMap<String, Crate>,
    /// IDs are local to a crate. Other crates refer to an item by the path of its definition.
    ids: HashMap<(Vec<String>, ItemKind), Id>,
}

/// An item, and the crate in which its IDs are valid.
#[derive(Clone, Copy)]
pub(super) struct Definition<'a> {
    pub(super) krate: &'a Crate,
    pub(super) item: &'a Item,
}

/// What a name in a module resolves to.
#[derive(Clone)]
pub(super) enum Export<'a> {
    Own(Definition<'a>),
    /// The definition path of an item of a third-party crate.
    Foreign(String),
}

/// The names of a module, each with the keyword that stands for its namespace.
pub(super) type Exports<'a> = BTreeMap<(&'a str, &'static str), Export<'a>>;

impl Docs {
    /// Runs rustdoc on the workspace at `root`. Dependencies are compiled in `build`, and the JSON
    /// is written below `output`.
    pub(super) fn build(root: &Path, build: &Path, output: &Path) -> Result<Self> {
        let mut packages = MetadataCommand::new().current_dir(root).no_deps().exec()?.packages;
        packages.retain(|package| package.publish.as_ref().is_none_or(|to| !to.is_empty()));
        if output.exists() {
            fs::remove_dir_all(output)?;
        }
        // The whole workspace, so that dependencies get the features with which `cargo doc
        // --workspace` has compiled them.
        let status = Command::new("cargo")
            .args(["doc", "--quiet", "--workspace", "--lib", "--no-deps"])
            .current_dir(root)
            .env("CARGO_BUILD_BUILD_DIR", build)
            .env("CARGO_TARGET_DIR", output)
            .env("RUSTDOC", RUSTDOC)
            .env("RUSTDOCFLAGS", RUSTDOC_FLAGS)
            .status()
            .map_err(|error| format!("cannot run cargo doc: {error}"))?;
        if !status.success() {
            return Err(format!("cargo doc failed in {}; see above", root.display()).into());
        }

        let (mut crates, mut ids) = (BTreeMap::new(), HashMap::new());
        let targets = packages.iter().flat_map(|package| &package.targets);
        for library in targets.filter(|target| target.is_lib()) {
            let krate = read(&output.join(format!("doc/{}.json", library.name)))?;
            let own = krate.paths.iter().filter(|(_, summary)| summary.crate_id == 0);
            ids.extend(own.map(|(id, summary)| ((summary.path.clone(), summary.kind), *id)));
            crates.insert(library.name.clone(), krate);
        }
        Ok(Self { packages, crates, ids })
    }

    /// The item that `krate` calls `id`, if a published crate defines it.
    pub(super) fn find<'a>(&'a self, krate: &'a Crate, id: Id) -> Option<Definition<'a>> {
        if let Some(item) = krate.index.get(&id).filter(|item| item.crate_id == 0) {
            return Some(Definition { krate, item });
        }
        let summary = krate.paths.get(&id)?;
        let krate = self.crates.get(summary.path.first()?)?;
        let id = self.ids.get(&(summary.path.clone(), summary.kind))?;
        Some(Definition { krate, item: krate.index.get(id)? })
    }

    /// What can be imported from a module or an enum.
    pub(super) fn exports<'a>(&'a self, parent: Definition<'a>) -> Result<Exports<'a>> {
        let mut exports = Exports::new();
        let mut parents = vec![parent];
        // Breadth first, because a name shadows the same name in a glob import.
        let mut next = 0;
        while let Some(&parent) = parents.get(next) {
            next += 1;
            for child in parent.importable_children() {
                let (name, export) = match &child.item.inner {
                    ItemEnum::Use(import) => {
                        let export = self.import(child.krate, import.id, &import.source)?;
                        ((!import.is_glob).then_some(import.name.as_str()), export)
                    }
                    _ => (Some(child.name()), Export::Own(child)),
                };
                match (name, export) {
                    (Some(name), export) => {
                        exports.entry((name, export.keyword())).or_insert(export);
                    }
                    (None, Export::Own(glob)) if parents.iter().any(|seen| seen.is(glob)) => {}
                    (None, Export::Own(glob)) => parents.push(glob),
                    (None, Export::Foreign(path)) => {
                        return Err(
                            format!("cannot list `pub use {path}::*`: name the items").into()
                        );
                    }
                }
            }
        }
        Ok(exports)
    }

    fn import<'a>(&'a self, krate: &'a Crate, id: Option<Id>, source: &str) -> Result<Export<'a>> {
        if let Some(definition) = id.and_then(|id| self.find(krate, id)) {
            return Ok(Export::Own(definition));
        }
        match id.and_then(|id| krate.paths.get(&id)) {
            Some(summary) if !self.crates.contains_key(&summary.path[0]) => {
                Ok(Export::Foreign(summary.path.join("::")))
            }
            _ => Err(format!("rustdoc's JSON has no definition for `pub use {source}`").into()),
        }
    }
}

impl<'a> Definition<'a> {
    pub(super) fn name(self) -> &'a str {
        self.item.name.as_deref().unwrap_or_default()
    }

    pub(super) fn is(self, other: Self) -> bool {
        std::ptr::eq(self.item, other.item)
    }

    /// The items with these IDs, except the private ones.
    pub(super) fn children(self, ids: impl IntoIterator<Item = &'a Id>) -> Vec<Self> {
        let items = ids.into_iter().filter_map(|id| self.krate.index.get(id));
        // Variants and the items of traits have no visibility of their own.
        items
            .filter(|item| matches!(item.visibility, Visibility::Public | Visibility::Default))
            .map(|item| Self { krate: self.krate, item })
            .collect()
    }

    fn importable_children(self) -> Vec<Self> {
        match &self.item.inner {
            ItemEnum::Module(module) => self.children(&module.items),
            ItemEnum::Enum(inner) => self.children(&inner.variants),
            _ => Vec::new(),
        }
    }
}

impl Export<'_> {
    fn keyword(&self) -> &'static str {
        let Self::Own(definition) = self else { return "use" };
        match definition.item.inner {
            ItemEnum::Module(_) => "mod",
            ItemEnum::Struct(_) | ItemEnum::Enum(_) | ItemEnum::Union(_) => "type",
            ItemEnum::TypeAlias(_) => "type",
            ItemEnum::Trait(_) => "trait",
            ItemEnum::Function(_) => "fn",
            ItemEnum::Constant { .. } => "const",
            ItemEnum::Static(_) => "static",
            ItemEnum::Macro(_) => "macro",
            _ => "use",
        }
    }
}

fn read(path: &Path) -> Result<Crate> {
    let json = fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    // The format version is not checked: most new versions only add fields.
    serde_json::from_str(&json).map_err(|error| {
        format!(
            "{}: {error}. xtask reads version {FORMAT_VERSION} of rustdoc's JSON: use the \
             toolchain of `rust-version`, or update the dependency rustdoc-types.",
            path.display()
        )
        .into()
    })
}
