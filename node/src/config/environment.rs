//! The `ETCD_*` variables. They set the same options as the flags.

use revd_server::fields::redact;

use super::given::{Given, Origin, Unfit};
use super::value::bare;
use super::{Error, Notice, Stop, options};

/// Variables with such names that other programs read, or that mean nothing to a server.
const FOREIGN: &[&str] = &["ETCD_UNSUPPORTED_ARCH", "ETCD_CLIENT_DEBUG"];

/// A variable that names an option.
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) option: &'static str,
}

/// The variables that name options, in order. An empty variable counts as unset. Variables that are
/// named like options, but name none, are only noticed.
pub(crate) fn variables(
    environment: Vec<(String, String)>,
    notices: &mut Vec<Notice>,
) -> Vec<Variable> {
    let mut found = Vec::new();
    let mut environment = environment;
    environment.sort();
    for (name, value) in environment {
        // A file of variables that begins with a byte order mark puts it before the first name.
        let known = name.trim_start_matches('\u{feff}').to_uppercase().replace('-', "_");
        if !known.starts_with("ETCD_") || FOREIGN.contains(&known.as_str()) {
            continue;
        }
        if bare(&value).is_empty() {
            continue;
        }
        if known == "ETCD_VERSION" {
            notices.push(Notice::VersionVariable);
            continue;
        }
        match options::names().find(|option| options::variable(option) == known) {
            Some(option) => found.push(Variable { name: known, value, option }),
            None => {
                let value = redact::value(&name, &value);
                notices.push(Notice::UnknownVariable(format!("{name}={value}")));
            }
        }
    }
    found
}

impl Variable {
    /// Adds the option that the variable sets.
    pub(crate) fn add(self, given: &mut Given) -> Result<(), Stop> {
        let Variable { name, value, option } = self;
        let added = given.add(option, &value, Origin::Variable(name.clone()));
        let value = redact::value(option, &value).into_owned();
        match added {
            Ok(()) => given.notices.push(Notice::UsedVariable { name, value }),
            Err(Unfit::Refused(error)) => return Err(Stop::Refused(error)),
            Err(Unfit::Value(reason)) => {
                return Err(Stop::Refused(Error::Variable { variable: name, value, reason }));
            }
        }
        Ok(())
    }
}
