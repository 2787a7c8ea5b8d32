//! Lists the public API of the published crates: importable paths, members of types, impls and
//! features.

use std::collections::{BTreeMap, BTreeSet};

use cargo_metadata::Package;
use rustdoc_types::{
    Attribute, Generics, Id, Impl, ItemEnum, StructKind, Trait, Variant, VariantKind,
};

use super::Result;
use super::docs::{Definition, Docs, Export};
use super::render::{MARK, Renderer};

/// Traits that rustdoc lists, but that stable Rust cannot name.
const UNSTABLE_TRAITS: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

/// Modules of this name hold the entry points for the fuzz targets, which are not a stable API.
const UNSTABLE_MODULE: &str = "fuzzing";

/// A crate's top-level module of this name has what is public only for the other crates.
const INTERNAL_MODULE: &str = "internal";

/// Starts the sentence that says why a type never needs another field or variant.
pub(super) const REASON: &str = "Exhaustive, because ";

/// One thing that other crates can rely on.
#[derive(Default)]
pub(super) struct Entry {
    /// The key of the entry that contains this one. Its removal implies the removal of this one.
    pub(super) parent: Option<String>,
    /// Must stay the same.
    pub(super) signature: String,
    /// Must not shrink. Each completes the sentence "It is …".
    pub(super) properties: BTreeSet<String>,
    /// Must not grow.
    pub(super) bounds: BTreeSet<String>,
    /// What users have to list in full, if anything: the variants or fields of an exhaustive type,
    /// or the required items of a trait. Must not grow.
    pub(super) members: Option<BTreeSet<String>>,
}

/// The entries by key. The key of an importable item has its path (`fn a::b`). All other keys are
/// built from definition paths, so a type with several names is compared once.
#[derive(Default)]
pub(super) struct Surface {
    pub(super) entries: BTreeMap<String, Entry>,
    /// The definition paths of all types and traits.
    pub(super) definitions: BTreeSet<String>,
    /// The definitions whose documentation contains [`REASON`].
    pub(super) with_reason: BTreeSet<String>,
}

impl Surface {
    pub(super) fn of(docs: &Docs) -> Result<Self> {
        let mut surface = Self::default();
        for package in &docs.packages {
            surface.add_features(package);
        }
        for (name, krate) in &docs.crates {
            let root = Definition { krate, item: &krate.index[&krate.root] };
            surface.entries.insert(format!("mod {name}"), Entry::default());
            surface.add_module(docs, name, &[root])?;
            for item in krate.index.values().filter(|item| item.crate_id == 0) {
                surface.add_definition(&Renderer::new(docs, krate), Definition { krate, item });
            }
        }
        surface.remove_internals();
        Ok(surface)
    }

    /// Removes the paths in the internal modules, and the types and traits that nothing else
    /// exports or mentions.
    fn remove_internals(&mut self) {
        let is_internal =
            |key: &str| !key.contains(MARK) && key.split("::").nth(1) == Some(INTERNAL_MODULE);
        let mut hidden = BTreeSet::new();
        for (key, entry) in self.entries.extract_if(.., |key, _| is_internal(key)) {
            let is_type = key.starts_with("type ") || key.starts_with("trait ");
            hidden
                .extend(entry.signature.split(MARK).nth(1).filter(|_| is_type).map(str::to_owned));
        }
        let mentions =
            |text: &str, hidden: &BTreeSet<String>| text.split(MARK).any(|it| hidden.contains(it));
        while let Some((_, entry)) = (self.entries.iter())
            .find(|(key, entry)| !mentions(key, &hidden) && mentions(&entry.signature, &hidden))
        {
            entry.signature.split(MARK).for_each(|path| _ = hidden.remove(path));
        }
        self.entries.retain(|key, _| !mentions(key, &hidden));
        self.definitions.retain(|path| !mentions(path, &hidden));
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    fn add_features(&mut self, package: &Package) {
        let defaults = package.features.get("default");
        for name in package.features.keys().filter(|name| *name != "default") {
            let mut entry = Entry::default();
            entry.is("a default feature", defaults.is_some_and(|list| list.contains(name)));
            self.entries.insert(format!("feature {}/{name}", package.name), entry);
        }
    }

    /// Adds the paths below the last of `modules`, which is imported as `path`.
    fn add_module(&mut self, docs: &Docs, path: &str, modules: &[Definition]) -> Result<()> {
        let module = *modules.last().expect("the list starts with the crate root");
        for ((name, keyword), export) in docs.exports(module)? {
            if (name, keyword) == (UNSTABLE_MODULE, "mod") {
                continue;
            }
            let child = format!("{path}::{name}");
            let mut entry = match export {
                Export::Foreign(signature) => Entry { signature, ..Entry::default() },
                Export::Own(own) => {
                    // A module can re-export one of its ancestors.
                    if keyword == "mod" && !modules.iter().any(|outer| outer.is(own)) {
                        self.add_module(docs, &child, &[modules, &[own]].concat())?;
                    }
                    describe(&Renderer::new(docs, own.krate), own)
                }
            };
            entry.parent = Some(format!("mod {path}"));
            self.entries.insert(format!("{keyword} {child}"), entry);
        }
        Ok(())
    }

    fn add_definition<'a>(&mut self, renderer: &Renderer<'a>, own: Definition<'a>) {
        if let ItemEnum::Impl(inner) = &own.item.inner {
            return self.add_impl(renderer, own, inner);
        }
        let Some(path) = renderer.definition(own.item.id) else { return };
        match &own.item.inner {
            ItemEnum::Struct(inner) => {
                let renderer = renderer.with(&inner.generics);
                let members = self.add_fields(&renderer, own, &path, None);
                self.entries
                    .insert(format!("struct {path}"), Entry { members, ..Entry::default() });
            }
            ItemEnum::Enum(inner) => {
                let variants = own.children(&inner.variants);
                for variant in &variants {
                    self.add_variant(&renderer.with(&inner.generics), *variant, &path);
                }
                let members = is_exhaustive(own).then(|| names("variant", &variants));
                self.entries.insert(format!("enum {path}"), Entry { members, ..Entry::default() });
            }
            ItemEnum::Trait(inner) => self.add_trait(renderer, own, inner, &path),
            ItemEnum::Union(inner) => {
                self.add_fields(&renderer.with(&inner.generics), own, &path, None);
            }
            _ => return,
        }
        if own.item.docs.as_ref().is_some_and(|docs| docs.contains(REASON)) {
            self.with_reason.insert(path.clone());
        }
        self.definitions.insert(path);
    }

    fn add_variant<'a>(&mut self, renderer: &Renderer<'a>, own: Definition<'a>, of: &str) {
        let ItemEnum::Variant(Variant { kind, discriminant }) = &own.item.inner else { return };
        let path = format!("{of}::{}", own.name());
        let key = format!("variant {path}");
        let form = match kind {
            VariantKind::Plain => "unit variant",
            VariantKind::Tuple(_) => "tuple variant",
            VariantKind::Struct { .. } => "struct variant",
        };
        let entry = Entry {
            signature: form.to_owned(),
            properties: discriminant.iter().map(|is| format!("equal to {}", is.value)).collect(),
            members: self.add_fields(renderer, own, &path, Some(&key)),
            ..Entry::default()
        };
        self.entries.insert(key, entry);
    }

    /// Returns the fields if other crates can list them exhaustively.
    fn add_fields<'a>(
        &mut self,
        renderer: &Renderer<'a>,
        own: Definition<'a>,
        path: &str,
        parent: Option<&str>,
    ) -> Option<BTreeSet<String>> {
        let (fields, are_all) = public_fields(own);
        for field in &fields {
            let entry = Entry { parent: parent.map(str::to_owned), ..describe(renderer, *field) };
            self.entries.insert(format!("field {path}::{}", field.name()), entry);
        }
        (are_all && is_exhaustive(own)).then(|| names("field", &fields))
    }

    fn add_trait<'a>(
        &mut self,
        renderer: &Renderer<'a>,
        own: Definition<'a>,
        inner: &'a Trait,
        path: &str,
    ) {
        let renderer = renderer.with(&inner.generics);
        let mut items = own.children(&inner.items);
        for item in &items {
            let mut entry = describe(&renderer, *item);
            // Implementations repeat the bounds, so these cannot be relaxed either.
            entry.properties.extend(entry.bounds.iter().map(|bound| format!("bound by {bound}")));
            self.entries.insert(format!("item {path}::{}", item.name()), entry);
        }
        items.retain(|item| match &item.item.inner {
            ItemEnum::Function(function) => !function.has_body,
            ItemEnum::AssocConst { value, .. } => value.is_none(),
            _ => true,
        });
        let safety = if inner.is_unsafe { "unsafe " } else { "" };
        let mut entry = Entry {
            signature: format!("{safety}trait: {}", renderer.sum(&inner.bounds)),
            members: Some(names("required item", &items)),
            ..Entry::default()
        };
        entry.is("dyn compatible", inner.is_dyn_compatible);
        self.entries.insert(format!("definition of trait {path}"), entry);
    }

    fn add_impl<'a>(&mut self, renderer: &Renderer<'a>, own: Definition<'a>, inner: &'a Impl) {
        // A blanket impl is compared where it is written, not for each type that it covers.
        if inner.is_negative || inner.blanket_impl.is_some() {
            return;
        }
        let renderer = renderer.with(&inner.generics).with_self(&inner.for_);
        let header = renderer.without_lifetimes().with_self(&inner.for_);
        let (type_, bounds) = (header.type_(&inner.for_), renderer.bounds(&inner.generics));
        let items = own.children(&inner.items);
        let Some(trait_) = &inner.trait_ else {
            for item in items {
                let mut entry = describe(&renderer, item);
                entry.bounds.extend(bounds.iter().cloned());
                self.entries.insert(format!("item {type_}::{}", item.name()), entry);
            }
            return;
        };
        let trait_ = header.path(trait_);
        if UNSTABLE_TRAITS.iter().any(|name| trait_.ends_with(&format!("::{name}"))) {
            return;
        }
        let types: BTreeSet<String> = (items.iter())
            .filter(|item| matches!(item.item.inner, ItemEnum::AssocType { .. }))
            .map(|item| format!("type {} = {};", item.name(), describe(&renderer, *item).signature))
            .collect();
        let entry = Entry { signature: types.into_iter().collect(), bounds, ..Entry::default() };
        self.entries.insert(format!("impl {trait_} for {type_}"), entry);
    }
}

impl Entry {
    fn is(&mut self, property: &str, holds: bool) {
        self.properties.extend(holds.then(|| property.to_owned()));
    }
}

/// The entry for a name that resolves to `own`. A type and an alias for it get the same signature.
fn describe<'a>(outer: &Renderer<'a>, own: Definition<'a>) -> Entry {
    let generics = generics(own);
    let renderer = generics.map_or_else(|| outer.clone(), |generics| outer.with(generics));
    let parameters = generics.map(|generics| renderer.parameters(generics)).unwrap_or_default();
    let mut entry = Entry::default();
    entry.signature = match &own.item.inner {
        ItemEnum::Function(function) => {
            entry.is("const", function.header.is_const);
            renderer.function(&function.header, &parameters, &function.sig)
        }
        ItemEnum::Struct(_) | ItemEnum::Enum(_) | ItemEnum::Union(_) | ItemEnum::Trait(_) => {
            renderer.definition(own.item.id).unwrap_or_default() + &parameters
        }
        ItemEnum::TypeAlias(alias) => renderer.type_(&alias.type_),
        ItemEnum::Static(inner) => renderer.type_(&inner.type_),
        ItemEnum::StructField(type_)
        | ItemEnum::Constant { type_, .. }
        | ItemEnum::AssocConst { type_, .. }
        | ItemEnum::AssocType { type_: Some(type_), .. } => renderer.type_(type_),
        ItemEnum::AssocType { bounds, .. } => format!("type{parameters}: {}", renderer.sum(bounds)),
        _ => String::new(),
    };
    // `?Sized` is the one bound that allows more.
    let (relaxed, bounds): (BTreeSet<_>, _) = (generics.into_iter())
        .flat_map(|generics| renderer.bounds(generics))
        .partition(|bound| bound.contains(": ?"));
    entry.bounds = bounds;
    entry.properties.extend(relaxed.iter().map(|bound| format!("relaxed by {bound}")));

    // A type alias has neither of these.
    let has_constructor = matches!(&own.item.inner, ItemEnum::Struct(inner)
        if !matches!(inner.kind, StructKind::Plain { .. }) && public_fields(own).1);
    entry.is("usable as a constructor", has_constructor && is_exhaustive(own));
    entry.is("a path for importing variants", matches!(own.item.inner, ItemEnum::Enum(_)));
    entry
}

fn generics(own: Definition<'_>) -> Option<&Generics> {
    match &own.item.inner {
        ItemEnum::Function(inner) => Some(&inner.generics),
        ItemEnum::Struct(inner) => Some(&inner.generics),
        ItemEnum::Enum(inner) => Some(&inner.generics),
        ItemEnum::Union(inner) => Some(&inner.generics),
        ItemEnum::Trait(inner) => Some(&inner.generics),
        ItemEnum::TypeAlias(inner) => Some(&inner.generics),
        ItemEnum::AssocType { generics, .. } => Some(generics),
        _ => None,
    }
}

/// The public fields of a struct, union or variant, and whether it has no others.
fn public_fields<'a>(own: Definition<'a>) -> (Vec<Definition<'a>>, bool) {
    let tuple = |ids: &'a [Option<Id>]| (own.children(ids.iter().flatten()), !ids.contains(&None));
    match &own.item.inner {
        ItemEnum::Struct(inner) => match &inner.kind {
            StructKind::Unit => (Vec::new(), true),
            StructKind::Tuple(ids) => tuple(ids),
            StructKind::Plain { fields, has_stripped_fields } => {
                (own.children(fields), !has_stripped_fields)
            }
        },
        ItemEnum::Variant(inner) => match &inner.kind {
            VariantKind::Plain => (Vec::new(), true),
            VariantKind::Tuple(ids) => tuple(ids),
            VariantKind::Struct { fields, .. } => (own.children(fields), true),
        },
        ItemEnum::Union(inner) => (own.children(&inner.fields), !inner.has_stripped_fields),
        _ => (Vec::new(), false),
    }
}

fn is_exhaustive(own: Definition) -> bool {
    !own.item.attrs.contains(&Attribute::NonExhaustive)
}

fn names(kind: &str, items: &[Definition]) -> BTreeSet<String> {
    items.iter().map(|item| format!("{kind} {}", item.name())).collect()
}
