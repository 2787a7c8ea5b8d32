//! The flags that all commands accept.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueHint::FilePath;
use revd_admin::read::Limits;

use crate::syntax::duration;

pub(crate) const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

/// The default `--command-timeout` of scans, because counting millions of keys takes etcd seconds.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);

// clap confuses a global flag with a command's argument of the same ID, so the flags with common
// names have IDs of their own.
#[derive(Clone, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Globals {
    /// Client URLs of the members, separated by commas
    #[arg(long, global = true, value_name = "URLS", value_delimiter = ',')]
    #[arg(default_value = DEFAULT_ENDPOINT)]
    pub(crate) endpoints: Vec<String>,
    /// Output format: simple, json, fields, table or protobuf
    #[arg(short, long, global = true, value_name = "FORMAT", default_value = "simple")]
    pub(crate) write_out: String,
    /// Print keys, values and IDs in hexadecimal
    #[arg(long, global = true)]
    pub(crate) hex: bool,
    /// Timeout for connecting to an endpoint
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration)]
    #[arg(default_value = "2s")]
    pub(crate) dial_timeout: Duration,
    /// Timeout for a request. The default is 5s
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration)]
    pub(crate) command_timeout: Option<Duration>,
    /// CA bundle for verifying the members' certificates. The default is the system's CAs
    #[arg(long, global = true, value_name = "FILE", value_hint = FilePath)]
    pub(crate) cacert: Option<String>,
    /// Client certificate for mutual TLS
    #[arg(long, global = true, value_name = "FILE", value_hint = FilePath)]
    pub(crate) cert: Option<String>,
    /// Private key for --cert
    #[arg(id = "global-key", long = "key", global = true)]
    #[arg(value_name = "FILE", value_hint = FilePath)]
    pub(crate) key: Option<String>,
    /// If false, endpoints without a scheme use TLS even if no other TLS flag is set
    #[arg(long, global = true, default_value_t = true)]
    pub(crate) insecure_transport: bool,
    /// Use TLS without verifying the members' certificates. Only for tests
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// User to authenticate as. Without a password, a prompt asks for it
    #[arg(id = "global-user", long = "user", global = true, value_name = "NAME[:PASSWORD]")]
    pub(crate) user: Option<String>,
    /// Password of --user
    #[arg(id = "global-password", long = "password", global = true, value_name = "PASSWORD")]
    pub(crate) password: Option<String>,
    /// File that contains the password of --user, which keeps it out of the process list
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Token to authenticate with, instead of --user
    #[arg(long, global = true, value_name = "TOKEN")]
    pub(crate) auth_jwt_token: Option<String>,
    /// Domain whose DNS SRV records list the endpoints
    #[arg(short, long, global = true, value_name = "DOMAIN")]
    pub(crate) discovery_srv: Option<String>,
    /// Suffix of the SRV service name, for a domain with several clusters
    #[arg(long, global = true, value_name = "SUFFIX")]
    pub(crate) discovery_srv_name: Option<String>,
    /// If false, discovered endpoints must use TLS, with a certificate for the domain
    #[arg(long, global = true, default_value_t = true)]
    pub(crate) insecure_discovery: bool,
    /// Idle time before a connection is checked with a ping. At least 10s apply; 0 disables pings
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration)]
    #[arg(default_value = "2s")]
    pub(crate) keepalive_time: Duration,
    /// Timeout for the reply to a ping
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration)]
    #[arg(default_value = "6s")]
    pub(crate) keepalive_timeout: Duration,
    /// Size limit for a request; 0 means 2 MiB
    #[arg(long, global = true, value_name = "BYTES", default_value_t = 0)]
    pub(crate) max_request_bytes: usize,
    /// Size limit for a response message; 0 means no limit
    #[arg(long, global = true, value_name = "BYTES", default_value_t = 0)]
    pub(crate) max_recv_bytes: usize,
    /// Print the settings, without secrets, and each connection attempt to standard error
    #[arg(long, global = true)]
    pub(crate) debug: bool,
    /// Whether a password prompt goes to standard output when standard input is not a terminal.
    /// Scripts expect it there from etcdctl's commands, but it would damage an export.
    #[arg(skip)]
    pub(crate) prompts_on_stdout: bool,
}

impl Globals {
    /// For the commands that read whole prefixes.
    pub(crate) fn limits(&self) -> Limits {
        let mut limits = Limits::new(self.command_timeout.unwrap_or(SCAN_TIMEOUT));
        limits.has_response_limit = self.max_recv_bytes > 0;
        limits
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.command_timeout.unwrap_or(Duration::from_secs(5))
    }
}

/// The value of a flag for which etcdctl treats an empty value as none.
pub(crate) fn non_empty(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|text| !text.is_empty())
}
