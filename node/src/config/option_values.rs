//! Collects option values from flags, environment variables or a configuration file.
//!
//! An option may be set more than once, for example by a flag and a variable, if all values are
//! equal after normalization.

use std::collections::BTreeMap;
use std::fmt;

use revd_net::fields::redact;

use super::options::{self, Replacement, Support};
use super::value;
use super::{Error, Notice};

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The flag with this name.
    Flag(&'static str),
    /// The environment variable with this name.
    Variable(String),
    /// A key in the configuration file: its line number and its dotted path.
    Key { line: usize, key: String },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => write!(f, "--{name}"),
            Self::Variable(name) => f.write_str(name),
            Self::Key { line, key } => write!(f, "{key} (line {line})"),
        }
    }
}

/// A normalized value and its origin.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// Why a value cannot be added.
#[derive(Debug)]
pub(crate) enum AddError {
    /// The value is invalid for the option's kind. The text describes the expected format.
    InvalidValue(String),
    /// The option already has a different value.
    Conflict(Error),
}

/// The options that are set, by name, and the notices to log about them.
#[derive(Debug, Default)]
pub(crate) struct OptionValues {
    values: BTreeMap<&'static str, Value>,
    pub(crate) notices: Vec<Notice>,
}

impl OptionValues {
    /// Validates and adds a value. A legacy name is translated to its replacement.
    pub(crate) fn add(
        &mut self,
        name: &'static str,
        text: &str,
        origin: Origin,
    ) -> Result<(), AddError> {
        let name = match options::replacement(name) {
            Some(Replacement::Gate(gate)) => {
                let on =
                    value::normalize(value::Kind::Bool, text).map_err(AddError::InvalidValue)?;
                return self.add(GATES, &format!("{gate}={on}"), origin);
            }
            Some(Replacement::Value(option, value)) => {
                let on =
                    value::normalize(value::Kind::Bool, text).map_err(AddError::InvalidValue)?;
                return if on == "true" { self.add(option, value, origin) } else { Ok(()) };
            }
            Some(Replacement::Option(name)) => name,
            None => name,
        };
        let support =
            options::look_up(name).expect("callers pass only names from the option tables");
        let kind = support.kind();
        let mut text = value::normalize(kind, text).map_err(|reason| {
            // The error may quote the value, or a fragment that can no longer be recognized as a
            // URL and redacted. So prefer the error for the redacted value.
            AddError::InvalidValue(
                value::normalize(kind, &redact::addresses(text)).err().unwrap_or(reason),
            )
        })?;
        if ADDRESS_OPTIONS.contains(&name) {
            text = redact::addresses(&text).into_owned();
        }
        if matches!(support, Support::Ignored) {
            self.notices.push(Notice::IgnoredFlag(name.to_owned()));
            return Ok(());
        }
        let Some(existing) = self.values.get_mut(name) else {
            self.values.insert(name, Value { text, origin });
            return Ok(());
        };
        if name == GATES {
            existing.text = format!("{},{text}", existing.text);
        } else if existing.text != text {
            return Err(AddError::Conflict(match (&existing.origin, origin) {
                (Origin::Flag(_), Origin::Variable(name)) => Error::Shadowed(name),
                (first, second) => Error::Contradiction {
                    first: format!("{first}={}", redact::value(name, &existing.text)),
                    second: format!("{second}={}", redact::value(name, &text)),
                },
            }));
        }
        Ok(())
    }

    /// Replaces values by those of a file that adds to the other sources.
    pub(crate) fn override_with(&mut self, file: Self) {
        self.values.extend(file.values);
        let applies = |it: &Notice| !matches!(it, Notice::ConfigFile(_) | Notice::EmptyFile(_));
        self.notices.extend(file.notices.into_iter().filter(applies));
    }

    /// Removes a boolean option that selects an action, such as `--version`, and returns its value.
    pub(crate) fn take_bool(&mut self, name: &str) -> bool {
        self.values.remove(name).is_some_and(|value| value.text == "true")
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.text.as_str())
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.values.iter().map(|(name, value)| (*name, value))
    }

    pub(crate) fn origin(&self, name: &str) -> Option<&Origin> {
        self.values.get(name).map(|value| &value.origin)
    }
}

/// Options with addresses whose userinfo is never used to authenticate. A password in it is
/// discarded immediately, so that no later error or `Debug` output can leak it. `discovery` is not
/// listed, because its exact text determines the cluster ID.
const ADDRESS_OPTIONS: [&str; 5] = [
    "initial-cluster",
    "follow",
    "discovery-endpoints",
    "discovery-proxy",
    "distributed-tracing-address",
];

/// The only option whose values accumulate.
const GATES: &str = "feature-gates";
