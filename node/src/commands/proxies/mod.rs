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
use revd_proxy::gateway::Gateway;
use revd_proxy::grpc::{Keepalive, Proxy, Registration};
use revd_proxy::{Discovery, Endpoints, ExtraOptions, gateway, grpc};
use revd_server::config::{Protocol, TlsSettings};
use revd_server::fields::redact;
use tokio::runtime::Builder;

use super::signals::{self, ShutdownSignals};
use super::{Runner, process, runner, tree};
use crate::{config, log, readiness};
use flags::{Flag, GATEWAY, GRPC_PROXY, Kind, NO_EFFECT, SHARED, argument};

const GATEWAY_NAME: &str = "gateway";
const GRPC_PROXY_NAME: &str = "grpc-proxy";

/// The keepalive timeout if its flag is 0, as in grpc-go.
const DEFAULT_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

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

/// Why a command line does not start a proxy.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// Help was requested. This is its text.
    Help(String),
    /// The command line is invalid. This is the error message, with the usage.
    Usage(String),
}

/// Whether `word` names a proxy subcommand.
#[must_use]
pub fn are_named_by(word: &OsString) -> bool {
    matches!(runner(word), Some(Runner::Proxy))
}

/// Parses the arguments that follow the name of the binary. `name_server` overrides the system's
/// DNS server for SRV lookups.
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
    let (flags, mut level) = (FlagValues(flags), log::Level::Info);
    let mut extra = ExtraOptions::default();
    extra.dns_wait = flags.duration("experimental-dns-wait");
    let start = match command {
        GATEWAY_NAME => Start::Gateway(flags.gateway(name_server)),
        _ => {
            if flags.is_on("debug") {
                level = log::Level::Debug;
            }
            flags.add_extra_options(&mut extra);
            Start::GrpcProxy(Box::new(flags.grpc_proxy(name_server)))
        }
    };
    Ok((Parsed { start, level, notices: flags.notices() }, extra))
}

/// Moves `start` in front of the flags, because etcd accepts it anywhere among them.
fn move_start_first(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let takes_value = |name: &str| {
        let mut all = [SHARED, GATEWAY, GRPC_PROXY, NO_EFFECT].into_iter().flatten();
        all.any(|(known, kind, ..)| *known == name && *kind != Kind::Bool)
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
    let (parsed, extra) = match read_all(arguments.iter().cloned(), name_server) {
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
    match runtime.block_on(serve(parsed.start, extra)) {
        Ok(signal) => signals::reraise(signal),
        Err(error) => process::fail("the proxy cannot start", &*error),
    }
}

/// A running proxy, which stops when this is dropped.
enum RunningProxy {
    Gateway(#[expect(dead_code, reason = "held only to keep the proxy running")] Gateway),
    GrpcProxy(#[expect(dead_code, reason = "held only to keep the proxy running")] Proxy),
}

/// Starts the proxy, and returns the number of the signal that stops it.
async fn serve(start: Start, extra: ExtraOptions) -> Result<i32, Box<dyn Error>> {
    let mut signals = ShutdownSignals::install()?;
    let start = async {
        Ok::<_, Box<dyn Error>>(match start {
            Start::Gateway(options) => {
                RunningProxy::Gateway(Gateway::start_with(options, extra).await?)
            }
            Start::GrpcProxy(options) => {
                RunningProxy::GrpcProxy(Proxy::start_with(*options, extra).await?)
            }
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
        self.0.get_one::<String>(name).cloned().unwrap_or_default()
    }

    fn list(&self, name: &str) -> Vec<String> {
        let items = self.0.get_many::<String>(name).into_iter().flatten();
        items.filter(|item| !item.is_empty()).cloned().collect()
    }

    fn is_on(&self, name: &str) -> bool {
        self.0.get_one::<bool>(name).is_some_and(|on| *on)
    }

    fn duration(&self, name: &str) -> Duration {
        self.0.get_one::<Duration>(name).copied().unwrap_or_default()
    }

    fn number(&self, name: &str) -> u32 {
        self.0.get_one::<u32>(name).copied().unwrap_or_default()
    }

    /// A duration for which 0 means "off".
    fn nonzero_duration(&self, name: &str) -> Option<Duration> {
        Some(self.duration(name)).filter(|duration| !duration.is_zero())
    }

    fn keepalive(&self, interval: &str, timeout: &str) -> Option<Keepalive> {
        let timeout = self.nonzero_duration(timeout).unwrap_or(DEFAULT_KEEPALIVE_TIMEOUT);
        self.nonzero_duration(interval).map(|interval| Keepalive { interval, timeout })
    }

    fn add_extra_options(&self, extra: &mut ExtraOptions) {
        let limit = |name| Some(self.number(name) as usize).filter(|bytes| *bytes > 0);
        extra.auto_sync_interval = self.nonzero_duration("endpoints-auto-sync-interval");
        extra.send_bytes_max = limit("max-send-bytes");
        extra.receive_bytes_max = limit("max-recv-bytes");
        extra.serializable_ordering = self.is_on("experimental-serializable-ordering");
        extra.server_keepalive = self.keepalive("dial-keepalive-time", "dial-keepalive-timeout");
        extra.client_ping_interval_min = self.nonzero_duration("grpc-keepalive-min-time");
        extra.log_calls = self.is_on("experimental-enable-grpc-logging");
        extra.profiles = self.is_on("enable-pprof").then_some(revd_server::http::profiles::serve);
    }

    fn endpoints(&self, name_server: Option<SocketAddr>) -> Endpoints {
        let domain = self.text("discovery-srv");
        let discovery = (!domain.is_empty()).then(|| Discovery {
            domain,
            suffix: self.text("discovery-srv-name"),
            insecure: self.is_on("insecure-discovery"),
            name_server,
        });
        // Redact passwords now: an endpoint with userinfo is rejected later, by an error that
        // quotes it.
        let endpoints = redact::addresses(&self.list("endpoints").join(",")).into_owned();
        let endpoints = endpoints.split_terminator(',').map(str::to_owned).collect();
        Endpoints { endpoints, discovery }
    }

    fn gateway(&self, name_server: Option<SocketAddr>) -> gateway::Options {
        gateway::Options {
            listen_addr: self.text("listen-addr"),
            places: self.endpoints(name_server),
            trusted_ca_file: self.text("trusted-ca-file"),
            retry_delay: self.duration("retry-delay"),
        }
    }

    fn grpc_proxy(&self, name_server: Option<SocketAddr>) -> grpc::Options {
        grpc::Options {
            listen_addr: self.text("listen-addr"),
            metrics_addr: self.text("metrics-addr"),
            places: self.endpoints(name_server),
            namespace: self.text("namespace"),
            registration: Registration {
                advertise_client_url: self.text("advertise-client-url"),
                resolver_prefix: self.text("resolver-prefix"),
                resolver_ttl: self.number("resolver-ttl"),
            },
            clients: TlsSettings {
                cert_file: self.text("cert-file"),
                key_file: self.text("key-file"),
                trusted_ca_file: self.text("trusted-ca-file"),
                crl_file: self.text("client-crl-file"),
                auto_tls: self.is_on("auto-tls"),
                ..TlsSettings::default()
            },
            servers: TlsSettings {
                cert_file: self.text("cert"),
                key_file: self.text("key"),
                trusted_ca_file: self.text("cacert"),
                auto_tls: self.is_on("insecure-skip-tls-verify"),
                ..TlsSettings::default()
            },
            protocol: Protocol {
                cipher_suites: self.list("listen-cipher-suites"),
                min_version: self.text("tls-min-version"),
                max_version: self.text("tls-max-version"),
            },
            data_dir: self.text("data-dir").into(),
            self_signed_cert_validity: self.number("self-signed-cert-validity"),
            max_concurrent_streams: Some(self.number("max-concurrent-streams")),
            keepalive: self.keepalive("grpc-keepalive-interval", "grpc-keepalive-timeout"),
        }
    }

    /// A warning for each flag that is set but has no effect.
    fn notices(&self) -> Vec<String> {
        let is_set = |name: &str| {
            // The gateway does not have these flags.
            let is_known = self.0.try_contains_id(name).is_ok();
            is_known && self.0.value_source(name) == Some(ValueSource::CommandLine)
        };
        let set = NO_EFFECT.iter().filter(|(name, ..)| is_set(name));
        set.map(|(name, _, _, why)| format!("--{name} has no effect: {why}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Parsed, Stop> {
        read(line.split(' ').map(OsString::from), None)
    }

    fn grpc_proxy(flags: &str) -> grpc::Options {
        match parse(&format!("grpc-proxy start {flags}")).unwrap().start {
            Start::GrpcProxy(options) => *options,
            Start::Gateway(_) => panic!("parsed as the wrong proxy"),
        }
    }

    #[test]
    fn flags_have_values_with_and_without_an_equals_sign() {
        let Start::Gateway(options) =
            parse("gateway start --endpoints=a:1,b:2 --endpoints c:3 --retry-delay 2s")
                .unwrap()
                .start
        else {
            panic!("parsed as the wrong proxy");
        };
        assert_eq!(options.places.endpoints, ["a:1", "b:2", "c:3"]);
        assert_eq!(options.retry_delay, Duration::from_secs(2));
        assert_eq!(options.listen_addr, "127.0.0.1:23790");
        let options = grpc_proxy("--cert a --cert b --auto-tls --insecure-skip-tls-verify=false");
        assert_eq!(options.servers.cert_file, "b");
        assert!(options.clients.auto_tls && !options.servers.auto_tls);
    }

    #[test]
    fn flag_defaults_match_the_library_defaults() {
        let started = parse("gateway start").unwrap().start;
        assert!(
            matches!(started, Start::Gateway(options) if options == gateway::Options::default())
        );
        let expected =
            grpc::Options { max_concurrent_streams: Some(grpc::CALLS), ..grpc::Options::default() };
        assert_eq!(format!("{:?}", grpc_proxy("--debug=false")), format!("{expected:?}"));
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
            ("gateway start --retry-delay soon", "1m30s"),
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
    fn optional_features_are_set_in_the_extra_options() {
        let extra = |line: &str| read_all(line.split(' ').map(OsString::from), None).unwrap().1;
        let defaults = format!("{:?}", ExtraOptions::default());
        assert_eq!(format!("{:?}", extra("grpc-proxy start")), defaults);
        let extra = extra(
            "grpc-proxy start --max-send-bytes 1 --max-recv-bytes 2 --dial-keepalive-time 3s \
             --dial-keepalive-timeout 0 --grpc-keepalive-min-time 4s \
             --experimental-serializable-ordering",
        );
        assert_eq!((extra.send_bytes_max, extra.receive_bytes_max), (Some(1), Some(2)));
        let keepalive =
            Keepalive { interval: Duration::from_secs(3), timeout: DEFAULT_KEEPALIVE_TIMEOUT };
        assert_eq!(extra.server_keepalive, Some(keepalive));
        assert_eq!(extra.client_ping_interval_min, Some(Duration::from_secs(4)));
        assert!(extra.serializable_ordering);
    }
}
