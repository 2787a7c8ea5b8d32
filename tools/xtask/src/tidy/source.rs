//! Parses a Rust file for the `tidy` checks, and determines which of its lines are test code.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{Attribute, ImplItemFn, Item, ItemMod};

use super::Finding;

/// A parsed Rust file, with the line ranges of its tests.
pub(crate) struct Source {
    /// The directory of the crate that has the file.
    pub(crate) crate_dir: String,
    /// The path, relative to the workspace.
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    pub(crate) syntax: syn::File,
    /// Whether the whole file is only for tests.
    is_test_file: bool,
    /// The line ranges of items that are only for tests.
    test_lines: Vec<RangeInclusive<usize>>,
}

impl Source {
    /// Parses one file of a crate.
    ///
    /// # Errors
    ///
    /// A finding, if the text is not valid Rust.
    pub(crate) fn parse(crate_dir: &str, path: &Path, text: String) -> Result<Self, Finding> {
        let syntax = syn::parse_file(&text).map_err(|error| Finding {
            path: path.to_owned(),
            line: error.span().start().line,
            advice: format!("cannot be parsed: {error}"),
        })?;
        let mut items = TestItems::default();
        items.visit_file(&syntax);
        Ok(Self {
            crate_dir: crate_dir.to_owned(),
            is_test_file: path.starts_with(Path::new(crate_dir).join("tests")),
            path: path.to_owned(),
            text,
            syntax,
            test_lines: items.lines,
        })
    }

    /// Marks files as tests if a `#[cfg(test)] mod name;` brings them in, and all files below them.
    pub(crate) fn mark_test_files(sources: &mut [Self]) {
        let roots: Vec<PathBuf> = sources.iter().flat_map(Self::test_modules).collect();
        for source in sources {
            let module = source.path.with_extension("");
            source.is_test_file |= roots.iter().any(|root| module.starts_with(root));
        }
    }

    /// The test modules of this file that have files of their own: their paths without `.rs`.
    fn test_modules(&self) -> Vec<PathBuf> {
        let mut items = TestItems::default();
        items.visit_file(&self.syntax);
        let stem = self.path.file_stem().and_then(|stem| stem.to_str());
        let directory = match stem {
            Some("lib" | "main" | "mod") => self.path.with_file_name(""),
            _ => self.path.with_extension(""),
        };
        items.modules.iter().map(|name| directory.join(name)).collect()
    }

    /// Whether a line belongs to a test.
    pub(crate) fn is_test(&self, line: usize) -> bool {
        self.is_test_file || self.test_lines.iter().any(|lines| lines.contains(&line))
    }

    /// Whether the file is part of the library or the program, and not an example or a bench.
    pub(crate) fn is_production(&self) -> bool {
        self.path.starts_with(Path::new(&self.crate_dir).join("src"))
    }

    pub(crate) fn finding(&self, line: usize, advice: impl Into<String>) -> Finding {
        Finding { path: self.path.clone(), line, advice: advice.into() }
    }

    /// A source of a crate's library, for the tests of the rules.
    #[cfg(test)]
    pub(crate) fn of(crate_dir: &str, text: &str) -> Self {
        let path = Path::new(crate_dir).join("src/snippet.rs");
        Self::parse(crate_dir, &path, text.to_owned()).expect("the snippet is Rust")
    }
}

/// Collects the items that are only for tests.
#[derive(Default)]
struct TestItems {
    lines: Vec<RangeInclusive<usize>>,
    /// The names of test modules without a body.
    modules: Vec<String>,
}

impl TestItems {
    fn note(&mut self, node: &impl Spanned) {
        let span = node.span();
        self.lines.push(span.start().line..=span.end().line);
    }
}

impl<'ast> Visit<'ast> for TestItems {
    fn visit_item(&mut self, item: &'ast Item) {
        if attributes_of(item).iter().any(is_for_tests) {
            self.note(item);
            if let Item::Mod(ItemMod { ident, content: None, .. }) = item {
                self.modules.push(ident.to_string());
            }
        } else {
            syn::visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, function: &'ast ImplItemFn) {
        if function.attrs.iter().any(is_for_tests) {
            self.note(function);
        }
    }
}

fn attributes_of(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

/// Whether an attribute marks a test: `#[test]`, `#[tokio::test]`, `#[cfg(test)]` or
/// `#[cfg(all(test, …))]`. A `cfg` that also holds without tests does not count.
fn is_for_tests(attribute: &Attribute) -> bool {
    let last = attribute.path().segments.last();
    if last.is_some_and(|segment| segment.ident == "test") {
        return true;
    }
    match attribute.meta.require_list() {
        Ok(list) if attribute.path().is_ident("cfg") => requires_test(list.tokens.clone()),
        _ => false,
    }
}

fn requires_test(condition: TokenStream) -> bool {
    let tokens: Vec<TokenTree> = condition.into_iter().collect();
    tokens.split(|token| matches!(token, TokenTree::Punct(_))).any(|part| match part {
        [TokenTree::Ident(word)] => word == "test",
        [TokenTree::Ident(word), TokenTree::Group(inner)] => {
            word == "all" && requires_test(inner.stream())
        }
        _ => false,
    })
}
