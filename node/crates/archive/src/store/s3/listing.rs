//! Checks a page of a listing before `object_store` parses it. That would take any XML or HTML for
//! an empty last page, and fail at a foreign object whose name is not one of its paths.

use object_store::path::Path;

use super::failure::{Failure, element};

/// Returns the page without such objects.
pub(super) fn check(page: &str) -> Result<String, Failure> {
    // Servers differ in the rest of the root element's name.
    let is_whole = page.rsplit('<').next().is_some_and(|last| last.starts_with("/ListBucket"));
    let has_next = element(page, "NextContinuationToken").is_some_and(|token| !token.is_empty());
    if !is_whole {
        return Err(Failure::not_from_s3("is not a complete listing"));
    }
    if element(page, "IsTruncated") == Some("true") && !has_next {
        let why = "the listing is truncated without a continuation token; use a server that \
                   supports ListObjectsV2";
        return Err(Failure::Permanent(why.to_owned()));
    }
    Ok(without_foreign(&without_foreign(page, "Contents", "Key"), "CommonPrefixes", "Prefix"))
}

/// XML escapes `<` in text, so the tags cannot be part of a name.
fn without_foreign(page: &str, tag: &str, name: &str) -> String {
    let (start, end) = (format!("<{tag}>"), format!("</{tag}>"));
    let mut pieces = page.split(&start);
    let mut kept = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        // Only control characters and quotes are written as numbers.
        let is_control = |name: &str| name.replace("&#34;", "").replace("&#39;", "").contains("&#");
        let is_foreign = |name: &str| is_control(name) || Path::parse(name).is_err();
        match piece.split_once(&end) {
            Some((entry, rest)) if element(entry, name).is_some_and(is_foreign) => kept += rest,
            _ => kept.extend([&start, piece]),
        }
    }
    kept
}
