//! Returns a proxy's command line as the option types of earlier releases.

use std::ffi::OsString;
use std::net::SocketAddr;

use revd_proxy::{ExtraOptions, gateway, grpc};

use crate::commands::proxies::{Invocation, ProxyKind, Stop, parse};
use crate::log;

/// The proxy to start, with its options.
#[derive(Debug)]
pub enum Start {
    /// `revd gateway start`
    Gateway(gateway::Options),
    /// `revd grpc-proxy start`
    GrpcProxy(Box<grpc::Options>),
}

/// A parsed proxy command line.
#[derive(Debug)]
pub struct Parsed {
    /// The proxy to start.
    pub start: Start,
    /// The log level.
    pub level: log::Level,
    /// Warnings to log about flags that have no effect.
    pub notices: Vec<String>,
}

/// Parses the arguments that follow the name of the binary.
///
/// # Errors
/// A [`Stop`] if the arguments are invalid or request help.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
    name_server: Option<SocketAddr>,
) -> Result<Parsed, Stop> {
    read_all(arguments, name_server).map(|(parsed, _)| parsed)
}

/// Like [`read`], but also returns the extra options for the proxies' `start_with`.
///
/// # Errors
/// The same as for [`read`].
pub fn read_all(
    arguments: impl IntoIterator<Item = OsString>,
    name_server: Option<SocketAddr>,
) -> Result<(Parsed, ExtraOptions), Stop> {
    let Invocation { kind, config, level, notices } = parse(arguments, name_server)?;
    let start = match kind {
        ProxyKind::Gateway => Start::Gateway(config.clone().into()),
        ProxyKind::Grpc => Start::GrpcProxy(Box::new(config.clone().into())),
    };
    Ok((Parsed { start, level, notices }, config.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_reach_both_parts_of_the_options() {
        let line = "gateway start --trusted-ca-file ca --experimental-dns-wait 2s";
        let (parsed, extra) = read_all(line.split(' ').map(OsString::from), None).unwrap();
        let expected = gateway::Options { trusted_ca_file: "ca".into(), ..Default::default() };
        assert!(matches!(parsed.start, Start::Gateway(options) if options == expected));
        assert_eq!(extra.dns_wait.as_secs(), 2);
    }
}
