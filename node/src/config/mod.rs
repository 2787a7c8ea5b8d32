//! Reads the configuration from etcd's flags and `ETCD_*` environment variables, or from a
//! configuration file.
//!
//! The checks run in etcd's order, because scripts rely on the exit codes:
//!
//! 1. the syntax and the value of every flag (exit code 2);
//! 2. arguments that are not flags (1);
//! 3. `--version` (0);
//! 4. the environment variables (1);
//! 5. the rules between options (1).
//!
//! If a flag and a variable give an option different values, startup fails, so that neither is
//! silently ignored. With `--config-file`, the other flags and all `ETCD_*` variables are ignored.
//!
//! An *option* is a named setting, whatever its source. `flags`, `environment` and `file` read the
//! three sources, `value` normalizes each value, `option_values` collects the values by name,
//! `table` maps each option to its field, and `validate` builds and checks the [`Config`].

mod archive;
mod discovery;
mod environment;
mod error;
pub(crate) mod feature_gates;
mod file;
mod file_text;
mod flags;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub(crate) mod legacy;
mod migration;
mod mistakes;
pub(crate) mod no_effect;
mod option_values;
pub(crate) mod options;
mod reload;
mod report;
mod runtime_file;
mod self_managed;
pub(crate) mod table;
mod validate;
pub(crate) mod value;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

pub(crate) use archive::is_archive_url;
pub use error::{Error, Notice, Stop};
pub(crate) use flags::{argument, command};
pub use flags::{usage, version, visible};
pub(crate) use reload::Reloader;
pub use revd_server::config::{
    AutoCompaction, ClusterError, ClusterState, CompactionMode, DEFAULT_QUOTA, Discovery,
    InitialCluster, Invalid, Registry, RegistryUser, Scheme, Srv, Url, UrlError, Urls,
};

// The help also lists the subcommands, so it is rendered from the command tree.
#[doc(no_inline)]
pub use crate::commands::help;

use crate::log;
use environment::Variable;
use option_values::OptionValues;
use revd_files::unquote;
use runtime_file::RuntimeFile;

/// A larger `--max-request-bytes` causes a warning, as in etcd.
const RECOMMENDED_REQUEST_BYTES_MAX: u32 = 10 * 1024 * 1024;

/// The configuration of the process: the server's settings, log output and memory locking.
/// `Config::default()` is the configuration without any flag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The server's settings.
    pub server: revd_server::Config,
    /// The log level and format.
    pub log: log::Settings,
    /// Where log lines are written.
    pub log_outputs: log::Outputs,
    /// Whether to lock the process's memory, so that it is never paged out.
    pub lock_memory: bool,
}

/// A validated configuration, and the notices to log about it.
#[derive(Debug)]
pub struct Parsed {
    /// The configuration.
    pub config: Config,
    /// The notices, in the order in which they arose. The caller logs them, because the log outputs
    /// are not known until the configuration has been read.
    pub notices: Vec<Notice>,
}

impl Config {
    /// Reads the configuration from the arguments (without the name of the binary), the environment
    /// and any configuration file that they name.
    ///
    /// # Errors
    /// A [`Stop`] if a flag or the configuration is invalid. `--help`, `--version` and
    /// `--check-config` also return one, although they are not failures.
    pub fn read(
        arguments: impl IntoIterator<Item = OsString>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Parsed, Stop> {
        Self::read_reloadable(arguments, environment.into_iter().collect()).map(|it| it.0)
    }

    /// As [`Config::read`]. With a configuration file, also returns what reads that again.
    pub(crate) fn read_reloadable(
        arguments: impl IntoIterator<Item = OsString>,
        environment: Vec<(String, String)>,
    ) -> Result<(Parsed, Option<Reloader>), Stop> {
        let mut arguments = Vec::from_iter(arguments);
        let mut values = flags::parse(arguments.clone())?;
        let is_check_only = values.take_bool("check-config");
        let name_server = name_server(&environment).map_err(Stop::Refused)?;
        let mut notices = Vec::new();
        let variables = environment::variables(environment.clone(), &mut notices);
        let path = config_file(&values, &variables);
        if let Some(path) = &path {
            let ignored = ignored(&values, &variables);
            // What else is wrong with an ignored variable does not matter.
            variables.into_iter().for_each(|variable| drop(variable.add(&mut values)));
            let overridden = std::mem::replace(&mut values, file::read(path)?);
            mistakes::check_overridden(&overridden, &values).map_err(Stop::Refused)?;
            arguments = vec![OsString::from("--config-file"), path.into()];
            notices.clear();
            if !ignored.is_empty() {
                notices.push(Notice::NotCounted(ignored));
            }
        } else {
            variables.into_iter().try_for_each(|variable| variable.add(&mut values))?;
        }
        let runtime_file = RuntimeFile::read_into(&mut values)?;
        notices.append(&mut values.notices);
        mistakes::check_spelling(&notices, is_check_only, |name| values.has(name))
            .map_err(Stop::Refused)?;
        let gates = feature_gates::parse(&values, &mut notices).map_err(Stop::Refused)?;
        let mut config = validate::assemble(&values, &gates, &mut notices)?;
        archive::assemble(&mut config.server, &values, &environment)
            .map_err(|why| Stop::Refused(Invalid::Archive(why).into()))?;
        if let Some(Discovery::Srv(srv)) = &mut config.server.discovery {
            srv.name_server = name_server;
        }
        validate::complete(&mut config.server, &values, &mut notices);
        if gates.member_local_address {
            config.server.peer_source_address =
                validate::source_address(&config.server.initial_advertise_peer_urls);
        }
        validate::check(&config.server)?;
        let rows = || report::rows(&config.server, &values);
        if is_check_only {
            let in_use = revd_server::internal::stored_bytes(&config.server.data_dir);
            reload::check_limits(&config.server, None, in_use).map_err(Stop::Refused)?;
            return Err(Stop::Checked { report: report::table(rows()), notices });
        }
        let path = path.or_else(|| Some(runtime_file.as_ref()?.path.clone()));
        // A pipe would be empty the next time, and so would reset every setting.
        let reloader = path.filter(|path| path.is_file()).map(|path| Reloader {
            is_empty: values.iter().next().is_none(),
            running: rows(),
            limits: config.server.reloadable.clone(),
            path,
            runtime_file,
            arguments,
            environment,
        });
        Ok((Parsed { config, notices }, reloader))
    }
}

/// The variable that overrides the system's DNS server for SRV lookups.
const NAME_SERVER_VARIABLE: &str = "REVD_NAME_SERVER";

/// The DNS server for SRV lookups, if `REVD_NAME_SERVER` is set.
///
/// # Errors
/// The value is not of the form `ip:port`.
pub fn name_server(environment: &[(String, String)]) -> Result<Option<SocketAddr>, Error> {
    let Some((name, value)) = environment.iter().find(|(name, _)| name == NAME_SERVER_VARIABLE)
    else {
        return Ok(None);
    };
    let reason = "expected ip:port, such as 127.0.0.1:5353".to_owned();
    let invalid = |_| Error::Variable { variable: name.clone(), value: value.clone(), reason };
    value.parse().map(Some).map_err(invalid)
}

/// The option that names the configuration file.
const CONFIG_FILE: &str = "config-file";

/// The path in `--config-file`, or else in `ETCD_CONFIG_FILE`.
fn config_file(values: &OptionValues, variables: &[Variable]) -> Option<PathBuf> {
    let flag = values.text(CONFIG_FILE).filter(|path| !path.is_empty());
    let variable = variables.iter().find(|variable| variable.option == CONFIG_FILE);
    flag.or(variable.map(|variable| unquote(&variable.value))).map(PathBuf::from)
}

/// The flags and variables that a configuration file overrides.
fn ignored(values: &OptionValues, variables: &[Variable]) -> Vec<String> {
    let flags = values.iter().filter(|(name, _)| *name != CONFIG_FILE);
    let flags = flags.map(|(_, value)| value.origin.to_string());
    let variables = variables.iter().filter(|variable| variable.option != CONFIG_FILE);
    flags.chain(variables.map(|variable| variable.name.clone())).collect()
}

#[cfg(test)]
mod tests;
