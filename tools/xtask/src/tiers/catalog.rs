//! Finds the tests in the sources, with their requirements and tiers.

use syn::visit::Visit;
use syn::{Attribute, Expr, ExprLit, ItemFn, Lit};

use super::requirements::{REQUIREMENTS, Requirement};
use crate::tidy::Finding;
use crate::tidy::source::Source;

/// The reasons that a test's `#[ignore]` can have. The name of a part follows the second.
const FULL: &str = "full tier: cargo xtask full";
const LONG: &str = "long tier: cargo xtask long ";

/// A test function.
pub(crate) struct Test<'a> {
    pub(crate) name: String,
    source: &'a Source,
    line: usize,
    requires: Vec<String>,
    /// Whether `#[requires]` is below `#[test]`, which has registered the test by then.
    is_misordered: bool,
    ignore_reason: Option<String>,
}

impl Test<'_> {
    pub(crate) fn needs(&self, requirement: &Requirement) -> bool {
        self.requires.iter().any(|name| name == requirement.name)
    }

    /// The part of the long tier that runs this test, if no other tier does.
    pub(crate) fn long_part(&self) -> Option<&str> {
        self.ignore_reason.as_ref()?.strip_prefix(LONG)
    }

    fn mistake(&self, all: &[Test]) -> Option<String> {
        let is_unknown = |name: &&String| !REQUIREMENTS.iter().any(|known| known.name == **name);
        if let Some(name) = self.requires.iter().find(is_unknown) {
            return Some(format!("`{name}` is not in tools/xtask/src/tiers/requirements.rs"));
        }
        if self.is_misordered {
            return Some("put #[requires] above #[test]; below it, it has no effect".to_owned());
        }
        if self.ignore_reason.as_ref().is_some_and(|reason| reason != FULL)
            && !self.long_part().is_some_and(super::long::has_part)
        {
            return Some(format!("an ignored test needs the reason \"{FULL}\" or \"{LONG}PART\""));
        }
        // The test harness skips by a part of the name.
        let can_be_skipped = self.long_part().is_some()
            || REQUIREMENTS.iter().any(|one| !one.is_installable && self.needs(one));
        (can_be_skipped && all.iter().filter(|other| other.name.contains(&self.name)).count() > 1)
            .then(|| "rename this test: skipping it would skip another with a similar name".into())
    }
}

/// All tests in these sources.
pub(crate) fn tests<'a>(sources: impl Iterator<Item = &'a Source>) -> Vec<Test<'a>> {
    let in_source = |source| {
        let mut visitor = Visitor { source, tests: Vec::new() };
        visitor.visit_file(&source.syntax);
        visitor.tests
    };
    sources.flat_map(in_source).collect()
}

/// The tests that would run in the wrong tier, or in none.
pub(crate) fn inspect<'a>(sources: impl Iterator<Item = &'a Source>) -> Vec<Finding> {
    let all = tests(sources);
    all.iter()
        .filter_map(|test| Some(test.source.finding(test.line, test.mistake(&all)?)))
        .collect()
}

struct Visitor<'a> {
    source: &'a Source,
    tests: Vec<Test<'a>>,
}

impl Visit<'_> for Visitor<'_> {
    fn visit_item_fn(&mut self, ItemFn { attrs, sig, .. }: &ItemFn) {
        let [test, requires, ignore] = ["test", "requires", "ignore"].map(|name| {
            attrs.iter().position(|it| it.path().segments.last().is_some_and(|s| s.ident == name))
        });
        if test.is_some() {
            let names = requires.map(|at| argument(&attrs[at])).unwrap_or_default();
            self.tests.push(Test {
                name: sig.ident.to_string(),
                source: self.source,
                line: sig.ident.span().start().line,
                requires: names.split_terminator(',').map(|name| name.trim().into()).collect(),
                is_misordered: requires > test,
                ignore_reason: ignore.map(|at| argument(&attrs[at])),
            });
        }
    }
}

/// The text of `#[name(TEXT)]` or `#[name = "TEXT"]`.
fn argument(attribute: &Attribute) -> String {
    match attribute.meta.require_name_value().map(|pair| &pair.value) {
        Ok(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) => text.value(),
        _ => attribute.meta.require_list().map(|list| list.tokens.to_string()).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_would_run_in_the_wrong_tier_or_in_none_is_found() {
        let long = format!("#[test] #[ignore = \"{LONG}clients\"] fn java() {{}}");
        for (text, expected) in [
            (&*format!("#[requires(etcd, mounts)] {long} #[test] fn go() {{}}"), ""),
            ("#[tokio::test] #[requires(etcd)] async fn a() {}", "put #[requires] above"),
            ("mod m { #[requires(curl, ectd)] #[test] fn a() {} }", "`ectd` is not in"),
            ("#[test] #[ignore] fn a() {}", "an ignored test needs"),
            (&long.replace("clients", "client"), "an ignored test needs"),
            (&format!("{long} #[test] fn javascript() {{}}"), "rename this test"),
        ] {
            let findings = inspect([Source::of("node", text)].iter());
            assert_eq!(findings.len(), usize::from(!expected.is_empty()), "{text}: {findings:?}");
            assert!(findings.iter().all(|it| it.advice.starts_with(expected)), "{findings:?}");
        }
    }
}
