//! Parses the web origins in `--cors`.

use url::{Origin, Url};

/// Parses an origin: an HTTP or HTTPS URL without path, query or fragment. As in browsers, a
/// missing port means the scheme's default.
pub(crate) fn parse_origin(text: &str) -> Option<Origin> {
    let url = Url::parse(text).ok()?;
    let is_bare = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    (matches!(url.scheme(), "http" | "https") && is_bare).then(|| url.origin())
}
/// Whether `text` is valid in `--cors`: `*` or an origin.
pub(crate) fn is_valid_origin(text: &str) -> bool {
    text == "*" || parse_origin(text).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_a_url_without_a_path() {
        for good in ["*", "http://a", "https://a.example:8443", "http://[::1]:1/"] {
            assert!(is_valid_origin(good), "{good}");
        }
        for bad in ["", "a.example", "ftp://a", "http://", "http://a/b", "http://a?b"] {
            assert!(!is_valid_origin(bad), "{bad}");
        }
    }
}
