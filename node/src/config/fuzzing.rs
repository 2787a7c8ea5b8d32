//! The entry point for the fuzz target of the configuration.

use std::ffi::OsString;
use std::path::Path;

use super::{Config, Stop, environment, file, flags, name_server, report, validate};

/// The steps of [`Config::read`] without its system calls. `file` is the content of the
/// configuration file, if there is one; `--config-file` is ignored. Returns the report of
/// `--check-config`.
///
/// # Errors
/// As [`Config::read`].
pub fn read(
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    file: Option<&[u8]>,
) -> Result<String, Stop> {
    let mut notices = Vec::new();
    let mut given = match file {
        Some(bytes) => file::parse(Path::new("revd.yaml"), bytes)?,
        None => flags::parse(arguments.into_iter().map(OsString::from))?,
    };
    given.take_switch("check-config");
    name_server(&environment).map_err(Stop::Refused)?;
    let variables = environment::variables(environment, &mut notices);
    variables.into_iter().try_for_each(|variable| variable.add(&mut given))?;
    let gates = super::gates::parse(&given, &mut notices).map_err(Stop::Refused)?;
    let mut config: Config = validate::assemble(&given, &gates, &mut notices)?;
    // For a wildcard address, `complete` opens a socket to find the default route.
    let listeners = config.listen_client_urls.iter().chain(config.listen_peer_urls.iter());
    if listeners.into_iter().all(|url| matches!(url.host(), "localhost" | "127.0.0.1")) {
        validate::complete(&mut config, &given, &mut notices);
    }
    validate::check(&config)?;
    Ok(report::table(&config, &given))
}
