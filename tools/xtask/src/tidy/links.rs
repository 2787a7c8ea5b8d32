//! Checks that the relative links, anchors and source paths in Markdown files exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::Finding;
use super::workspace::{Workspace, files_below};

/// A code span is a source path if its second component is one of these, as in `wal/src/lib.rs`.
const SOURCE_DIRECTORIES: [&str; 4] = ["src", "tests", "examples", "benches"];

pub(crate) fn inspect(workspace: &Workspace) -> io::Result<Vec<Finding>> {
    let root = &workspace.root;
    let mut files = files_below(root)?;
    for member in &workspace.crates {
        files.extend(files_below(&root.join(&member.crate_dir))?);
    }
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.extension().is_some_and(|end| end == "md")) {
        let page = file.strip_prefix(root).expect("the files are below the root");
        findings.extend(inspect_page(root, page, &fs::read_to_string(file)?));
    }
    Ok(findings)
}

fn inspect_page(root: &Path, page: &Path, text: &str) -> Vec<Finding> {
    let events = Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter();
    let findings = events.filter_map(|(event, range)| {
        let advice = match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                check_link(&root.join(page), &dest_url)?
            }
            Event::Code(code) => check_source_path(root, &code)?,
            _ => return None,
        };
        let line = text[..range.start].matches('\n').count() + 1;
        Some(Finding { path: page.to_owned(), line, advice })
    });
    findings.collect()
}

fn check_link(page: &Path, link: &str) -> Option<String> {
    if link.contains(':') {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent()?.join(file) };
    if !target.exists() {
        return Some(format!("broken link: {file} does not exist"));
    }
    let has_anchor = |text: String| anchors(&text).contains(anchor);
    (!anchor.is_empty() && !fs::read_to_string(target).is_ok_and(has_anchor))
        .then(|| format!("broken link: {link} matches no heading"))
}

fn check_source_path(root: &Path, code: &str) -> Option<String> {
    let path = PathBuf::from(code);
    let nested = ["tools/", "node/crates/"].iter().find_map(|parent| code.strip_prefix(parent));
    let mut components = nested.unwrap_or(code).split('/').skip(1);
    let is_source_path = components.next().is_some_and(|name| SOURCE_DIRECTORIES.contains(&name))
        && code.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    // A module may be named without its extension.
    let exists = root.join(&path).exists() || root.join(path.with_extension("rs")).exists();
    (is_source_path && !exists).then(|| format!("{code} does not exist; name the current path"))
}

/// The anchors that GitHub generates for the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in Parser::new(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(words) | Event::Code(words) => heading.push_str(&words),
            Event::End(TagEnd::Heading(_)) => {
                let mut anchor = heading.to_lowercase().replace(' ', "-");
                anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
                anchors.insert(anchor);
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines_with_findings(text: &str) -> Vec<usize> {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("wal/src")).unwrap();
        fs::write(root.path().join("wal/src/lib.rs"), "").unwrap();
        fs::write(root.path().join("other.md"), "## The `wal` crate, v1\n").unwrap();
        fs::write(root.path().join("page.md"), text).unwrap();
        let findings = inspect_page(root.path(), Path::new("page.md"), text);
        findings.iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn existing_targets_are_accepted() {
        let text = "# Top\n[a](#top) [b](other.md#the-wal-crate-v1) [c](wal) [d](https://a.b/c)\n\
                    `wal/src/lib.rs` `wal/src/lib` `member/snap/db`\n```\n[e](missing.md)\n```\n";
        assert_eq!(lines_with_findings(text), [0; 0]);
    }

    #[test]
    fn missing_files_anchors_and_source_paths_are_found() {
        let text = "[a](missing.md)\n[b](other.md#missing)\n[c](#missing)\n`wal/src/missing.rs`\n";
        assert_eq!(lines_with_findings(text), [1, 2, 3, 4]);
    }
}
