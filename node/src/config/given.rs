//! The options that were given, whoever gave them: a flag, a variable or a file.
//!
//! One rule holds for all three: the value decides. Two places may name one option as long as they
//! say the same.

use std::collections::BTreeMap;
use std::fmt;

use revd_server::fields::redact;

use super::options::{self, Standing, Today};
use super::value;
use super::{Error, Notice};

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A flag of this name.
    Flag(&'static str),
    /// An environment variable of this name.
    Variable(String),
    /// A key in the configuration file, with the keys of its sections, at this line.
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

/// A value as the settings are made from it, and its origin.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// Why an option cannot be added.
#[derive(Debug)]
pub(crate) enum Unfit {
    /// The value has a form that its kind does not have. The text says what is wanted.
    Value(String),
    /// The option contradicts another one.
    Refused(Error),
}

/// The options by name, and what is to be logged about them.
#[derive(Debug, Default)]
pub(crate) struct Given {
    values: BTreeMap<&'static str, Value>,
    pub(crate) notices: Vec<Notice>,
}

impl Given {
    /// Adds an option, which may have a name of an earlier etcd.
    pub(crate) fn add(
        &mut self,
        name: &'static str,
        text: &str,
        origin: Origin,
    ) -> Result<(), Unfit> {
        let name = match options::today(name) {
            Some(Today::Gate(gate)) => {
                let on = value::read(value::Kind::Switch, text).map_err(Unfit::Value)?;
                return self.add(GATES, &format!("{gate}={on}"), origin);
            }
            Some(Today::Value(option, value)) => {
                let on = value::read(value::Kind::Switch, text).map_err(Unfit::Value)?;
                return if on == "true" { self.add(option, value, origin) } else { Ok(()) };
            }
            Some(Today::Option(name)) => name,
            None => name,
        };
        let standing = options::look_up(name).expect("only names of the table are added");
        let kind = standing.kind();
        let mut text = value::read(kind, text).map_err(|reason| {
            // The reason may quote the value, or a fragment that no longer looks like a URL.
            Unfit::Value(value::read(kind, &redact::addresses(text)).err().unwrap_or(reason))
        })?;
        if ADDRESSES.contains(&name) {
            text = redact::addresses(&text).into_owned();
        }
        if matches!(standing, Standing::Ignored) {
            self.notices.push(Notice::IgnoredFlag(name.to_owned()));
            return Ok(());
        }
        let Some(before) = self.values.get_mut(name) else {
            self.values.insert(name, Value { text, origin });
            return Ok(());
        };
        if name == GATES {
            before.text = format!("{},{text}", before.text);
        } else if before.text != text {
            return Err(Unfit::Refused(match (&before.origin, origin) {
                (Origin::Flag(_), Origin::Variable(name)) => Error::Shadowed(name),
                (first, second) => Error::Contradiction {
                    first: format!("{first}={}", redact::value(name, &before.text)),
                    second: format!("{second}={}", redact::value(name, &text)),
                },
            }));
        }
        Ok(())
    }

    /// Takes out a switch that means something to the process alone.
    pub(crate) fn take_switch(&mut self, name: &str) -> bool {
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

/// Options with addresses whose userinfo is never used to log in. Its password is discarded at
/// once, so that no later error or `Debug` output can quote it. `discovery` is not among them: its
/// exact text determines the cluster id.
const ADDRESSES: [&str; 5] = [
    "initial-cluster",
    "follow",
    "discovery-endpoints",
    "discovery-proxy",
    "distributed-tracing-address",
];

/// The option whose values add up.
const GATES: &str = "feature-gates";
