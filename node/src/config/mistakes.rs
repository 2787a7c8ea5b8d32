//! Finds settings that would be ignored, although the operator must have meant them.

use std::path::Path;

use super::option_values::OptionValues;
use super::{Error, Notice, options, table};

/// The protections besides the options of TLS.
const PROTECTIONS: [&str; 7] = [
    "archive-url",
    "root-password-file",
    "archive-key-file",
    "cluster-secret-file",
    "auth-token",
    "cors",
    "host-whitelist",
];

pub(super) fn is_protection(name: &str) -> bool {
    PROTECTIONS.contains(&name)
        || name.ends_with("-transport-security")
        || table::options().any(|it| it.name == name && it.group == "TLS")
}

/// The known name that `name` is a misspelling of, if any.
pub(super) fn intended<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let distances = known.map(|known| (strsim::damerau_levenshtein(name, known), known));
    distances.filter(|(distance, known)| *distance <= 1 + known.len() / 10).min().map(|it| it.1)
}

/// Fails for a misspelled protection. With `is_strict`, a running member is not at stake, and any
/// misspelled key fails. A variable is harmless if the option that it resembles `is_set`.
pub(super) fn check_spelling(
    notices: &[Notice],
    is_strict: bool,
    is_set: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    for notice in notices {
        let (given, meant) = match notice {
            Notice::UnknownKey { key, meant: Some(meant) } if is_strict || is_protection(meant) => {
                (key.clone(), (*meant).to_owned())
            }
            Notice::UnknownVariable(text) => {
                let name = text.split('=').next().unwrap_or_default();
                let option = name.to_lowercase().replace('_', "-").replacen("etcd-", "", 1);
                // Scripts around etcd have many short variables of their own.
                let known = options::names().filter(|known| known.len() >= 9);
                let meant = match &*option {
                    // Their names up to etcd 3.3.
                    "ca-file" => Some("trusted-ca-file"),
                    "peer-ca-file" => Some("peer-trusted-ca-file"),
                    _ => intended(&option, known),
                };
                let Some(meant) = meant.filter(|it| is_protection(it) && !is_set(it)) else {
                    continue;
                };
                (name.to_owned(), options::variable(meant))
            }
            _ => continue,
        };
        return Err(Error::Misspelled { given, meant });
    }
    Ok(())
}

/// Fails if flags or variables ask for a protection that the configuration file does not have, or
/// name a member's data directory while it names none.
pub(super) fn check_overridden(ignored: &OptionValues, file: &OptionValues) -> Result<(), Error> {
    let has_data =
        ignored.text("data-dir").is_some_and(|dir| Path::new(dir).join("member").is_dir());
    let is_needed = |name| is_protection(name) || (name == "data-dir" && has_data);
    for option in table::options().filter(|option| is_needed(option.name)) {
        let is_default = |text: &str| text.is_empty() || text == option.default || text == "*";
        let asked = ignored.text(option.name).filter(|text| !is_default(text));
        if let Some(origin) = asked.and(ignored.origin(option.name))
            && file.text(option.name).is_none_or(is_default)
        {
            return Err(Error::BesideFile { given: origin.to_string(), key: option.name });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_a_misspelling_only_if_it_is_close() {
        for (name, meant) in [
            ("quota-backend-byte", Some("quota-backend-bytes")),
            ("qouta-backendbytes", Some("quota-backend-bytes")),
            ("max-txn-op", Some("max-txn-ops")),
            ("nmae", Some("name")),
            ("root-password", None),
            ("owner", None),
        ] {
            assert_eq!(intended(name, options::names()), meant, "{name}");
        }
        assert!(PROTECTIONS.iter().all(|name| options::look_up(name).is_some()));
    }
}
