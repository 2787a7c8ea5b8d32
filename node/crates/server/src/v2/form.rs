//! Parses the parameters of a `/v2/keys` request from its form body and query string.
//!
//! The body takes precedence. Parameters are validated in etcd's order, so that a request with
//! several errors gets the same response as from etcd.

use std::borrow::Cow;

use bytes::Bytes;
use http::Method;

/// The v2 error code and cause for invalid parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Malformed {
    pub(super) code: u16,
    pub(super) cause: String,
}

fn malformed(code: u16, cause: impl Into<String>) -> Malformed {
    Malformed { code, cause: cause.into() }
}

/// The validated parameters of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Parameters {
    pub(super) value: Bytes,
    pub(super) prev_value: Bytes,
    pub(super) prev_index: u64,
    pub(super) prev_exist: Option<bool>,
    /// The TTL in seconds.
    pub(super) ttl: Option<u64>,
    pub(super) is_refresh: bool,
    pub(super) is_dir: bool,
    pub(super) is_recursive: bool,
    pub(super) is_quorum: bool,
    pub(super) is_wait: bool,
    pub(super) wait_index: u64,
    pub(super) is_stream: bool,
    pub(super) no_value_on_success: bool,
}

type Text<'a> = Cow<'a, [u8]>;

/// The known parameters. All others are ignored.
const NAMES: [&str; 14] = [
    "value",
    "prevValue",
    "prevIndex",
    "prevExist",
    "ttl",
    "refresh",
    "dir",
    "recursive",
    "sorted",
    "quorum",
    "wait",
    "waitIndex",
    "stream",
    "noValueOnSuccess",
];

/// The first value of each known parameter. Others are not stored, because a form is parsed before
/// its caller is authorized and may contain millions of them.
struct Form<'a>(Vec<(Text<'a>, Text<'a>)>);

impl Parameters {
    /// Parses the query string and the form body, which may be empty.
    pub(super) fn read(method: &Method, query: &[u8], body: &[u8]) -> Result<Self, Malformed> {
        let mut form = Form(Vec::new());
        let read = [body, query].map(|text| form.add(text));
        read.into_iter().collect::<Result<(), String>>().map_err(|why| malformed(210, why))?;
        let mut parameters = Self {
            prev_index: form.number("prevIndex", 203)?,
            wait_index: form.number("waitIndex", 203)?,
            is_recursive: form.boolean("recursive")?,
            ..Self::default()
        };
        // Only validated: listings are always sorted.
        form.boolean("sorted")?;
        parameters.is_wait = form.boolean("wait")?;
        parameters.is_dir = form.boolean("dir")?;
        parameters.is_quorum = form.boolean("quorum")?;
        parameters.is_stream = form.boolean("stream")?;
        if parameters.is_wait && method != Method::GET {
            return Err(malformed(209, "\"wait\" can only be used with GET requests"));
        }
        if form.get("prevValue").is_some_and(<[u8]>::is_empty) {
            return Err(malformed(201, "\"prevValue\" cannot be empty"));
        }
        parameters.no_value_on_success = form.boolean("noValueOnSuccess")?;
        if form.get("ttl").is_some_and(|ttl| !ttl.is_empty()) {
            parameters.ttl = Some(form.number("ttl", 202)?);
        }
        let invalid = |name: &str| malformed(209, format!("invalid value for {name}"));
        let is_given = |name: &str| form.get(name).is_some();
        if is_given("prevExist") {
            parameters.prev_exist =
                Some(form.boolean("prevExist").map_err(|_| invalid("prevExist"))?);
        }
        let value = form.get("value").unwrap_or_default();
        parameters.is_refresh = form.boolean("refresh").map_err(|_| invalid("refresh"))?;
        if parameters.is_refresh && !value.is_empty() {
            return Err(malformed(211, "A value was provided on a refresh"));
        }
        if parameters.is_refresh && parameters.ttl.is_none() {
            return Err(malformed(212, "No TTL value set"));
        }
        parameters.value = Bytes::copy_from_slice(value);
        let prev_value = form.get("prevValue").unwrap_or_default();
        parameters.prev_value = Bytes::copy_from_slice(prev_value);
        Ok(parameters)
    }
}

impl<'a> Form<'a> {
    /// Adds URL-encoded parameters. Parsing continues after an error, and the first error is
    /// returned.
    fn add(&mut self, text: &'a [u8]) -> Result<(), String> {
        let mut outcome = Ok(());
        for part in text.split(|byte| *byte == b'&').filter(|part| !part.is_empty()) {
            if part.contains(&b';') {
                outcome = outcome.and(Err("invalid semicolon separator in query".to_owned()));
                continue;
            }
            let at = part.iter().position(|byte| *byte == b'=').unwrap_or(part.len());
            let value = part.get(at + 1..).unwrap_or_default();
            match (unescape(&part[..at], true), unescape(value, true)) {
                (Ok(name), Ok(value)) => {
                    let known = NAMES.iter().find(|known| known.as_bytes() == &*name);
                    if known.is_some_and(|name| self.get(name).is_none()) {
                        self.0.push((name, value));
                    }
                }
                (Err(why), _) | (_, Err(why)) => outcome = outcome.and(Err(why)),
            }
        }
        outcome
    }

    /// The first value of a parameter.
    fn get(&self, name: &str) -> Option<&[u8]> {
        debug_assert!(NAMES.contains(&name), "the parser discards {name}: it is not in NAMES");
        let found = self.0.iter().find(|(known, _)| **known == *name.as_bytes());
        found.map(|(_, value)| &**value)
    }

    fn number(&self, name: &str, code: u16) -> Result<u64, Malformed> {
        let Some(text) = self.get(name) else { return Ok(0) };
        let digits = Some(text).filter(|text| text.iter().all(u8::is_ascii_digit));
        let number = digits.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
        number.ok_or_else(|| malformed(code, format!("invalid value for \"{name}\"")))
    }

    fn boolean(&self, name: &str) -> Result<bool, Malformed> {
        match self.get(name) {
            None | Some(b"0" | b"f" | b"F" | b"false" | b"FALSE" | b"False") => Ok(false),
            Some(b"1" | b"t" | b"T" | b"true" | b"TRUE" | b"True") => Ok(true),
            Some(_) => Err(malformed(209, format!("invalid value for \"{name}\""))),
        }
    }
}

/// Percent-decodes `text`. In a form, `+` also decodes to a space.
pub(super) fn unescape(text: &[u8], is_form: bool) -> Result<Text<'_>, String> {
    if !text.iter().any(|byte| *byte == b'%' || (is_form && *byte == b'+')) {
        return Ok(Cow::Borrowed(text));
    }
    let mut plain = Vec::with_capacity(text.len());
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        at += 1;
        match byte {
            b'+' if is_form => plain.push(b' '),
            b'%' => {
                let digit = |at: usize| char::from(*text.get(at)?).to_digit(16);
                let Some((high, low)) = digit(at).zip(digit(at + 1)) else {
                    let sequence = &text[at - 1..text.len().min(at + 2)];
                    let sequence = String::from_utf8_lossy(sequence);
                    return Err(format!("invalid URL escape {sequence:?}"));
                };
                plain.push((high << 4 | low) as u8);
                at += 2;
            }
            byte => plain.push(*byte),
        }
    }
    Ok(Cow::Owned(plain))
}

/// Whether a query string has the `wait` parameter, which turns a read into a watch.
pub(crate) fn has_wait(query: &str) -> bool {
    url::form_urlencoded::parse(query.as_bytes()).any(|(name, _)| name == "wait")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str, body: &str) -> Result<Parameters, (u16, String)> {
        let parameters = Parameters::read(&Method::PUT, query.as_bytes(), body.as_bytes());
        parameters.map_err(|Malformed { code, cause }| (code, cause))
    }

    #[test]
    fn the_body_overrides_the_query_and_the_first_value_wins() {
        let parameters =
            read("value=a&ttl=5&prevExist=t", "value=b+%2b%C3%A9&value=c&ttl=").unwrap();
        assert_eq!((&parameters.value[..], parameters.ttl), ("b +é".as_bytes(), None));
        assert_eq!(parameters.prev_exist, Some(true));
        assert_eq!(read("", "").unwrap(), Parameters::default());
    }

    #[test]
    fn errors_match_etcds_messages_and_order() {
        for (query, code, cause) in [
            ("value=%zz&prevIndex=x", 210, "invalid URL escape \"%zz\""),
            ("value=%a", 210, "invalid URL escape \"%a\""),
            ("a;b", 210, "invalid semicolon separator in query"),
            ("waitIndex=-1&prevIndex=", 203, "invalid value for \"prevIndex\""),
            ("waitIndex=+1", 203, "invalid value for \"waitIndex\""),
            ("dir=2&sorted=yes", 209, "invalid value for \"sorted\""),
            ("wait=true&prevValue=", 209, "\"wait\" can only be used with GET requests"),
            ("prevValue=&ttl=x", 201, "\"prevValue\" cannot be empty"),
            ("ttl=1.5&prevExist=x", 202, "invalid value for \"ttl\""),
            ("refresh=x&prevExist=", 209, "invalid value for prevExist"),
            ("refresh=", 209, "invalid value for refresh"),
            ("refresh=1&value=a", 211, "A value was provided on a refresh"),
            ("refresh=1&ttl=", 212, "No TTL value set"),
        ] {
            assert_eq!(read(query, ""), Err((code, cause.to_owned())), "{query}");
        }
    }

    #[test]
    fn unknown_and_repeated_parameters_are_not_kept() {
        let text = "a&ttl=1&b=2&".repeat(1000);
        let mut form = Form(Vec::new());
        form.add(text.as_bytes()).unwrap();
        assert_eq!((form.0.len(), form.get("ttl")), (1, Some(&b"1"[..])));
    }
}
