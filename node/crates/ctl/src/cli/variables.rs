//! The `ETCDCTL_*` environment variables, each of which sets the global flag of the same name.

use std::ffi::{OsStr, OsString};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use super::secrets;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::syntax::go_flag;

const PREFIX: &str = "ETCDCTL_";

pub(super) fn selects_v2() -> bool {
    std::env::var_os("ETCDCTL_API").is_some_and(|version| version == "2")
}

/// The variable for a global flag.
pub(super) fn name_of(flag: &Arg) -> String {
    format!("{PREFIX}{}", flag.get_long().unwrap_or_default().to_uppercase().replace('-', "_"))
}

#[derive(Default)]
pub(super) struct Variables {
    /// The global flags.
    flags: Vec<Arg>,
    /// The variables that have a valid value.
    usable: Vec<String>,
    /// The variables that have an invalid one.
    invalid: Vec<String>,
    warnings: Vec<String>,
}

impl Variables {
    pub(super) fn read(tree: &Command) -> Self {
        let flags = tree.get_arguments().filter(|flag| flag.is_global_set()).cloned().collect();
        let mut variables = Self { flags, ..Self::default() };
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            if name.starts_with(PREFIX) && !value.is_empty() {
                variables.add(&name, &value);
            }
        }
        variables
    }

    /// A warning never quotes the value, which may be a password.
    fn add(&mut self, name: &str, value: &OsStr) {
        let flag = self.flags.iter().find(|flag| name_of(flag) == name);
        let problem = match (flag, name) {
            (Some(flag), _) if accepts(flag, value) => return self.usable.push(name.to_owned()),
            (Some(_), _) => return self.invalid.push(name.to_owned()),
            // The watch command reads them.
            (None, "ETCDCTL_WATCH_KEY" | "ETCDCTL_WATCH_RANGE_END") => return,
            (None, "ETCDCTL_API") if value == "3" => return,
            (None, "ETCDCTL_API") => "it is neither 2 nor 3",
            (None, _) => "no global flag has that name",
        };
        self.warnings.push(format!("Warning: {name} is ignored, because {problem}"));
    }

    /// Makes the flags of the tree take their values from the variables.
    pub(super) fn attach(&self, tree: Command) -> Command {
        tree.mut_args(|flag| match name_of(&flag) {
            name if self.usable.contains(&name) => flag.env(name).hide_env(true),
            _ => flag,
        })
    }

    /// Warns about ignored variables. As in etcdctl, it is an error to set both a flag and its
    /// variable, even an empty one.
    pub(super) fn check(&self, matches: &ArgMatches) -> Outcome {
        self.warnings.iter().for_each(note);
        if let Some(name) = self.invalid.first() {
            return Err(Failure::error(format!("the value of {name} is invalid; see --help")));
        }
        let is_set_twice = |flag: &&Arg| {
            matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine)
                && std::env::var_os(name_of(flag)).is_some()
        };
        let Some(flag) = self.flags.iter().find(is_set_twice) else { return Ok(()) };
        let (flag, name) = (flag.get_long().unwrap_or_default(), name_of(flag));
        Err(Failure::error(format!("both --{flag} and {name} are set; remove one of them")))
    }

    /// Prints the value of each global flag, for `--debug`.
    pub(super) fn print_settings(&self, matches: &ArgMatches) {
        for flag in &self.flags {
            let values = matches.get_raw(flag.get_id().as_str()).into_iter().flatten();
            let value = values.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(",");
            let name = name_of(flag);
            note(format_args!("{name}={}", secrets::redact_value(&name, &value)));
        }
    }
}

fn accepts(flag: &Arg, value: &OsStr) -> bool {
    let mut argument = OsString::from(format!("--{}=", flag.get_long().unwrap_or_default()));
    argument.push(value);
    let command = Command::new("variable").no_binary_name(true).arg(go_flag(flag.clone()));
    command.try_get_matches_from([argument]).is_ok()
}
