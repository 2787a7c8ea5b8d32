//! The types that describe an option, and lookup by name. The options themselves are listed in
//! `table`, `no_effect` and `legacy`.
//!
//! Flags, environment variables, the configuration file, the help and the flag reference all use
//! these tables, so they always cover the same options.

use std::time::Duration;

use revd_net::fields::parse_duration as duration;
use revd_server::Config;
use revd_server::config::{UrlError, Urls};

use super::legacy::{DEBUG_FLAG, IGNORED, LEGACY_GATE_FLAGS, RENAMED};
use super::no_effect::NO_EFFECT;
use super::table;
use super::value::{Kind, boolean};

/// The field that an option sets in `C`, the configuration of the server or of a proxy. The variant
/// also determines how the value is parsed.
pub(crate) enum Field<C> {
    Text(fn(&mut C) -> &mut String),
    Urls(fn(&mut C) -> &mut Urls),
    List(fn(&mut C) -> &mut Vec<String>),
    /// A `u32`. The kind determines which units are accepted.
    Number(Kind, fn(&mut C) -> &mut u32),
    Integer(fn(&mut C) -> &mut i32),
    Bytes(fn(&mut C) -> &mut i64),
    Duration(fn(&mut C) -> &mut Duration),
    /// A duration for which a plain number means milliseconds.
    Milliseconds(fn(&mut C) -> &mut Duration),
    Bool(fn(&mut C) -> &mut bool),
    /// No field is set directly: other code interprets the value, usually together with other
    /// options.
    Custom(Kind),
}

impl<C> Field<C> {
    pub(crate) const fn kind(&self) -> Kind {
        match *self {
            Self::Text(_) => Kind::Text,
            Self::Urls(_) => Kind::Urls,
            Self::List(_) => Kind::List,
            Self::Number(kind, _) | Self::Custom(kind) => kind,
            Self::Integer(_) => Kind::Integer,
            Self::Bytes(_) => Kind::Bytes,
            Self::Duration(_) => Kind::Duration,
            Self::Milliseconds(_) => Kind::Milliseconds,
            Self::Bool(_) => Kind::Bool,
        }
    }

    /// Stores a normalized value in `config`. The value has been validated, so other kinds than
    /// URLs report no error.
    pub(crate) fn set(&self, config: &mut C, text: &str) -> Result<(), UrlError> {
        match self {
            Self::Text(field) => text.clone_into(field(config)),
            Self::Urls(field) => *field(config) = Urls::parse(text)?,
            Self::List(field) => {
                *field(config) =
                    text.split(',').filter(|t| !t.is_empty()).map(Into::into).collect();
            }
            Self::Number(_, field) => replace(field(config), text.parse().ok()),
            Self::Integer(field) => replace(field(config), text.parse().ok()),
            Self::Bytes(field) => replace(field(config), text.parse().ok()),
            Self::Duration(field) => {
                replace(field(config), duration(text).map(Duration::from_nanos));
            }
            Self::Milliseconds(field) => {
                replace(field(config), text.parse().ok().map(Duration::from_millis));
            }
            Self::Bool(field) => replace(field(config), boolean(text)),
            Self::Custom(_) => {}
        }
        Ok(())
    }

    /// The field's value as text, or `None` for [`Field::Custom`].
    pub(crate) fn show(&self, config: &mut C) -> Option<String> {
        Some(match self {
            Self::Text(field) => field(config).clone(),
            Self::Urls(field) => field(config).to_string(),
            Self::List(field) => field(config).join(","),
            Self::Number(_, field) => field(config).to_string(),
            Self::Integer(field) => field(config).to_string(),
            Self::Bytes(field) => field(config).to_string(),
            Self::Duration(field) => format!("{:?}", field(config)),
            Self::Milliseconds(field) => field(config).as_millis().to_string(),
            Self::Bool(field) => field(config).to_string(),
            Self::Custom(_) => return None,
        })
    }
}

fn replace<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

/// An option that revd supports.
pub(crate) struct OptionSpec<C = Config> {
    pub(crate) name: &'static str,
    pub(crate) field: Field<C>,
    /// The default as shown in the help. The effective default is in `Config::default()`.
    pub(crate) default: &'static str,
    pub(crate) group: &'static str,
    pub(crate) help: &'static str,
    /// Whether etcd has no flag with this name.
    pub(crate) is_revd_only: bool,
    /// Whether SIGHUP changes it: it is the log level, or sets a field of `Config::reloadable`.
    pub(crate) is_reloaded: bool,
}

impl OptionSpec {
    /// Marks an option for which etcd has no flag.
    pub(crate) const fn revd_only(self) -> Self {
        Self { is_revd_only: true, ..self }
    }

    /// Marks an option that the running process adopts.
    pub(crate) const fn reloaded(self) -> Self {
        Self { is_reloaded: true, ..self }
    }
}

/// Builds a row of the option table.
pub(crate) const fn option<C>(
    group: &'static str,
    name: &'static str,
    field: Field<C>,
    default: &'static str,
    help: &'static str,
) -> OptionSpec<C> {
    OptionSpec { name, field, default, group, help, is_revd_only: false, is_reloaded: false }
}

/// Why an etcd option has no effect in revd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoEffect {
    /// revd does not need it.
    NotNeeded,
    /// The feature is not implemented, and a member works correctly without it.
    NotImplemented,
}

/// An etcd option that revd accepts, but that has no effect.
pub(crate) struct NoEffectOption {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// etcd's default, normalized. It causes no warning, and neither do `false` and an empty value.
    pub(crate) default: &'static str,
    pub(crate) category: NoEffect,
    /// Why the option has no effect, for the flag reference.
    pub(crate) reason: &'static str,
}

/// How revd treats an option.
#[derive(Clone, Copy)]
pub(crate) enum Support {
    /// The option has an effect.
    Supported(&'static OptionSpec),
    /// The option is accepted, with a warning unless it has its default value.
    NoEffect(&'static NoEffectOption),
    /// The option is a boolean flag that etcd also ignores.
    Ignored,
}

impl Support {
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Supported(option) => option.field.kind(),
            Self::NoEffect(option) => option.kind,
            Self::Ignored => Kind::Bool,
        }
    }
}

/// Looks up an option by its current name.
pub(crate) fn look_up(name: &str) -> Option<Support> {
    let supported = table::options().find(|option| option.name == name).map(Support::Supported);
    let no_effect = || NO_EFFECT.iter().find(|option| option.name == name).map(Support::NoEffect);
    supported.or_else(no_effect).or_else(|| IGNORED.contains(&name).then_some(Support::Ignored))
}

/// What replaces an option of an earlier etcd release.
pub(crate) enum Replacement {
    /// The option with this name.
    Option(&'static str),
    /// The feature gate with this name.
    Gate(&'static str),
    /// An option and the value that it gets if the legacy flag is true.
    Value(&'static str, &'static str),
}

/// The replacement for a legacy name, or `None` if `name` is not one.
pub(crate) fn replacement(name: &str) -> Option<Replacement> {
    let find = |pairs: &[(&str, &'static str)]| {
        pairs.iter().find(|(old, _)| *old == name).map(|(_, new)| *new)
    };
    let (flag, option, value) = DEBUG_FLAG;
    if name == flag {
        return Some(Replacement::Value(option, value));
    }
    find(RENAMED)
        .map(Replacement::Option)
        .or_else(|| find(LEGACY_GATE_FLAGS).map(Replacement::Gate))
}

/// The kind of an option's value. `name` may be a legacy name.
pub(crate) fn kind(name: &str) -> Kind {
    match replacement(name) {
        Some(Replacement::Gate(_) | Replacement::Value(..)) => Kind::Bool,
        Some(Replacement::Option(name)) => kind(name),
        None => look_up(name).map_or(Kind::Text, Support::kind),
    }
}

/// The name of the environment variable for an option.
pub(crate) fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_uppercase().replace('-', "_"))
}

/// The names of all accepted options, including legacy names.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    let old = RENAMED.iter().chain(LEGACY_GATE_FLAGS).map(|(old, _)| *old);
    let no_effect = NO_EFFECT.iter().map(|option| option.name);
    table::options()
        .map(|option| option.name)
        .chain(no_effect)
        .chain(IGNORED.iter().copied())
        .chain(old)
        .chain([DEBUG_FLAG.0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_name_is_listed_twice() {
        let mut seen = BTreeSet::new();
        for name in names() {
            assert!(seen.insert(name), "{name} is listed twice");
        }
    }

    #[test]
    fn renamed_options_have_an_existing_replacement() {
        for (old, new) in RENAMED {
            assert!(look_up(old).is_none(), "{old}");
            assert!(look_up(new).is_some(), "{old} leads to {new}, which is no option");
        }
    }

    #[test]
    fn exactly_the_secret_options_are_redacted() {
        for name in names() {
            let is_redacted = revd_net::fields::redact::is_secret(name);
            assert_eq!(is_redacted, kind(name) == Kind::Secret, "{name}");
        }
    }

    #[test]
    fn variable_names_are_derived_from_option_names() {
        assert_eq!(variable("listen-client-urls"), "ETCD_LISTEN_CLIENT_URLS");
    }
}
