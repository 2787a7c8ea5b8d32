//! Validation of request headers (RFC 9113, section 8), and the [`Head`] trait that parses them.

use crate::fields::Fields;

/// The application's parsed form of the request headers.
///
/// Clients send the same headers with most requests. These are parsed once, and the result is
/// cloned for each repetition, so `Clone` should be cheap, like that of an `Arc`.
pub trait Head: Clone {
    /// Parses the fields. They always include `:method`, `:scheme` and `:path`.
    fn read(fields: &Fields) -> Self;

    /// As [`Head::read`], with the previous head of the same connection. If only a few fields
    /// differ, such as a timeout, the rest can be reused from `last`.
    fn read_after(fields: &Fields, last: &Self) -> Self {
        let _ = last;
        Self::read(fields)
    }
}

/// Connection-specific headers, which HTTP/2 forbids.
const CONNECTION_SPECIFIC_HEADERS: [&[u8]; 5] =
    [b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"];

/// The value of `content-length`, if the request has one.
pub(crate) type ContentLength = Option<u64>;

/// Validates request headers and returns the content length. Returns `None` if they are malformed.
pub(crate) fn check(fields: &Fields) -> Option<ContentLength> {
    let [mut method, mut scheme, mut path, mut authority, mut protocol] = [None; 5];
    let (mut length, mut is_regular) = (None, false);
    for (name, value) in fields.iter() {
        if let Some(pseudo) = name.strip_prefix(b":") {
            let slot = match pseudo {
                b"method" => &mut method,
                b"scheme" => &mut scheme,
                b"path" => &mut path,
                b"authority" => &mut authority,
                b"protocol" => &mut protocol,
                _ => return None,
            };
            if is_regular || slot.replace(value).is_some() {
                return None;
            }
            continue;
        }
        is_regular = true;
        check_regular(name, value)?;
        if name == b"content-length" {
            let digits = std::str::from_utf8(value).ok().filter(|text| !text.starts_with('+'))?;
            let number = digits.parse().ok()?;
            if length.replace(number).is_some_and(|before| before != number) {
                return None;
            }
        }
    }
    // CONNECT is only for proxies, and extended CONNECT is not advertised.
    let is_valid = method.is_some_and(|method| method != b"CONNECT")
        && scheme.is_some()
        && path.is_some_and(|path| !path.is_empty())
        && protocol.is_none();
    is_valid.then_some(length)
}

/// Validates request trailers. Returns `None` if they are malformed.
pub(crate) fn check_trailers(fields: &Fields) -> Option<()> {
    fields.iter().try_for_each(|(name, value)| check_regular(name, value))
}

fn check_regular(name: &[u8], value: &[u8]) -> Option<()> {
    let is_name =
        |byte: &u8| byte.is_ascii_graphic() && !byte.is_ascii_uppercase() && *byte != b':';
    let is_valid = !name.is_empty()
        && name.iter().all(is_name)
        && !value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n'))
        && !CONNECTION_SPECIFIC_HEADERS.contains(&name)
        && (name != b"te" || value == b"trailers");
    is_valid.then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(pairs: &[(&str, &str)]) -> Fields {
        let mut fields = Fields::new(10_000);
        pairs.iter().for_each(|(name, value)| fields.add(name.as_bytes(), value.as_bytes()));
        fields
    }

    const PSEUDO_HEADERS: [(&str, &str); 3] =
        [(":method", "POST"), (":scheme", "http"), (":path", "/a")];

    #[test]
    fn request_headers_are_validated() {
        let with = |more: &[(&str, &str)]| check(&fields(&[&PSEUDO_HEADERS[..], more].concat()));
        assert_eq!(with(&[]), Some(None));
        assert_eq!(with(&[(":authority", "#initially=[a:1]"), ("te", "trailers")]), Some(None));
        assert_eq!(with(&[("content-length", "7")]), Some(Some(7)));
        for wrong in [
            (":method", "GET"),
            (":status", "200"),
            (":protocol", "websocket"),
            ("Te", "trailers"),
            ("te", "gzip"),
            ("connection", "close"),
            ("a", "b\nc"),
            ("", "a"),
            ("a b", "c"),
            ("content-length", "+7"),
            ("content-length", "seven"),
        ] {
            assert_eq!(with(&[wrong]), None, "{wrong:?}");
        }
        assert_eq!(with(&[("a", "b"), (":authority", "c")]), None);
        assert_eq!(with(&[("content-length", "7"), ("content-length", "8")]), None);
    }

    #[test]
    fn a_request_without_required_pseudo_headers_is_rejected() {
        for missing in 0..PSEUDO_HEADERS.len() {
            let mut line = PSEUDO_HEADERS.to_vec();
            line.remove(missing);
            assert_eq!(check(&fields(&line)), None, "{line:?}");
        }
        assert_eq!(
            check(&fields(&[(":method", "CONNECT"), PSEUDO_HEADERS[1], PSEUDO_HEADERS[2]])),
            None
        );
        assert_eq!(check(&fields(&[PSEUDO_HEADERS[0], PSEUDO_HEADERS[1], (":path", "")])), None);
        assert_eq!(check_trailers(&fields(&[(":path", "/")])), None);
    }
}
