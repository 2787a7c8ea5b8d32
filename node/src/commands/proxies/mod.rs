//! `revd gateway start` and `revd grpc-proxy start`: parses etcd's proxy flags, and runs the
//! proxies of `revd_proxy`.
//!
//! As in etcd, these commands differ from the server: flags need two dashes, an invalid flag causes
//! exit code 1, and `ETCD_*` environment variables are ignored.

mod flags;

use std::error::Error;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use revd_net::fields::redact;
use revd_proxy::gateway::Gateway;
use revd_proxy::grpc::{Keepalive, Proxy};
use revd_proxy::{Config, Discovery, Endpoints};
use tokio::runtime::Builder;

use super::signals::{self, ShutdownSignals};
use super::{process, tree};
use crate::config::value::{self, Kind};
use crate::{config, log, readiness};
use flags::{Flag, GATEWAY, GRPC_PROXY, NO_EFFECT, SHARED, argument};

const GATEWAY_NAME: &str = "gateway";
const GRPC_PROXY_NAME: &str = "grpc-proxy";

/// The keepalive timeout if its flag is 0, as in grpc-go.
const DEFAULT_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The proxy that a command starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyKind {
    /// `revd gateway`
    Gateway,
    /// `revd grpc-proxy`
    Grpc,
}

/// A parsed proxy command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) kind: ProxyKind,
    pub(crate) config: Config,
    pub(crate) level: log::Level,
    /// Warnings to log about flags that have no effect.
    pub(crate) notices: Vec<String>,
}

/// Why a command line does not start a proxy.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// Help was requested. This is its text.
    Help(String),
    /// The command line is invalid. This is the error message, with the usage.
    Usage(String),
}

/// Parses the arguments that follow the name of the binary. `name_server` overrides the system's
/// DNS server for SRV lookups.
pub(crate) fn parse(
    arguments: impl IntoIterator<Item = OsString>,
    name_server: Option<SocketAddr>,
) -> Result<Invocation, Stop> {
    let words = std::iter::once(OsString::from("revd")).chain(move_start_first(arguments));
    let matches = tree().try_get_matches_from(words).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            Stop::Help(error.to_string())
        }
        _ => Stop::Usage(error.to_string()),
    })?;
    let Some((command @ (GATEWAY_NAME | GRPC_PROXY_NAME), matches)) = matches.subcommand() else {
        return Err(Stop::Usage("the first argument must be gateway or grpc-proxy".to_owned()));
    };
    let (_, flags) = matches.subcommand().expect("clap requires the `start` subcommand");
    let flags = FlagValues(flags);
    let (kind, table) = match command {
        GATEWAY_NAME => (ProxyKind::Gateway, GATEWAY),
        _ => (ProxyKind::Grpc, GRPC_PROXY),
    };
    let (mut config, mut level) = (Config::default(), log::Level::Info);
    for flag in SHARED.iter().chain(table) {
        let stored = flag.field.set(&mut config, &flags.text(flag.name));
        stored.map_err(|error| Stop::Usage(error.to_string()))?;
    }
    flags.complete_servers(&mut config.servers, name_server);
    if kind == ProxyKind::Grpc {
        flags.complete_grpc_proxy(&mut config);
        if flags.is_on("debug") {
            level = log::Level::Debug;
        }
    }
    Ok(Invocation { kind, config, level, notices: flags.notices() })
}

/// Moves `start` in front of the flags, because etcd accepts it anywhere among them.
fn move_start_first(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let takes_value = |name: &str| {
        let mut all = [SHARED, GATEWAY, GRPC_PROXY, NO_EFFECT].into_iter().flatten();
        all.any(|flag| flag.name == name && flag.field.kind() != Kind::Bool)
    };
    let (mut words, mut next) = (arguments.into_iter().collect::<Vec<_>>(), 1);
    while let Some(word) = words.get(next).map(|word| word.to_string_lossy()) {
        if !word.starts_with('-') {
            words[1..=next].rotate_right(1);
            break;
        }
        next += 1 + usize::from(word.strip_prefix("--").is_some_and(takes_value));
    }
    words
}

pub(super) fn gateway_command() -> Command {
    let start = start_command(GATEWAY).about("Start the gateway").after_help(
        "The gateway forwards each TCP connection to one of the cluster's members, round-robin, \
         and does not terminate TLS. ETCD_* environment variables are ignored.",
    );
    with_start(GATEWAY_NAME, start).about("Run a TCP proxy in front of a cluster")
}

pub(super) fn grpc_proxy_command() -> Command {
    let start = start_command(GRPC_PROXY)
        .args(NO_EFFECT.iter().map(|flag| argument(flag).hide(true)))
        .about("Start the gRPC proxy")
        .after_help(
            "The proxy serves the etcd v3 gRPC API. It coalesces watches on the same keys and \
             lease keep-alives, and forwards all other calls to the cluster. ETCD_* environment \
             variables are ignored.",
        );
    with_start(GRPC_PROXY_NAME, start).about("Run a gRPC proxy that coalesces watches")
}

fn start_command(flags: &[Flag]) -> Command {
    Command::new("start").args(SHARED.iter().chain(flags).map(argument))
}

/// A command whose only subcommand is `start`, as in etcd.
fn with_start(name: &'static str, start: Command) -> Command {
    Command::new(name)
        .subcommand(start)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .after_help(format!("For the flags, see 'revd {name} start --help'."))
}

/// Runs a proxy until the process receives a signal. `arguments` starts with the proxy's name.
pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    let name_server = match config::name_server(&process::environment()) {
        Ok(name_server) => name_server,
        Err(error) => return process::reject_config(&error),
    };
    let parsed = match parse(arguments.iter().cloned(), name_server) {
        Ok(parsed) => parsed,
        Err(Stop::Help(text)) => return process::print(&text),
        Err(Stop::Usage(text)) => {
            eprintln!("{}", redact::urls(&text));
            return ExitCode::FAILURE;
        }
    };
    log::start(log::Settings { level: parsed.level, ..log::Settings::default() });
    process::log_command_line();
    parsed.notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    let runtime = match process::runtime(Builder::new_multi_thread()) {
        Ok(runtime) => runtime,
        Err(code) => return code,
    };
    match runtime.block_on(serve(parsed.kind, parsed.config)) {
        Ok(signal) => signals::reraise(signal),
        Err(error) => process::fail("the proxy cannot start", &*error),
    }
}

/// Starts the proxy, and returns the number of the signal that stops it.
async fn serve(kind: ProxyKind, config: Config) -> Result<i32, Box<dyn Error>> {
    signals::survive_hangup();
    let mut signals = ShutdownSignals::install()?;
    let start = async {
        // Either proxy runs until it is dropped.
        Ok::<Box<dyn Send>, Box<dyn Error>>(match kind {
            ProxyKind::Gateway => Box::new(Gateway::bind(config).await?),
            ProxyKind::Grpc => Box::new(Proxy::bind(config).await?),
        })
    };
    let _proxy = tokio::select! {
        started = start => started?,
        number = signals.recv() => return Ok(number),
    };
    readiness::notify();
    Ok(signals.recv().await)
}

/// Typed access to the parsed flags. Every flag has a value, because every flag has a default.
struct FlagValues<'a>(&'a ArgMatches);

impl FlagValues<'_> {
    fn text(&self, name: &str) -> String {
        let items = self.0.get_many::<String>(name).into_iter().flatten();
        items.cloned().collect::<Vec<_>>().join(",")
    }

    fn is_on(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    /// A duration for which 0 means "off".
    fn nonzero_duration(&self, name: &str) -> Option<Duration> {
        value::duration_nanos(&self.text(name)).filter(|nanos| *nanos > 0).map(Duration::from_nanos)
    }

    fn keepalive(&self, interval: &str, timeout: &str) -> Option<Keepalive> {
        let timeout = self.nonzero_duration(timeout).unwrap_or(DEFAULT_KEEPALIVE_TIMEOUT);
        self.nonzero_duration(interval).map(|interval| Keepalive { interval, timeout })
    }

    /// Applies the flags that have no field of the same type.
    fn complete_grpc_proxy(&self, config: &mut Config) {
        let limit = |name| self.text(name).parse::<usize>().ok().filter(|bytes| *bytes > 0);
        config.auto_sync_interval = self.nonzero_duration("endpoints-auto-sync-interval");
        config.send_bytes_max = limit("max-send-bytes");
        config.receive_bytes_max = limit("max-recv-bytes");
        config.client_keepalive =
            self.keepalive("grpc-keepalive-interval", "grpc-keepalive-timeout");
        config.server_keepalive = self.keepalive("dial-keepalive-time", "dial-keepalive-timeout");
        config.client_ping_interval_min = self.nonzero_duration("grpc-keepalive-min-time");
        config.data_dir = self.text("data-dir").into();
        config.profiles =
            self.is_on("enable-pprof").then_some(revd_server::internal::serve_profile);
    }

    fn complete_servers(&self, servers: &mut Endpoints, name_server: Option<SocketAddr>) {
        let domain = self.text("discovery-srv");
        servers.discovery = (!domain.is_empty()).then(|| Discovery {
            domain,
            suffix: self.text("discovery-srv-name"),
            insecure: self.is_on("insecure-discovery"),
            name_server,
        });
        // Redact passwords now: an endpoint with userinfo is rejected later, by an error that
        // quotes it.
        let endpoints = redact::addresses(&servers.endpoints.join(",")).into_owned();
        servers.endpoints = endpoints.split_terminator(',').map(str::to_owned).collect();
    }

    /// A warning for each flag that is set but has no effect.
    fn notices(&self) -> Vec<String> {
        let is_set = |name: &str| {
            // The gateway does not have these flags.
            let is_known = self.0.try_contains_id(name).is_ok();
            is_known && self.0.value_source(name) == Some(ValueSource::CommandLine)
        };
        let set = NO_EFFECT.iter().filter(|flag| is_set(flag.name));
        set.map(|flag| format!("--{} has no effect: {}", flag.name, flag.help)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Invocation, Stop> {
        super::parse(line.split(' ').map(OsString::from), None)
    }

    fn grpc_proxy(flags: &str) -> Config {
        parse(&format!("grpc-proxy start {flags}")).unwrap().config
    }

    #[test]
    fn flags_have_values_with_and_without_an_equals_sign() {
        let line = "gateway start --endpoints=a:1,b:2 --endpoints c:3 --retry-delay 2s";
        let Invocation { kind, config: options, .. } = parse(line).unwrap();
        assert_eq!(kind, ProxyKind::Gateway);
        assert_eq!(options.servers.endpoints, ["a:1", "b:2", "c:3"]);
        assert_eq!(options.retry_delay, Duration::from_secs(2));
        assert_eq!(options.listen_addr, "127.0.0.1:23790");
        let options = grpc_proxy("--cert a --cert b --auto-tls --insecure-skip-tls-verify=false");
        assert_eq!(options.server_tls.cert_file, "b");
        assert!(options.client_tls.auto_tls && !options.server_tls.auto_tls);
    }

    #[test]
    fn flag_defaults_match_the_library_defaults() {
        for line in ["gateway start", "grpc-proxy start --debug=false"] {
            let config = parse(line).unwrap().config;
            assert_eq!(format!("{config:?}"), format!("{:?}", Config::default()));
        }
    }

    #[test]
    fn numbers_have_the_formats_of_the_server_and_texts_are_verbatim() {
        let config = grpc_proxy("--max-concurrent-streams 2k --namespace 'a,b'");
        assert_eq!((config.max_concurrent_streams, config.namespace.as_str()), (2000, "'a,b'"));
    }

    #[test]
    fn flags_without_effect_are_accepted_with_a_warning() {
        let parsed = parse(
            "grpc-proxy start --experimental-leasing-prefix a --permit-without-stream --debug",
        )
        .unwrap();
        assert_eq!(parsed.notices.len(), 2, "{:?}", parsed.notices);
        assert!(parsed.notices[0].starts_with("--permit-without-stream has no effect: "));
        assert_eq!(parsed.level, log::Level::Debug);
    }

    #[test]
    fn usage_errors_name_the_argument_and_help_is_returned() {
        for (line, word) in [
            ("gateway start --foo", "--foo"),
            ("gateway start --retry-delay soon", "1h30m"),
            ("gateway start --namespace a", "--namespace"),
            ("grpc-proxy start --resolver-ttl x", "--resolver-ttl"),
            ("grpc-proxy stop", "stop"),
        ] {
            let Err(Stop::Usage(text)) = parse(line) else { panic!("{line} should be rejected") };
            assert!(text.contains(word), "{line}: {text}");
        }
        for (line, word) in [
            ("gateway", "start"),
            ("gateway --help", "start"),
            ("gateway start --help", "--retry-delay"),
            ("grpc-proxy start -h", "--namespace"),
        ] {
            let Err(Stop::Help(text)) = parse(line) else { panic!("{line} should return help") };
            assert!(text.contains(word), "{line}: {text}");
        }
    }

    #[test]
    fn start_is_accepted_anywhere_among_the_flags() {
        for command in ["gateway", "grpc-proxy"] {
            let parsed =
                |words: &str| format!("{:?}", parse(&format!("{command} {words}")).unwrap());
            let expected =
                parsed("start --endpoints a:1 --discovery-srv start --insecure-discovery");
            for words in [
                "--endpoints a:1 start --discovery-srv start --insecure-discovery",
                "--discovery-srv start --endpoints=a:1 --insecure-discovery start",
            ] {
                assert_eq!(parsed(words), expected, "{words}");
            }
            assert!(parse(&format!("{command} --endpoints start")).is_err());
        }
    }

    #[test]
    fn optional_features_are_enabled_by_their_flags() {
        let config = grpc_proxy(
            "--max-send-bytes 1 --max-recv-bytes 2 --dial-keepalive-time 3s \
             --dial-keepalive-timeout 0 --grpc-keepalive-min-time 4s \
             --experimental-serializable-ordering",
        );
        assert_eq!((config.send_bytes_max, config.receive_bytes_max), (Some(1), Some(2)));
        let keepalive =
            Keepalive { interval: Duration::from_secs(3), timeout: DEFAULT_KEEPALIVE_TIMEOUT };
        assert_eq!(config.server_keepalive, Some(keepalive));
        assert_eq!(config.client_ping_interval_min, Some(Duration::from_secs(4)));
        assert!(config.serializable_ordering);
    }
}
