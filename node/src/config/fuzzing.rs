//! The entry point for the configuration fuzz target.

use std::ffi::OsString;
use std::path::Path;

use super::{Config, Stop, environment, file, flags, name_server, report, validate};

/// Runs the steps of [`Config::read`] without any system call, and returns the `--check-config`
/// report. `file` is the content of the configuration file, if any; `--config-file` is ignored.
///
/// # Errors
/// The same as for [`Config::read`].
pub fn read(
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    file: Option<&[u8]>,
) -> Result<String, Stop> {
    let mut notices = Vec::new();
    let mut values = match file {
        Some(bytes) => file::parse(Path::new("revd.yaml"), bytes)?,
        None => flags::parse(arguments.into_iter().map(OsString::from))?,
    };
    values.take_bool("check-config");
    name_server(&environment).map_err(Stop::Refused)?;
    let variables = environment::variables(environment, &mut notices);
    variables.into_iter().try_for_each(|variable| variable.add(&mut values))?;
    let gates = super::feature_gates::parse(&values, &mut notices).map_err(Stop::Refused)?;
    let mut config: Config = validate::assemble(&values, &gates, &mut notices)?;
    // For a wildcard address, `complete` opens a socket to find the default route.
    let listeners =
        config.server.listen_client_urls.iter().chain(config.server.listen_peer_urls.iter());
    if listeners.into_iter().all(|url| matches!(url.host(), "localhost" | "127.0.0.1")) {
        validate::complete(&mut config.server, &values, &mut notices);
    }
    validate::check(&config.server)?;
    Ok(report::table(report::rows(&config.server, &values)))
}
