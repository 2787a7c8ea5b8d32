//! The `ETCD_*` environment variables, which set the same options as the flags.

use revd_files::unquote;
use revd_net::fields::redact;

use super::option_values::{AddError, OptionValues, Origin};
use super::{Error, Notice, Stop, options};

/// `ETCD_*` variables that are not server options, and cause no warning.
const UNRELATED_VARIABLES: &[&str] = &["ETCD_UNSUPPORTED_ARCH", "ETCD_CLIENT_DEBUG"];

/// An environment variable that sets an option.
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) option: &'static str,
}

/// Returns the variables that set options, sorted by name. An empty variable counts as unset. An
/// `ETCD_*` variable that matches no option only adds a notice.
pub(crate) fn variables(
    environment: Vec<(String, String)>,
    notices: &mut Vec<Notice>,
) -> Vec<Variable> {
    let mut found = Vec::new();
    let mut environment = environment;
    environment.sort();
    for (name, value) in environment {
        // If an environment file starts with a byte order mark, the first name contains it.
        let canonical = name.trim_start_matches('\u{feff}').to_uppercase().replace('-', "_");
        if !canonical.starts_with("ETCD_") || UNRELATED_VARIABLES.contains(&canonical.as_str()) {
            continue;
        }
        if unquote(&value).is_empty() {
            continue;
        }
        if canonical == "ETCD_VERSION" {
            notices.push(Notice::VersionVariable);
            continue;
        }
        match options::names().find(|option| options::variable(option) == canonical) {
            Some(option) => found.push(Variable { name: canonical, value, option }),
            None => {
                let value = redact::value(&name, &value);
                notices.push(Notice::UnknownVariable(format!("{name}={value}")));
            }
        }
    }
    found
}

impl Variable {
    /// Adds the variable's value to `values`.
    pub(crate) fn add(self, values: &mut OptionValues) -> Result<(), Stop> {
        let Variable { name, value, option } = self;
        let added = values.add(option, &value, Origin::Variable(name.clone()));
        let value = redact::value(option, &value).into_owned();
        match added {
            Ok(()) => values.notices.push(Notice::UsedVariable { name, value }),
            Err(AddError::Conflict(error)) => return Err(Stop::Refused(error)),
            Err(AddError::InvalidValue(reason)) => {
                return Err(Stop::Refused(Error::Variable { variable: name, value, reason }));
            }
        }
        Ok(())
    }
}
