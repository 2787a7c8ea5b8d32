//! Tests of the API compatibility check. They run the real rustdoc on a workspace of two small
//! crates, in which `top` depends on `base`.

use std::fs;

use super::compare;
use super::docs::Docs;
use super::surface::Surface;
use crate::release;

const RELEASED: &str = "
    pub mod store {
        pub struct Options { pub size: u32 }
        pub struct Id(pub u64);
        pub struct Store<T> { items: Vec<T> }
        pub enum Mode { Read, Write { sync: bool } }
        #[non_exhaustive] pub enum Error { Full }
        #[non_exhaustive] #[derive(Clone)] pub struct Stats { pub keys: u64 }
        pub trait Sink { fn write(&self, bytes: &[u8]); }
        impl<T: Clone> Store<T> {
            pub fn open(options: &Options, mode: Mode) -> Result<Self, Error> { Err(Error::Full) }
            pub const fn get(&self, id: Id) -> Option<&T> { None }
        }
        pub fn remove(name: &str) {}
        pub fn resize(size: u32) -> u32 { size }
    }
    pub mod names { pub use crate::store::Id; }";

const FEATURES: &str = "default = ['fast']\nfast = []\ntls = []";

/// The API of `RELEASED`, moved to another crate, renamed, respelled and extended.
const MOVED: &str = "
    mod inner {
        pub type Bytes = u32;
        pub type Result<T, E = Failure> = std::result::Result<T, E>;
        pub struct Settings { pub size: Bytes }
        pub struct Key(pub u64);
        pub struct Table<V> { items: Vec<V>, count: usize }
        pub enum Access { Read, Write { sync: bool } }
        #[non_exhaustive] pub enum Failure { Full, Closed }
        #[non_exhaustive] #[derive(Clone, Debug)] pub struct Stats { pub keys: u64, pub bytes: u64 }
        pub trait Output { fn write(&self, data: &[u8]); fn flush(&self) {} }
        impl<V> Table<V> where V: Clone {
            pub fn open(settings: &Settings, _: Access) -> Result<Table<V>> { Err(Failure::Full) }
        }
        impl<V> Table<V> { pub const fn get(&self, key: Key) -> Option<&V> { None } }
        pub fn delete(name: &str) {}
        pub fn resize(size: Bytes) -> Bytes { size }
    }
    pub use inner::*;";

const OLD_NAMES: &str = "
    #[doc(hidden)]
    pub mod store {
        pub use base::*;
        #[doc(hidden)] pub use base::{Access as Mode, Failure as Error, Key as Id, Output as Sink};
        #[deprecated] pub type Options = base::Settings;
        #[deprecated] pub type Store<T> = base::Table<T>;
        #[deprecated] pub fn remove(name: &str) { delete(name) }
    }
    pub use store as names;";

fn surface(base: &str, top: &str, features: &str) -> Surface {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    fs::write(root.join("Cargo.toml"), "[workspace]\nresolver = '3'\nmembers = ['top']").unwrap();
    let top_manifest = format!("[dependencies]\nbase.path = '../base'\n[features]\n{features}");
    for (name, source, manifest) in [("base", base, ""), ("top", top, &top_manifest)] {
        let package = format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2024'");
        fs::create_dir_all(root.join(name).join("src")).unwrap();
        fs::write(root.join(name).join("Cargo.toml"), format!("{package}\n{manifest}")).unwrap();
        fs::write(root.join(name).join("src/lib.rs"), format!("#![allow(unused)]{source}"))
            .unwrap();
    }
    Surface::of(&Docs::build(root, &root.join("build"), &root.join("output")).unwrap()).unwrap()
}

fn breaks(base: &str, top: &str, features: &str) -> Vec<String> {
    compare::breaks(&surface("", RELEASED, FEATURES), &surface(base, top, features), "")
}

fn edit(source: &str, edits: &[(&str, &str)]) -> String {
    edits.iter().fold(source.to_owned(), |source, (from, to)| {
        assert!(source.contains(from), "the fixture has no `{from}`");
        source.replace(from, to)
    })
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn moved_renamed_hidden_and_added_items_are_compatible() {
    assert_eq!(breaks(MOVED, OLD_NAMES, &format!("{FEATURES}\nnew = []")), [""; 0]);
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn each_breaking_change_is_reported_once() {
    let edits = [
        ("pub fn remove(name: &str) {}", ""),
        ("pub mod names", "mod names"),
        ("resize(size: u32) -> u32 { size }", "resize(size: u64) -> u32 { 0 }"),
        ("Read,", "Read, Append,"),
        ("sync: bool", "sync: bool, direct: bool"),
        ("pub size: u32", "pub size: u32, pub cache: u32"),
        ("pub keys: u64", "pub keys: u32"),
        ("#[derive(Clone)]", ""),
        ("pub struct Id", "#[non_exhaustive] pub struct Id"),
        ("items: Vec<T>", "items: Vec<T>, cell: std::sync::mpsc::Receiver<u8>"),
        ("bytes: &[u8]);", "bytes: &[u8]); fn flush(&self);"),
        ("pub const fn get", "pub fn get"),
        ("Result<Self, Error> {", "Result<Self, Error> where T: Send {"),
    ];
    let expected = [
        "definition of trait top::store::Sink: new required item flush",
        "enum top::store::Mode: new variant Append",
        "feature top/fast: no longer a default feature",
        "feature top/tls: removed",
        "field top::store::Stats::keys: changed\n    was: u64\n    now: u32",
        "fn top::store::remove: removed",
        "fn top::store::resize: changed\n    was: fn(u32) -> u32\n    now: fn(u64) -> u32",
        "impl core::clone::Clone for top::store::Stats: removed",
        "impl core::marker::Sync for top::store::Store<T0>: removed",
        "item top::store::Store<T0>::get: no longer const",
        "item top::store::Store<T0>::open: new bound T0: core::marker::Send",
        "mod top::names: removed",
        "struct top::store::Id: now #[non_exhaustive], or has a private field",
        "struct top::store::Options: new field cache",
        "type top::store::Id: no longer usable as a constructor",
        "variant top::store::Mode::Write: new field direct",
    ];
    assert_eq!(breaks("", &edit(RELEASED, &edits), "fast = []"), expected);
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_type_that_cannot_be_imported_may_be_renamed_but_not_changed() {
    let old = "mod a { pub struct Old { pub size: u8 } } pub fn take(_: a::Old) {}";
    let (released, new) = (surface("", old, ""), old.replace("Old", "New"));
    assert_eq!(compare::breaks(&released, &surface("", &new, ""), ""), [""; 0]);
    let changed = surface("", &new.replace("u8", "u16"), "");
    let expected = "field top::a::Old::size: changed\n    was: u8\n    now: u16";
    assert_eq!(compare::breaks(&released, &changed, ""), [expected]);

    let known = expected.lines().next().unwrap();
    assert_eq!(compare::breaks(&released, &changed, known), [""; 0]);
    let stale = format!("remove this from the known breaks: {known}");
    assert_eq!(compare::breaks(&released, &released, known), [stale]);
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_new_exhaustive_type_needs_a_reason() {
    let added = "pub enum Closed { A } pub struct Plain { pub a: u8 } pub struct Opaque(u8);
        #[non_exhaustive] pub enum Open { A }
        /** Exhaustive, because a bit has two values. */ pub enum Bit { Zero, One }";
    let new = surface(MOVED, &format!("{OLD_NAMES}{added}"), "");
    let found = compare::new_exhaustive_types(&surface("", RELEASED, ""), &new);
    let names = Vec::from_iter(found.iter().map(|line| line.split_once(": ").unwrap().0));
    assert_eq!(names, ["enum top::Closed", "struct top::Plain"]);
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_move_does_not_hide_a_breaking_change() {
    let base = [("Read,", "Read, Append,"), ("pub keys: u64,", ""), ("Bytes = u32", "Bytes = u8")];
    let top = [
        ("Failure as Error, ", ""),
        ("#[deprecated] pub fn", "pub type Error = base::Failure; pub fn"),
        ("pub use store as names;", "pub mod names { pub struct Id(pub u64); }"),
    ];
    let expected = [
        "enum top::store::Mode: new variant Append",
        "field top::store::Options::size: changed\n    was: u32\n    now: u8",
        "field top::store::Stats::keys: removed",
        "fn top::store::resize: changed\n    was: fn(u32) -> u32\n    now: fn(u8) -> u8",
        "type top::store::Error: no longer a path for importing variants",
    ];
    let found = breaks(&edit(MOVED, &base), &edit(OLD_NAMES, &top), FEATURES);
    // Two paths of one type have become two types, so one of them no longer fits `get`.
    let (split, others): (Vec<_>, Vec<_>) = found.iter().partition(|line| line.contains("::Id"));
    assert_eq!(others, expected);
    assert!(split.iter().any(|line| line.starts_with("type top::store::Id: changed")), "{split:?}");
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn only_what_is_visible_outside_of_the_internal_module_is_frozen() {
    let base = "pub mod internal { pub enum Hidden { A } pub enum Exported { A }
        pub enum Returned { A } pub fn old() {} }";
    let top = "pub use base::internal::Exported;
        pub fn get() -> Option<base::internal::Returned> { None }";
    let changed = base.replace("{ A }", "{ A, B }").replace("old", "new");
    let found = compare::breaks(&surface(base, top, ""), &surface(&changed, top, ""), "");
    assert_eq!(
        found,
        ["Exported", "Returned"].map(|it| format!("enum base::internal::{it}: new variant B"))
    );
}

#[test]
fn a_copy_without_history_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let error = release::resolve(directory.path(), release::LAST).unwrap_err();
    assert!(error.to_string().starts_with("git cannot find"), "{error}");
}
