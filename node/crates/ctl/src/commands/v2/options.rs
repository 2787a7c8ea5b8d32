//! The global flags and variables of the v2 commands.

use std::time::Duration;

use clap::{Args, FromArgMatches};

use super::code;
use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::globals::Globals;
use crate::syntax::{duration, go_flags};

const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";

#[derive(clap::Args)]
pub(super) struct Options {
    /// Client URLs of the members, separated by commas. The default is ports 2379 and 4001 of
    /// 127.0.0.1
    #[arg(long, value_name = "URLS", env = "ETCDCTL_ENDPOINTS", hide_env_values = true)]
    endpoints: Option<String>,
    #[arg(long, env = "ETCDCTL_ENDPOINT", hide = true)]
    endpoint: Option<String>,
    #[arg(short = 'C', long, env = "ETCDCTL_PEERS", hide = true)]
    peers: Option<String>,
    /// Domain whose SRV records list the endpoints
    #[arg(short = 'D', long, value_name = "DOMAIN", env = "ETCDCTL_DISCOVERY_SRV")]
    discovery_srv: Option<String>,
    /// Accept SRV records of endpoints without TLS
    #[arg(long)]
    insecure_discovery: bool,
    /// Do not fail over to the client URLs that the members advertise
    #[arg(long)]
    pub(super) no_sync: bool,
    /// Output format: simple, extended or json
    #[arg(short, long, value_name = "FORMAT", default_value = "simple")]
    pub(super) output: String,
    /// CA bundle for verifying the members' certificates
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CA_FILE")]
    ca_file: Option<String>,
    /// Client certificate for mutual TLS
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT_FILE")]
    cert_file: Option<String>,
    /// Private key for --cert-file
    #[arg(long, value_name = "FILE", env = "ETCDCTL_KEY_FILE")]
    key_file: Option<String>,
    /// User to authenticate as. Without a password, revctl prompts for it
    #[arg(short, long, value_name = "NAME[:PASSWORD]")]
    #[arg(env = "ETCDCTL_USERNAME", hide_env_values = true)]
    username: Option<String>,
    /// How long to wait for an endpoint before trying the next
    #[arg(long, value_parser = duration, default_value = "2s")]
    timeout: Duration,
    /// Timeout for a request, except a watch
    #[arg(long, value_parser = duration, default_value = "5s")]
    pub(super) total_timeout: Duration,
    /// Print each request to standard error
    #[arg(long)]
    pub(super) debug: bool,
}

impl Options {
    pub(super) fn endpoint_timeout(&self) -> Duration {
        if self.timeout.is_zero() { self.total_timeout } else { self.timeout }
    }

    /// Resolves the endpoints and the credentials as the equivalent v3 flags would.
    pub(super) async fn target(&self) -> Outcome<Target> {
        let tree = go_flags(Globals::augment_args(clap::Command::new("revctl")));
        let matches = tree.no_binary_name(true).try_get_matches_from(self.v3_flags());
        let globals = matches.and_then(|matches| Globals::from_arg_matches(&matches));
        let target = Target::new(&globals.map_err(Failure::error)?).await;
        target.map_err(|failure| failure.with_code(code::ERROR))
    }

    fn v3_flags(&self) -> Vec<String> {
        fn given(value: &Option<String>) -> Option<&str> {
            value.as_deref().filter(|value| !value.is_empty())
        }
        let mut flags = vec![
            format!("--dial-timeout={:?}", self.endpoint_timeout()),
            format!("--command-timeout={:?}", self.total_timeout),
        ];
        if let Some(domain) = given(&self.discovery_srv) {
            let variable = std::env::var_os("ETCDCTL_INSECURE_DISCOVERY").unwrap_or_default();
            let is_insecure = self.insecure_discovery || !variable.is_empty();
            flags.push(format!("--discovery-srv={domain}"));
            flags.push(format!("--insecure-discovery={is_insecure}"));
        } else {
            let urls = [&self.endpoints, &self.endpoint, &self.peers].into_iter().find_map(given);
            flags.push(format!("--endpoints={}", urls.unwrap_or(DEFAULT_ENDPOINTS)));
        }
        for (name, value) in [
            ("cacert", &self.ca_file),
            ("cert", &self.cert_file),
            ("key", &self.key_file),
            ("user", &self.username),
        ] {
            flags.extend(given(value).map(|value| format!("--{name}={value}")));
        }
        flags
    }
}
