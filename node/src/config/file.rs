//! `--config-file`: reads the options from a YAML file, or from JSON, which is valid YAML.
//!
//! As in etcd, a configuration file replaces all other flags and environment variables. A key is
//! either a flag name or one of etcd's nested keys. Keys are case-insensitive, and `_` may replace
//! `-`. An unknown key is ignored with a warning, unless `mistakes` rejects it. An empty value
//! leaves the option unset.

use std::path::Path;

use revd_files::unquote;
use revd_net::fields::redact;
use serde_json::{Map, Number, Value};

use super::option_values::{AddError, OptionValues, Origin};
use super::value::{self, Kind};
use super::{Error, Notice, Stop, file_text, mistakes, options};

/// The size limit for the file, far above any real configuration.
const FILE_BYTES_MAX: usize = 1 << 20;

/// etcd's nested keys: the dotted path of each, and the option that it sets.
const NESTED_KEYS: &[(&str, &str)] = &[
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

/// Reads the options from the file at `path`.
///
/// # Errors
/// [`Stop::Refused`], with the path and, for an invalid value, the line and the key.
pub(crate) fn read(path: &Path) -> Result<OptionValues, Stop> {
    parse(path, content(path)?.as_ref())
}

pub(super) fn content(path: &Path) -> Result<impl AsRef<[u8]> + use<>, Stop> {
    revd_files::read_text(path, FILE_BYTES_MAX)
        .map_err(|error| file_error(path, &error.to_string()))
}

pub(super) fn file_error(path: &Path, reason: &str) -> Stop {
    Stop::Refused(Error::File { path: path.display().to_string(), reason: one_line(reason) })
}

/// Parses the content of a file. `path` is used only in messages.
pub(super) fn parse(path: &Path, bytes: &[u8]) -> Result<OptionValues, Stop> {
    let unreadable = |reason: String| file_error(path, &reason);
    let text = file_text::decode(bytes).map_err(unreadable)?;
    let mut options = serde_saphyr::Options::default();
    // As in etcd, and as with a repeated flag.
    options.duplicate_keys = serde_saphyr::DuplicateKeyPolicy::LastWins;
    // Empty documents are left out, such as the one after a last line of `---`.
    let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| unreadable(syntax_error(&error, text)))?;
    let mut file = FileParser { path, text, values: OptionValues::default() };
    file.values.notices.push(Notice::ConfigFile(path.display().to_string()));
    match &documents[..] {
        [] => file.values.notices.push(Notice::EmptyFile(path.display().to_string())),
        [Value::Object(keys)] => file.add_all("", keys)?,
        [Value::String(line)] if line.contains('=') => {
            let reason = "it looks like an environment file (NAME=value), but must be YAML \
                          (name: value)";
            return Err(unreadable(reason.to_owned()));
        }
        [_, _, ..] => {
            let reason = "it has several YAML documents; remove the `---` between them";
            return Err(unreadable(reason.to_owned()));
        }
        _ => return Err(unreadable("it is not a YAML mapping of keys to values".to_owned())),
    }
    Ok(file.values)
}

/// The YAML parser's error message, unless it could quote a password, as it does for `password:
/// *word`.
fn syntax_error(error: &serde_saphyr::Error, text: &str) -> String {
    let number = error.location().map_or(0, |location| location.line() as usize);
    let line = number.checked_sub(1).and_then(|index| text.lines().nth(index)).unwrap_or_default();
    if line.rsplit_once(':').is_some_and(|(keys, _)| keys.split(':').any(redact::is_secret)) {
        return format!("line {number} is not valid YAML; put the password in quotes");
    }
    error.without_snippet().render_with_formatter(&serde_saphyr::UserMessageFormatter)
}

/// A copy of `value` without passwords, for use in error messages.
fn redacted(key: &str, value: &Value) -> Value {
    match value {
        // The operator may have written `name:password` as the value of the `auth` section.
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

/// Collects the option values of one parsed file.
struct FileParser<'a> {
    path: &'a Path,
    text: &'a str,
    values: OptionValues,
}

impl FileParser<'_> {
    /// Adds all keys of a section. The top level is the section with an empty name.
    fn add_all(&mut self, section: &str, keys: &Map<String, Value>) -> Result<(), Stop> {
        for (key, value) in keys {
            let key = if section.is_empty() { key.clone() } else { format!("{section}.{key}") };
            self.add(&key, value)?;
        }
        Ok(())
    }

    /// Adds one key, recursively if it is a section.
    fn add(&mut self, key: &str, value: &Value) -> Result<(), Stop> {
        let name = canonical_key(key);
        if is_section(&name) {
            return match value {
                Value::Null => Ok(()),
                Value::Object(keys) => self.add_all(key, keys),
                other => {
                    let other = redacted(&name, other);
                    Err(self.key_error(
                        key,
                        format!("expected a section with nested keys, found {other}"),
                    ))
                }
            };
        }
        let Some(option) = option_of(&name) else {
            // Without a space after the colon, YAML makes the value part of the key, so the key may
            // contain a password.
            let key = match key.split_once([':', '=']) {
                Some((name, text)) => format!("{name}:{}", redact::value(name, text)),
                None => key.to_owned(),
            };
            let is_empty = value.is_null() || value.as_str() == Some("");
            let is_off = is_empty || value.as_bool() == Some(false);
            if name.contains("transport-security.") && !is_off {
                let section = name.split('.').next().unwrap_or_default();
                let known =
                    NESTED_KEYS.iter().filter_map(|it| it.0.strip_prefix(section)?.get(1..));
                let known = Vec::from_iter(known).join(", ");
                return Err(self.key_error(&key, format!("unknown key; this section has {known}")));
            }
            let meant =
                meant(&name).filter(|it| !(is_empty || is_off && mistakes::is_protection(it)));
            self.values.notices.push(Notice::UnknownKey { key, meant });
            return Ok(());
        };
        let kind = options::kind(option);
        let line = file_text::line_of(self.text, key);
        let found = text_of(kind, value, line.map_or("", |(_, line)| line));
        let Some(text) = found.map_err(|reason| self.key_error(key, reason))? else {
            return Ok(());
        };
        let count = text.strip_suffix("ns").and_then(|count| count.parse::<u64>().ok());
        let is_tiny = count.is_some_and(|count| (1..1_000_000).contains(&count));
        if kind == Kind::Duration && is_tiny && !value.to_string().contains("ns") {
            self.values.notices.push(Notice::Nanoseconds(format!("{key}: {value}")));
        }
        let origin =
            Origin::Key { line: line.map_or(0, |(number, _)| number), key: key.to_owned() };
        self.values.add(option, &text, origin).map_err(|error| match error {
            AddError::Conflict(error) => Stop::Refused(error),
            AddError::InvalidValue(reason) => {
                self.key_error(key, format!("found {}; {reason}", redacted(option, value)))
            }
        })
    }

    fn key_error(&self, key: &str, reason: String) -> Stop {
        let mut path = self.path.display().to_string();
        if let Some((line, _)) = file_text::line_of(self.text, key) {
            path = format!("{path}, line {line}");
        }
        Stop::Refused(Error::Key { path, key: key.to_owned(), reason: one_line(&reason) })
    }
}

/// The key in etcd's spelling: lower case, with dashes between the words.
fn canonical_key(key: &str) -> String {
    key.trim().trim_start_matches('-').to_lowercase().replace(['_', ' '], "-")
}

/// Whether `key` is a section, which contains other keys.
fn is_section(key: &str) -> bool {
    let inner =
        |(path, _): &(&str, &str)| path.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'));
    NESTED_KEYS.iter().any(inner)
}

/// The option that `key` sets. A nested option can also be set at the top level, by its flag name.
fn option_of(key: &str) -> Option<&'static str> {
    let in_section = NESTED_KEYS.iter().find(|(path, _)| *path == key).map(|(_, name)| *name);
    let by_name = || options::names().find(|name| *name == key);
    in_section.or_else(by_name).filter(|name| !matches!(*name, "config-file" | "version"))
}

/// The option or section that an unknown key is a misspelling of, if any.
fn meant(key: &str) -> Option<&'static str> {
    let sections = NESTED_KEYS.iter().filter_map(|(path, _)| path.split('.').next());
    let known = options::names().chain(NESTED_KEYS.iter().map(|(path, _)| *path)).chain(sections);
    mistakes::intended(key.split([':', '=']).next().unwrap_or(key), known)
}

/// Converts a YAML value to the text that a flag would have, or to `None` if it is empty. `line` is
/// the source line that contains the key.
fn text_of(kind: Kind, value: &Value, line: &str) -> Result<Option<String>, String> {
    let text = match value {
        Value::Null => return Ok(None),
        Value::String(text) if unquote(text).is_empty() => return Ok(None),
        // A quoted number is nanoseconds, like an unquoted one.
        Value::String(text) if kind == Kind::Duration => match unquote(text).parse::<u64>() {
            Ok(number) => return nanoseconds(&number.into()).map(Some),
            Err(_) => text.clone(),
        },
        Value::String(text) => text.clone(),
        Value::Bool(on) if kind == Kind::Bool => on.to_string(),
        Value::Number(number) if kind == Kind::Duration => return nanoseconds(number).map(Some),
        Value::Number(_) | Value::Bool(_) => {
            // Parsing a number or a boolean can change its text: 1.10 and 1.1 are the same number,
            // but different member names.
            let text = value.to_string();
            let words = |c: char| !c.is_ascii_alphanumeric() && !".+-_".contains(c);
            let is_verbatim = line.split(words).any(|word| word == text);
            if matches!(kind, Kind::Text | Kind::Secret | Kind::List) && !is_verbatim {
                return Err(format!(
                    "YAML reads this value as {}; put it in quotes to keep its spelling",
                    value::masked(kind, &text)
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
            return Err(format!("found {value}; {}", value::expectation(kind)));
        }
    };
    Ok(Some(text))
}

/// Reads a duration without a unit as nanoseconds, as etcd does in its configuration file.
fn nanoseconds(number: &Number) -> Result<String, String> {
    let count = number.as_u64().or_else(|| {
        let float = number.as_f64().filter(|float| float.fract() == 0.0 && *float >= 0.0)?;
        (float < 9e18).then_some(float as u64)
    });
    match count {
        Some(count) => Ok(format!("{count}ns")),
        None => Err(format!("found {number}; {}", value::expectation(Kind::Duration))),
    }
}

/// Joins an error message into one line. The YAML parser's messages may span several.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_in_a_section_sets_an_option() {
        for (path, name) in NESTED_KEYS {
            assert!(options::look_up(name).is_some(), "{path} sets no option");
            assert_eq!(option_of(path), Some(*name));
        }
        assert_eq!(option_of("config-file"), None);
        assert!(is_section("discovery-config.client") && !is_section("discovery"));
    }
}
