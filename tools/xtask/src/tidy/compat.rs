//! Checks that adapters for earlier releases stay in `compat`, and that no other code uses them.
//!
//! The compiler reports the uses of deprecated items, so this rule forbids silencing it. It cannot
//! deprecate a re-export such as `pub use New as Old`, so this rule finds the imports of those.

use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{Attribute, ItemUse, Meta, UseTree, Visibility};

use super::Finding;
use super::source::Source;

/// These declare or fill in a released field or variant, which cannot move to another module.
const EXCEPTIONS: [&str; 3] =
    ["node/src/config/error.rs", "raft/src/progress.rs", "raft/src/status.rs"];

pub(crate) fn inspect<'a>(sources: impl Iterator<Item = &'a Source>) -> Vec<Finding> {
    let is_compat =
        |source: &&Source| source.path.with_extension("").iter().any(|it| it == "compat");
    let (adapters, others): (Vec<_>, Vec<_>) = sources.partition(is_compat);
    let mut old_paths = Vec::new();
    for source in adapters {
        for item in &source.syntax.items {
            if let syn::Item::Use(ItemUse { vis: Visibility::Public(_), tree, .. }) = item {
                let aliases = imports(tree, "").into_iter().filter_map(|(_, alias)| alias);
                old_paths.extend(aliases.map(|it| format!("revd_{}::{it}", source.crate_dir)));
            }
        }
    }
    let mut findings = Vec::new();
    for source in others {
        Visitor { source, old_paths: &old_paths, findings: &mut findings }
            .visit_file(&source.syntax);
    }
    findings
}

/// The paths that a `use` imports, each with the name after `as`.
fn imports(tree: &UseTree, prefix: &str) -> Vec<(String, Option<String>)> {
    match tree {
        UseTree::Path(path) => imports(&path.tree, &format!("{prefix}{}::", path.ident)),
        UseTree::Name(it) => vec![(format!("{prefix}{}", it.ident), None)],
        UseTree::Rename(it) => vec![(format!("{prefix}{}", it.ident), Some(it.rename.to_string()))],
        UseTree::Group(group) => group.items.iter().flat_map(|it| imports(it, prefix)).collect(),
        _ => vec![(format!("{prefix}*"), None)],
    }
}

struct Visitor<'a> {
    source: &'a Source,
    old_paths: &'a [String],
    findings: &'a mut Vec<Finding>,
}

impl<'ast> Visit<'ast> for Visitor<'_> {
    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        // A re-export keeps an adapter at its old path.
        if matches!(item.vis, Visibility::Public(_)) {
            return;
        }
        for (mut path, _) in imports(&item.tree, "") {
            if self.source.is_production() {
                path = path.replace("crate::", &format!("revd_{}::", self.source.crate_dir));
            }
            let is_below = |old: &String| path == *old || path.starts_with(&format!("{old}::"));
            if path.contains("compat::") || self.old_paths.iter().any(is_below) {
                let advice = format!("{path} exists only for earlier releases; use its successor");
                self.findings.push(self.source.finding(item.span().start().line, advice));
            }
        }
        syn::visit::visit_item_use(self, item);
    }

    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        let is = |name| attribute.path().is_ident(name);
        let silences = (is("allow") || is("expect"))
            && matches!(&attribute.meta, Meta::List(list)
                if list.tokens.clone().into_iter().any(|token| token.to_string() == "deprecated"));
        let is_exempt = EXCEPTIONS.iter().any(|path| self.source.path.ends_with(path));
        if (is("deprecated") || silences) && !is_exempt {
            let advice = "define and use deprecated items only in a module named `compat`";
            self.findings.push(self.source.finding(attribute.span().start().line, advice));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_code_may_only_re_export_adapters() {
        let text = "pub use crate::New as Old; #[deprecated] pub fn old() {}".to_owned();
        let adapters = Source::parse("wal", "wal/src/compat.rs".as_ref(), text).unwrap();
        for (crate_dir, text, expected) in [
            ("wal", "#[allow(deprecated)] pub use crate::compat::old;", 0),
            ("mvcc", "use revd_wal::{New, Older}; use crate::Old;", 0),
            ("mvcc", "use revd_wal::{New, Old::Variant};", 1),
            ("wal", "use crate::Old; use crate::compat::*;", 2),
            ("wal", "#[deprecated] fn a() {} #[expect(unused, deprecated)] fn b() {}", 2),
        ] {
            let findings = inspect([&adapters, &Source::of(crate_dir, text)].into_iter());
            assert_eq!(findings.len(), expected, "{text}");
        }
    }
}
