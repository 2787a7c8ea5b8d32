//! `--config-file`: reads the options from a YAML file. JSON will do, because it is valid YAML.
//!
//! If there is a file, flags and variables do not count, as in etcd: the file has all settings. Its
//! keys are the names of the flags, or etcd's keys in sections, in any letter case and with `_` or
//! `-`. A key that names no option is ignored with a warning. An empty value sets nothing.

use std::path::Path;

use revd_server::fields::redact;
use serde_json::{Map, Number, Value};

use super::given::{Given, Origin, Unfit};
use super::value::{self, Kind, bare};
use super::{Error, Notice, Stop, options, text};

/// The largest file that is read, in bytes. Settings are never as long.
const LARGEST: u64 = 1 << 20;

/// Options whose keys are in sections: the path of the key, and the name of the option.
const IN_SECTIONS: &[(&str, &str)] = &[
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    ("discovery-config.client.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client.request-timeout", "discovery-request-timeout"),
    ("discovery-config.client.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure.insecure-transport", "discovery-insecure-transport"),
    (
        "discovery-config.client.secure.insecure-skip-tls-verify",
        "discovery-insecure-skip-tls-verify",
    ),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    ("discovery-config.client.auth.username", "discovery-user"),
    ("discovery-config.client.auth.password", "discovery-password"),
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    ("client-transport-security.client-cert-file", "client-cert-file"),
    ("client-transport-security.client-key-file", "client-key-file"),
    ("client-transport-security.client-cert-auth", "client-cert-auth"),
    ("client-transport-security.trusted-ca-file", "trusted-ca-file"),
    ("client-transport-security.auto-tls", "auto-tls"),
    ("client-transport-security.allowed-cn", "client-cert-allowed-cn"),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    ("peer-transport-security.client-cert-file", "peer-client-cert-file"),
    ("peer-transport-security.client-key-file", "peer-client-key-file"),
    ("peer-transport-security.client-cert-auth", "peer-client-cert-auth"),
    ("peer-transport-security.trusted-ca-file", "peer-trusted-ca-file"),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.skip-client-san-verification", "peer-skip-client-san-verification"),
];

/// Reads the options that a file sets.
///
/// # Errors
/// [`Stop::Refused`], with the file, the line and the key.
pub(crate) fn read(path: &Path) -> Result<Given, Stop> {
    let unreadable = |reason: String| file_error(path, &reason);
    let size = std::fs::metadata(path).map_err(|error| unreadable(error.to_string()))?.len();
    if size > LARGEST {
        return Err(unreadable(format!("it has {size} bytes; at most {LARGEST} are read")));
    }
    let bytes = std::fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    parse(path, &bytes)
}

fn file_error(path: &Path, reason: &str) -> Stop {
    Stop::Refused(Error::File { path: path.display().to_string(), reason: one_line(reason) })
}

/// Parses the content of a file. The path is only for messages.
pub(super) fn parse(path: &Path, bytes: &[u8]) -> Result<Given, Stop> {
    let unreadable = |reason: String| file_error(path, &reason);
    let text = text::decode(bytes).map_err(unreadable)?;
    let value: Value =
        serde_saphyr::from_str(&text).map_err(|error| unreadable(syntax_error(&error, &text)))?;
    let mut file = File { path, text: &text, given: Given::default() };
    file.given.notices.push(Notice::ConfigFile(path.display().to_string()));
    match &value {
        Value::Null => file.given.notices.push(Notice::EmptyFile(path.display().to_string())),
        Value::Object(keys) => file.add_all("", keys)?,
        Value::String(line) if line.contains('=') => {
            let reason = "its lines have the form NAME=value. Such a file is for the service \
                          manager or the shell; here, write name: value";
            return Err(unreadable(reason.to_owned()));
        }
        _ => return Err(unreadable("it holds no keys with values".to_owned())),
    }
    Ok(file.given)
}

/// The parser's message, unless it could quote a password, as it does for `password: *word`.
fn syntax_error(error: &serde_saphyr::Error, text: &str) -> String {
    let number = error.location().map_or(0, |location| location.line() as usize);
    let line = number.checked_sub(1).and_then(|index| text.lines().nth(index)).unwrap_or_default();
    if line.rsplit_once(':').is_some_and(|(keys, _)| keys.split(':').any(redact::is_secret)) {
        return format!(
            "line {number} is not valid YAML; give the password once, and put it in quotes"
        );
    }
    error.without_snippet().to_string()
}

/// The value of a key as an error may quote it.
fn redacted(key: &str, value: &Value) -> Value {
    match value {
        // The section `auth` may have been mistaken for `name:password`.
        _ if redact::is_secret(key)
            || key.ends_with("auth") && value.is_string() && is_section(key) =>
        {
            "***".into()
        }
        Value::String(text) => redact::value(key, text).into(),
        Value::Array(items) => items.iter().map(|item| redacted(key, item)).collect(),
        Value::Object(keys) => {
            keys.iter().map(|(key, value)| (key.clone(), redacted(key, value))).collect()
        }
        other => other.clone(),
    }
}

/// A file that is being read.
struct File<'a> {
    path: &'a Path,
    text: &'a str,
    given: Given,
}

impl File<'_> {
    /// Reads the keys of a section, or of the whole file if the section has no name.
    fn add_all(&mut self, section: &str, keys: &Map<String, Value>) -> Result<(), Stop> {
        for (key, value) in keys {
            let key = if section.is_empty() { key.clone() } else { format!("{section}.{key}") };
            self.add(&key, value)?;
        }
        Ok(())
    }

    /// Reads one key, or all keys of a section.
    fn add(&mut self, key: &str, value: &Value) -> Result<(), Stop> {
        let name = known_form(key);
        if is_section(&name) {
            return match value {
                Value::Null => Ok(()),
                Value::Object(keys) => self.add_all(key, keys),
                other => {
                    let other = redacted(&name, other);
                    Err(self
                        .wrong(key, format!("it is a section with keys of its own, not {other}")))
                }
            };
        }
        let Some(option) = option_of(&name) else {
            // Without a space after the colon, YAML takes the value for a part of the key.
            let key = match key.split_once([':', '=']) {
                Some((name, text)) => format!("{name}:{}", redact::value(name, text)),
                None => key.to_owned(),
            };
            self.given.notices.push(Notice::UnknownKey(key));
            return Ok(());
        };
        let kind = options::kind(option);
        let line = text::line_of(self.text, key);
        let found = text_of(kind, value, line.map_or("", |(_, line)| line));
        let Some(text) = found.map_err(|reason| self.wrong(key, reason))? else { return Ok(()) };
        let count = text.strip_suffix("ns").and_then(|count| count.parse::<u64>().ok());
        let is_tiny = count.is_some_and(|count| (1..1_000_000).contains(&count));
        if kind == Kind::Duration && is_tiny && !value.to_string().contains("ns") {
            self.given.notices.push(Notice::Nanoseconds(format!("{key}: {value}")));
        }
        let origin =
            Origin::Key { line: line.map_or(0, |(number, _)| number), key: key.to_owned() };
        self.given.add(option, &text, origin).map_err(|unfit| match unfit {
            Unfit::Refused(error) => Stop::Refused(error),
            Unfit::Value(reason) => {
                self.wrong(key, format!("found {}; {reason}", redacted(option, value)))
            }
        })
    }

    fn wrong(&self, key: &str, reason: String) -> Stop {
        let mut path = self.path.display().to_string();
        if let Some((line, _)) = text::line_of(self.text, key) {
            path = format!("{path}, line {line}");
        }
        Stop::Refused(Error::Key { path, key: key.to_owned(), reason: one_line(&reason) })
    }
}

/// The key with etcd's spelling: small letters, with dashes between the words.
fn known_form(key: &str) -> String {
    key.trim().trim_start_matches('-').to_lowercase().replace(['_', ' '], "-")
}

/// Whether a key is a section with further keys.
fn is_section(key: &str) -> bool {
    let inner =
        |(path, _): &(&str, &str)| path.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'));
    IN_SECTIONS.iter().any(inner)
}

/// The option that a key sets. Options in sections can also be named as their flags.
fn option_of(key: &str) -> Option<&'static str> {
    let in_section = IN_SECTIONS.iter().find(|(path, _)| *path == key).map(|(_, name)| *name);
    let by_name = || options::names().find(|name| *name == key);
    in_section.or_else(by_name).filter(|name| !matches!(*name, "config-file" | "version"))
}

/// The value as text, as a flag would have it; `None` if it sets nothing. `line` is the line of the
/// file that has the key.
fn text_of(kind: Kind, value: &Value, line: &str) -> Result<Option<String>, String> {
    let text = match value {
        Value::Null => return Ok(None),
        Value::String(text) if bare(text).is_empty() => return Ok(None),
        // A number in quotes means what it means without them.
        Value::String(text) if kind == Kind::Duration => match bare(text).parse::<u64>() {
            Ok(number) => return nanoseconds(&number.into()).map(Some),
            Err(_) => text.clone(),
        },
        Value::String(text) => text.clone(),
        Value::Bool(on) if kind == Kind::Switch => on.to_string(),
        Value::Number(number) if kind == Kind::Duration => return nanoseconds(number).map(Some),
        Value::Number(_) | Value::Bool(_) => {
            // The parser has read a number or a truth value, and may have changed its text: 1.10 is
            // the same number as 1.1, but another name.
            let text = value.to_string();
            let words = |c: char| !c.is_ascii_alphanumeric() && !".+-_".contains(c);
            let is_verbatim = line.split(words).any(|word| word == text);
            if matches!(kind, Kind::Text | Kind::Secret | Kind::List) && !is_verbatim {
                return Err(format!(
                    "found {}, which may be written otherwise; put it in quotes",
                    value::shown(kind, &text)
                ));
            }
            text
        }
        Value::Array(items) if matches!(kind, Kind::List | Kind::Urls | Kind::Text) => {
            let texts = items.iter().map(|item| text_of(Kind::Text, item, line));
            let texts: Vec<Option<String>> = texts.collect::<Result<_, _>>()?;
            let texts: Vec<String> = texts.into_iter().flatten().collect();
            if texts.is_empty() {
                return Ok(None);
            }
            texts.join(",")
        }
        Value::Array(_) | Value::Object(_) => {
            let value = if kind == Kind::Secret { "***".into() } else { redacted("", value) };
            return Err(format!("found {value}; {}", value::wanted(kind)));
        }
    };
    Ok(Some(text))
}

/// A duration without a unit counts nanoseconds, as in etcd's files.
fn nanoseconds(number: &Number) -> Result<String, String> {
    let count = number.as_u64().or_else(|| {
        let float = number.as_f64().filter(|float| float.fract() == 0.0 && *float >= 0.0)?;
        (float < 9e18).then_some(float as u64)
    });
    match count {
        Some(count) => Ok(format!("{count}ns")),
        None => Err(format!("found {number}; {}", value::wanted(Kind::Duration))),
    }
}

/// The explanation of a mistake in one line. The parser may draw it over several lines.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_in_a_section_sets_an_option() {
        for (path, name) in IN_SECTIONS {
            assert!(options::look_up(name).is_some(), "{path} sets no option");
            assert_eq!(option_of(path), Some(*name));
        }
        assert_eq!(option_of("config-file"), None);
        assert!(is_section("discovery-config.client") && !is_section("discovery"));
    }
}
