//! What an option is, and how one is looked up. The options themselves are in two tables, `table`
//! and `accepted`.
//!
//! Parser, environment, file and help read the same tables, so none of them can miss an option that
//! another one knows.

use std::time::Duration;

use revd_server::Config;
use revd_server::auto_compaction::duration;
use revd_server::config::{UrlError, Urls};

use super::accepted::OTHERS;
use super::old::{IGNORED, OLD_GATES, OLD_NAMES, OLD_SWITCH};
use super::table::KNOWN;
use super::value::{Kind, switch};

/// The setting that an option sets. Its type also tells how the value is read.
#[derive(Clone, Copy)]
pub(crate) enum Place {
    Text(fn(&mut Config) -> &mut String),
    Urls(fn(&mut Config) -> &mut Urls),
    List(fn(&mut Config) -> &mut Vec<String>),
    /// A number of 32 bits, of one of the kinds that have such numbers.
    Number(Kind, fn(&mut Config) -> &mut u32),
    Bytes(fn(&mut Config) -> &mut i64),
    Duration(fn(&mut Config) -> &mut Duration),
    Switch(fn(&mut Config) -> &mut bool),
    /// The value means something only together with other options, so `assemble` reads it.
    Apart(Kind),
}

impl Place {
    pub(crate) const fn kind(self) -> Kind {
        match self {
            Self::Text(_) => Kind::Text,
            Self::Urls(_) => Kind::Urls,
            Self::List(_) => Kind::List,
            Self::Number(kind, _) | Self::Apart(kind) => kind,
            Self::Bytes(_) => Kind::Bytes,
            Self::Duration(_) => Kind::Duration,
            Self::Switch(_) => Kind::Switch,
        }
    }

    /// Writes a value into the settings. Its kind has been checked before; only for URLs does this
    /// still tell what is wrong.
    pub(crate) fn set(self, config: &mut Config, text: &str) -> Result<(), UrlError> {
        match self {
            Self::Text(place) => text.clone_into(place(config)),
            Self::Urls(place) => *place(config) = Urls::parse(text)?,
            Self::List(place) => {
                *place(config) =
                    text.split(',').filter(|t| !t.is_empty()).map(Into::into).collect();
            }
            Self::Number(_, place) => replace(place(config), text.parse().ok()),
            Self::Bytes(place) => replace(place(config), text.parse().ok()),
            Self::Duration(place) => {
                replace(place(config), duration(text).map(Duration::from_nanos));
            }
            Self::Switch(place) => replace(place(config), switch(text)),
            Self::Apart(_) => {}
        }
        Ok(())
    }

    /// The setting as text; `None` if it is read apart.
    pub(crate) fn show(self, config: &mut Config) -> Option<String> {
        Some(match self {
            Self::Text(place) => place(config).clone(),
            Self::Urls(place) => place(config).to_string(),
            Self::List(place) => place(config).join(","),
            Self::Number(_, place) => place(config).to_string(),
            Self::Bytes(place) => place(config).to_string(),
            Self::Duration(place) => format!("{:?}", place(config)),
            Self::Switch(place) => place(config).to_string(),
            Self::Apart(_) => return None,
        })
    }
}

fn replace<T>(place: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *place = value;
    }
}

/// An option that revd has.
pub(crate) struct Known {
    pub(crate) name: &'static str,
    pub(crate) place: Place,
    /// The default as the help shows it. The real defaults are in `Config::default()`.
    pub(crate) default: &'static str,
    pub(crate) group: &'static str,
    pub(crate) help: &'static str,
}

/// A row of the table of options.
pub(crate) const fn known(
    group: &'static str,
    name: &'static str,
    place: Place,
    default: &'static str,
    help: &'static str,
) -> Known {
    Known { name, place, default, group, help }
}

/// Why revd accepts an option of etcd without doing anything for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Without {
    /// Nothing in revd depends on it.
    Meaning,
    /// What it asks for is not built yet, and a member does its work without it.
    Effect,
}

/// An option of etcd that revd accepts, as long as its value asks for nothing that matters.
pub(crate) struct Other {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The values that ask for nothing, besides an empty one and `false`.
    pub(crate) default: &'static str,
    pub(crate) without: Without,
}

/// What the table says about a name.
#[derive(Clone, Copy)]
pub(crate) enum Standing {
    /// An option that revd has.
    Known(&'static Known),
    /// An option of etcd that revd accepts.
    Other(&'static Other),
    /// A switch that etcd itself accepts and ignores.
    Ignored,
}

impl Standing {
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Known(option) => option.place.kind(),
            Self::Other(option) => option.kind,
            Self::Ignored => Kind::Switch,
        }
    }
}

/// Looks up the name of an option.
pub(crate) fn look_up(name: &str) -> Option<Standing> {
    let known = KNOWN.iter().find(|option| option.name == name).map(Standing::Known);
    let other = || OTHERS.iter().find(|option| option.name == name).map(Standing::Other);
    known.or_else(other).or_else(|| IGNORED.contains(&name).then_some(Standing::Ignored))
}

/// What an option of an earlier etcd is called today.
pub(crate) enum Today {
    /// The option has this name.
    Option(&'static str),
    /// The option is a feature gate of this name.
    Gate(&'static str),
    /// If the switch is on, it gives this option this value.
    Value(&'static str, &'static str),
}

/// Looks up a name that an earlier etcd had.
pub(crate) fn today(name: &str) -> Option<Today> {
    let find = |pairs: &[(&str, &'static str)]| {
        pairs.iter().find(|(old, _)| *old == name).map(|(_, new)| *new)
    };
    let (switch, option, value) = OLD_SWITCH;
    if name == switch {
        return Some(Today::Value(option, value));
    }
    find(OLD_NAMES).map(Today::Option).or_else(|| find(OLD_GATES).map(Today::Gate))
}

/// The kind of an option's value, whether its name is of today or of an earlier etcd.
pub(crate) fn kind(name: &str) -> Kind {
    match today(name) {
        Some(Today::Gate(_) | Today::Value(..)) => Kind::Switch,
        Some(Today::Option(name)) => kind(name),
        None => look_up(name).map_or(Kind::Text, Standing::kind),
    }
}

/// The environment variable of an option.
pub(crate) fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_uppercase().replace('-', "_"))
}

/// All names of the tables, those of earlier releases of etcd included.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    let old = OLD_NAMES.iter().chain(OLD_GATES).map(|(old, _)| *old);
    let others = OTHERS.iter().map(|option| option.name);
    KNOWN
        .iter()
        .map(|option| option.name)
        .chain(others)
        .chain(IGNORED.iter().copied())
        .chain(old)
        .chain([OLD_SWITCH.0])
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
    fn old_names_lead_to_options() {
        for (old, new) in OLD_NAMES {
            assert!(look_up(old).is_none(), "{old}");
            assert!(look_up(new).is_some(), "{old} leads to {new}, which is no option");
        }
    }

    #[test]
    fn exactly_the_secret_options_are_redacted() {
        for name in names() {
            let is_redacted = revd_server::fields::redact::is_secret(name);
            assert_eq!(is_redacted, kind(name) == Kind::Secret, "{name}");
        }
    }

    #[test]
    fn variables_follow_the_names() {
        assert_eq!(variable("listen-client-urls"), "ETCD_LISTEN_CLIENT_URLS");
    }
}
