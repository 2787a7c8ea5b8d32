//! Redacts passwords in command lines, option values and URLs.
//!
//! URLs are not parsed, because a malformed URL that is quoted in an error may still have a
//! password.

use std::borrow::Cow;

/// What is shown instead of a password.
const HIDDEN: &str = "***";

/// Redacts the passwords in a command line, in both `--flag=value` and `--flag value` form.
pub fn arguments(arguments: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut previous = String::new();
    let redact = |argument: String| {
        let flag = std::mem::replace(&mut previous, argument.clone());
        let name = if flag.starts_with('-') && !flag.contains('=') { &*flag } else { "" };
        match argument.split_once('=') {
            Some((own, text)) if own.starts_with('-') && !is_secret(name) => {
                format!("{own}={}", value(own, text))
            }
            _ => value(name, &argument).into_owned(),
        }
    };
    arguments.into_iter().map(redact).collect()
}

/// Whether a flag, variable or key holds a password. This is decided by the name, so that it also
/// covers misspelled options and those of other tools, such as `ETCD_ROOT_PASSWORD`.
#[must_use]
pub fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["pass", "pwd", "secret"].iter().any(|part| name.contains(part)) && !name.ends_with("file")
}

/// The value of the flag, variable or key `name`, without passwords.
#[must_use]
pub fn value<'a>(name: &str, text: &'a str) -> Cow<'a, str> {
    if is_secret(name) && !text.is_empty() {
        return Cow::Borrowed(HIDDEN);
    }
    match text.split_once(':') {
        // etcdctl's form, `--user name:password`.
        Some((user, _)) if name.to_ascii_lowercase().ends_with("user") => {
            Cow::Owned(format!("{user}:{HIDDEN}"))
        }
        _ => addresses(text),
    }
}

/// A list of addresses, with or without schemes, with `user:***@` for each `user:password@`.
#[must_use]
pub fn addresses(text: &str) -> Cow<'_, str> {
    userinfo(text, true)
}

/// Like [`addresses`] for free text, in which only what follows `://` counts as an address.
#[must_use]
pub fn urls(text: &str) -> Cow<'_, str> {
    userinfo(text, false)
}

fn userinfo(text: &str, mut is_address: bool) -> Cow<'_, str> {
    if !text.contains('@') {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for part in text.split_inclusive("://") {
        if is_address {
            push_addresses(&mut shown, part);
        } else {
            shown.push_str(part);
        }
        // Paths may contain `:` and `@`.
        is_address = !["unix://", "unixs://", "file://"].iter().any(|path| part.ends_with(path));
    }
    Cow::Owned(shown)
}

/// A comma separates addresses, unless it is followed by the rest of a password.
fn push_addresses(shown: &mut String, addresses: &str) {
    let mut password_start = None;
    for item in addresses.split_inclusive(',') {
        let end = item.rfind('@');
        if let Some(colon) = item[..end.unwrap_or(item.len())].find(':') {
            password_start = Some(shown.len() + colon + 1);
        }
        shown.push_str(item);
        if let (Some(start), Some(end)) = (password_start, end) {
            shown.replace_range(start..shown.len() - item.len() + end, HIDDEN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_in_addresses_are_hidden_and_the_rest_is_kept() {
        for (text, shown) in [
            ("http://u:pw@a:1/x", "http://u:***@a:1/x"),
            ("u:pw@a:1", "u:***@a:1"),
            ("http://u:p@/ é:#@a:1", "http://u:***@a:1"),
            ("http://u:1,2,3@a:1", "http://u:***@a:1"),
            ("a:1,u:pw@b:2,c:3,v:pw@d", "a:1,u:***@b:2,c:3,v:***@d"),
            ("m=http://a:1,n=https://u:pw@b:2", "m=http://a:1,n=https://u:***@b:2"),
            ("http://u:pw@a:1 http://u:pw@b:2", "http://u:***@a:1 http://u:***@b:2"),
        ] {
            assert_eq!(addresses(text), shown);
        }
        for text in ["http://a:1,http://b:2", "unix://a:1@b", "/var/lib/revd@1", "http://u@a:1"] {
            assert_eq!(addresses(text), text);
        }
        assert_eq!(urls("user: a@b: no http://u:pw@a"), "user: a@b: no http://u:***@a");
    }

    #[test]
    fn passwords_in_arguments_are_hidden_in_both_forms() {
        for (line, shown) in [
            ("--a-password=x=y --name=n", "--a-password=*** --name=n"),
            ("-a-password -x=y z", "-a-password *** z"),
            ("--a-password-file f --user u:pw", "--a-password-file f --user u:***"),
            ("follow u:p=w@a --b=http://u:pw@a", "follow u:***@a --b=http://u:***@a"),
        ] {
            assert_eq!(arguments(line.split(' ').map(str::to_owned)).join(" "), shown);
        }
    }
}
