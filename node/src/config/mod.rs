//! Reads the settings at the start: etcd's flags and `ETCD_*` variables, or a configuration file.
//!
//! The checks come in etcd's order, because scripts rely on the exit codes: first the syntax and
//! the value of every flag (exit 2), then words that are no flags (1), `--version` (0), the
//! environment (1), and the rules between options (1). If a flag and a variable give one option
//! different values, the start is refused, so that nobody believes in a setting without effect.
//! With `--config-file`, only the options in the file count; flags and variables do not.
//!
//! The way of a value: `flags`, `environment` and `file` find it, `value` reads its text, `given`
//! collects it under its name, `options` and `table` know its place, and `validate` assembles the
//! settings.

mod accepted;
mod discovery;
mod environment;
mod error;
mod file;
mod flags;
mod follow;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod gates;
mod given;
mod old;
mod options;
mod report;
mod table;
mod text;
mod validate;
pub(crate) mod value;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

pub use error::{Error, Notice, Stop};
pub use flags::{help, usage, version, visible};
pub use revd_server::config::{
    AutoCompaction, ClusterError, ClusterState, CompactionMode, DEFAULT_QUOTA, Discovery,
    InitialCluster, Invalid, Registry, RegistryUser, Scheme, Srv, Url, UrlError, Urls,
};

use crate::log;
use environment::Variable;
use given::Given;

/// A larger limit on requests is warned about, as in etcd.
const LARGE_REQUEST: u32 = 10 * 1024 * 1024;

/// The settings of the process: those of its server, whose fields can be used directly, and those
/// of its log. `Config::default()` has the values of a start without any flag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the server.
    pub server: revd_server::Config,
    /// The level and the form of the log.
    pub log: log::Settings,
    /// Where the log goes.
    pub log_outputs: log::Outputs,
    /// Whether the memory of the process is locked, so that it is never paged out.
    pub lock_memory: bool,
}

impl Deref for Config {
    type Target = revd_server::Config;

    fn deref(&self) -> &revd_server::Config {
        &self.server
    }
}

impl DerefMut for Config {
    fn deref_mut(&mut self) -> &mut revd_server::Config {
        &mut self.server
    }
}

impl From<Config> for revd_server::Config {
    fn from(config: Config) -> Self {
        config.server
    }
}

impl From<Config> for revd_server::member::Options {
    fn from(config: Config) -> Self {
        config.server.into()
    }
}

/// Settings that have passed all checks, and what is to be logged about them.
#[derive(Debug)]
pub struct Parsed {
    /// The settings.
    pub config: Config,
    /// The notices in the order in which they came up. The log does not exist yet while flags are
    /// read.
    pub notices: Vec<Notice>,
}

impl Config {
    /// Reads the settings from the arguments, without the program's name, and the environment.
    ///
    /// # Errors
    /// [`Stop`]: the request for help, the version or a report, which is no failure; an invalid
    /// flag; a refused setting.
    pub fn read(
        arguments: impl IntoIterator<Item = OsString>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Parsed, Stop> {
        let mut given = flags::parse(arguments)?;
        let only_checks = given.take_switch("check-config");
        let environment: Vec<(String, String)> = environment.into_iter().collect();
        let name_server = name_server(&environment).map_err(Stop::Refused)?;
        let mut notices = Vec::new();
        let variables = environment::variables(environment, &mut notices);
        if let Some(path) = config_file(&given, &variables) {
            let beside = beside(&given, &variables);
            given = file::read(&path)?;
            notices.clear();
            if !beside.is_empty() {
                notices.push(Notice::NotCounted(beside));
            }
        } else {
            variables.into_iter().try_for_each(|variable| variable.add(&mut given))?;
        }
        notices.append(&mut given.notices);
        let gates = gates::parse(&given, &mut notices).map_err(Stop::Refused)?;
        let mut config = validate::assemble(&given, &gates, &mut notices)?;
        if let Some(Discovery::Srv(srv)) = &mut config.discovery {
            srv.name_server = name_server;
        }
        validate::complete(&mut config, &given, &mut notices);
        if gates.member_local_address {
            config.peer_source_address =
                validate::source_address(&config.initial_advertise_peer_urls);
        }
        validate::check(&config)?;
        if only_checks {
            return Err(Stop::Checked { report: report::table(&config, &given), notices });
        }
        Ok(Parsed { config, notices })
    }
}

/// The variable with the name server that is asked for SRV records instead of the system's.
const NAME_SERVER: &str = "REVD_NAME_SERVER";

/// The name server that the environment names for SRV records.
///
/// # Errors
/// [`Error`]: the variable has no address.
pub fn name_server(environment: &[(String, String)]) -> Result<Option<SocketAddr>, Error> {
    let Some((name, value)) = environment.iter().find(|(name, _)| name == NAME_SERVER) else {
        return Ok(None);
    };
    let reason = "it must be ip:port, such as 127.0.0.1:5353".to_owned();
    let refused = |_| Error::Variable { variable: name.clone(), value: value.clone(), reason };
    value.parse().map(Some).map_err(refused)
}

/// The option that names the configuration file.
const CONFIG_FILE: &str = "config-file";

/// The configuration file that the flag or the variable names.
fn config_file(given: &Given, variables: &[Variable]) -> Option<PathBuf> {
    let flag = given.text(CONFIG_FILE).filter(|path| !path.is_empty());
    let variable = variables.iter().find(|variable| variable.option == CONFIG_FILE);
    flag.or(variable.map(|variable| value::bare(&variable.value))).map(PathBuf::from)
}

/// The flags and variables that do not count, because there is a configuration file.
fn beside(given: &Given, variables: &[Variable]) -> Vec<String> {
    let flags = given.iter().filter(|(name, _)| *name != CONFIG_FILE);
    let flags = flags.map(|(_, value)| value.origin.to_string());
    let variables = variables.iter().filter(|variable| variable.option != CONFIG_FILE);
    flags.chain(variables.map(|variable| variable.name.clone())).collect()
}

#[cfg(test)]
mod tests;
