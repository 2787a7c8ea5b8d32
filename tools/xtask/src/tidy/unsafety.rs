//! Checks that `unsafe` code appears only where it is allowed, and has a comment that justifies it.

use proc_macro2::{Span, TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{ExprUnsafe, ItemImpl, ItemTrait, Macro, Safety, Signature, Stmt};

use super::Finding;
use super::source::{Source, arguments};

/// The crates and files in which `unsafe` is allowed. A file that is named alone has the argument
/// why it is safe.
const ALLOWED_PATHS: [&str; 4] =
    ["disk", "btree/src/pages.rs", "wal/src/sealed.rs", "node/crates/net/src/static_libc.rs"];

pub(crate) fn inspect(source: &Source) -> Vec<Finding> {
    let mut visitor = Visitor { source, statements: Vec::new(), findings: Vec::new() };
    visitor.visit_file(&source.syntax);
    visitor.findings
}

struct Visitor<'a> {
    source: &'a Source,
    /// The first lines of the statements around the place that is being read.
    statements: Vec<usize>,
    findings: Vec<Finding>,
}

impl Visitor<'_> {
    fn inspect(&mut self, keyword: Span) {
        let line = keyword.start().line;
        if !ALLOWED_PATHS.iter().any(|place| self.source.path.starts_with(place)) {
            let places = ALLOWED_PATHS.join(", ");
            let advice = format!("no unsafe code outside of {places}: use a safe alternative");
            self.findings.push(self.source.finding(line, advice));
        } else if !self.has_safety_comment(line) {
            let advice = "add a `SAFETY:` comment with the condition and what guarantees \
                          it (for a function: in a section `# Safety`)";
            self.findings.push(self.source.finding(line, advice));
        }
    }

    /// Whether a safety comment is above the line, or above the statement that the line belongs to.
    fn has_safety_comment(&self, line: usize) -> bool {
        let lines: Vec<&str> = self.source.text.lines().map(str::trim_start).collect();
        let is_above = |line: &usize| {
            let above = lines[..line - 1].iter().rev();
            let mut notes =
                above.take_while(|text| text.starts_with("//") || text.starts_with("#["));
            notes.any(|text| text.contains("SAFETY:") || text.contains("# Safety"))
        };
        is_above(&line) || self.statements.last().is_some_and(is_above)
    }

    /// Searches the bodies of macros that are not called like functions.
    fn inspect_tokens(&mut self, tokens: TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Ident(word) if word == "unsafe" => self.inspect(word.span()),
                TokenTree::Group(group) => self.inspect_tokens(group.stream()),
                _ => {}
            }
        }
    }
}

impl<'ast> Visit<'ast> for Visitor<'_> {
    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        self.statements.push(statement.span().start().line);
        syn::visit::visit_stmt(self, statement);
        self.statements.pop();
    }

    fn visit_expr_unsafe(&mut self, block: &'ast ExprUnsafe) {
        self.inspect(block.unsafe_token.span);
        syn::visit::visit_expr_unsafe(self, block);
    }

    fn visit_item_impl(&mut self, item: &'ast ItemImpl) {
        if let Some(keyword) = item.unsafety {
            self.inspect(keyword.span);
        }
        syn::visit::visit_item_impl(self, item);
    }

    fn visit_item_trait(&mut self, item: &'ast ItemTrait) {
        if let Some(keyword) = item.unsafety {
            self.inspect(keyword.span);
        }
        syn::visit::visit_item_trait(self, item);
    }

    fn visit_signature(&mut self, signature: &'ast Signature) {
        if let Safety::Unsafe(keyword) = signature.safety {
            self.inspect(keyword.span);
        }
    }

    fn visit_macro(&mut self, call: &'ast Macro) {
        match arguments(call) {
            Some(arguments) => arguments.iter().for_each(|a| Visit::visit_expr(self, a)),
            None => self.inspect_tokens(call.tokens.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(crate_dir: &str, text: &str) -> usize {
        inspect(&Source::of(crate_dir, text)).len()
    }

    #[test]
    fn each_use_of_unsafe_needs_a_safety_comment() {
        for (bare, noted) in [
            (
                "fn f() {\n    unsafe { g() }\n}",
                "fn f() {\n    // SAFETY: a\n    unsafe { g() }\n}",
            ),
            (
                "fn f() {\n    let a =\n        unsafe { g() };\n}",
                "fn f() {\n    // SAFETY: a\n    // b\n    let a =\n        unsafe { g() };\n}",
            ),
            ("unsafe impl Send for A {}", "// SAFETY: a\nunsafe impl Send for A {}"),
            ("unsafe fn f() {}", "/// # Safety\n///\n/// a\n#[inline]\nunsafe fn f() {}"),
            (
                "fn f() {\n    assert!(unsafe { g() });\n}",
                "fn f() {\n    // SAFETY: a\n    assert!(unsafe { g() });\n}",
            ),
        ] {
            assert_eq!(found("disk", bare), 1, "{bare}");
            assert_eq!(found("disk", noted), 0, "{noted}");
        }
    }

    #[test]
    fn other_crates_may_not_use_unsafe_even_with_a_comment() {
        for crate_dir in ["mvcc", "btree"] {
            assert_eq!(found(crate_dir, "// SAFETY: a\nunsafe impl Send for A {}"), 1);
        }
    }

    #[test]
    fn the_word_alone_is_no_finding() {
        assert_eq!(found("wal", "// unsafe\nconst A: &str = \"unsafe {\";\n"), 0);
    }
}
