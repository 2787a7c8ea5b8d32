//! The command lines `revd gateway start` and `revd grpc-proxy start`, with etcd's flags.
//!
//! They differ from those of the server as they do in etcd: flags have two dashes, a mistake ends
//! the start with exit code 1, and no `ETCD_*` variable counts.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;

use clap::builder::ValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use revd_proxy::grpc::{Keepalive, Registration};
use revd_proxy::{Discovery, ExtraOptions, Places, gateway, grpc};
use revd_server::config::{Protocol, TlsSettings};
use revd_server::fields::redact;

use crate::config::value;
use crate::log;

/// What a value looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Text,
    /// Texts with commas between them. The flag may come again.
    List,
    Switch,
    Time,
    Number,
}

/// A flag: its name, kind and default, and what it does.
type Flag = (&'static str, Kind, &'static str, &'static str);

/// What both proxies have.
const COMMON: &[Flag] = &[
    ("listen-addr", Kind::Text, "127.0.0.1:23790", "Where clients connect, host:port"),
    ("endpoints", Kind::List, "127.0.0.1:2379", "The servers of the cluster, host:port"),
    ("discovery-srv", Kind::Text, "", "Domain whose SRV records name the servers"),
    ("discovery-srv-name", Kind::Text, "", "Suffix in the names of these records"),
    ("insecure-discovery", Kind::Switch, "false", "Also use records of servers without TLS"),
    ("experimental-dns-wait", Kind::Time, "1m0s", "How long the start waits for DNS records"),
];

const GATEWAY: &[Flag] = &[
    (
        "trusted-ca-file",
        Kind::Text,
        "",
        "Authorities of the servers' certificates, which are checked before each connection",
    ),
    ("retry-delay", Kind::Time, "1m0s", "How long a server that has failed comes after all others"),
];

const GRPC_PROXY: &[Flag] = &[
    ("namespace", Kind::Text, "", "What all keys of clients begin with at the servers"),
    (
        "advertise-client-url",
        Kind::Text,
        "127.0.0.1:23790",
        "The address that clients get as the only member; empty: they get the servers",
    ),
    ("resolver-prefix", Kind::Text, "", "Keys at which proxies register, to be named as members"),
    ("resolver-ttl", Kind::Number, "0", "Seconds until a silent proxy is not named any more"),
    (
        "metrics-addr",
        Kind::Text,
        "",
        "A further port for monitoring alone, such as http://[::]:2381",
    ),
    ("cert", Kind::Text, "", "Certificate for the servers; it must have no common name"),
    ("key", Kind::Text, "", "Its key"),
    ("cacert", Kind::Text, "", "Authorities of the servers' certificates"),
    (
        "insecure-skip-tls-verify",
        Kind::Switch,
        "false",
        "Check no server's certificate (for tests)",
    ),
    ("cert-file", Kind::Text, "", "Certificate for clients"),
    ("key-file", Kind::Text, "", "Its key"),
    ("trusted-ca-file", Kind::Text, "", "Authorities of certificates that clients must then have"),
    ("client-crl-file", Kind::Text, "", "Revoked certificates of clients"),
    ("auto-tls", Kind::Switch, "false", "Make a certificate for clients"),
    ("self-signed-cert-validity", Kind::Number, "1", "Years for which it is made"),
    ("data-dir", Kind::Text, "default.proxy", "Where it is kept; nothing else is"),
    ("listen-cipher-suites", Kind::List, "", "Cipher suites for clients with TLS 1.2"),
    ("tls-min-version", Kind::Text, "TLS1.2", "Oldest version of TLS for clients"),
    ("tls-max-version", Kind::Text, "", "Newest version of TLS for clients"),
    ("max-concurrent-streams", Kind::Number, "10000", "Calls that a client may have open"),
    (
        "grpc-keepalive-interval",
        Kind::Time,
        "2h0m0s",
        "A silent client is asked for a sign of life",
    ),
    ("grpc-keepalive-timeout", Kind::Time, "20s", "So much time it has to give it"),
    ("grpc-keepalive-min-time", Kind::Time, "0s", "Minimum time between a client's pings; 0: none"),
    ("dial-keepalive-time", Kind::Time, "0s", "Time between probes of the server; 0: no probes"),
    (
        "dial-keepalive-timeout",
        Kind::Time,
        "20s",
        "Time for a probe before the next server is used",
    ),
    (
        "endpoints-auto-sync-interval",
        Kind::Time,
        "0s",
        "Time between updates of the endpoints from the member list; 0: never",
    ),
    ("max-send-bytes", Kind::Number, "0", "Largest request to forward; 0: the servers' limit"),
    ("max-recv-bytes", Kind::Number, "0", "Largest message to accept from a server; 0: no limit"),
    (
        "experimental-serializable-ordering",
        Kind::Switch,
        "false",
        "Never return an older revision for a serializable read than before",
    ),
    ("experimental-enable-grpc-logging", Kind::Switch, "false", "Log each call, without messages"),
    ("enable-pprof", Kind::Switch, "false", "Serve CPU profiles at /debug/pprof"),
    ("debug", Kind::Switch, "false", "Log everything"),
];

/// Flags that etcd's proxy has and this one does not need, and why.
const WITHOUT_EFFECT: &[Flag] = &[
    (
        "permit-without-stream",
        Kind::Switch,
        "false",
        "the probes of --dial-keepalive-time are always sent, also without open calls",
    ),
    (
        "experimental-leasing-prefix",
        Kind::Text,
        "",
        "reads are not cached, and writes do not invalidate the caches of etcd's leasing clients",
    ),
];

/// What a keepalive timeout of 0 means, as in grpc-go.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// What to start.
#[derive(Debug)]
pub enum Start {
    /// `revd gateway start`
    Gateway(gateway::Options),
    /// `revd grpc-proxy start`
    GrpcProxy(Box<grpc::Options>),
}

/// A command line that starts a proxy.
#[derive(Debug)]
pub struct Parsed {
    /// What to start.
    pub start: Start,
    /// The lowest level of the log.
    pub level: log::Level,
    /// What was given without need, for the log.
    pub notices: Vec<String>,
}

/// A command line that starts nothing.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// The help that was asked for.
    Help(String),
    /// What is wrong, with the usage.
    Usage(String),
}

/// Whether a command line is about a proxy, by its first word.
#[must_use]
pub fn are_named_by(word: &OsString) -> bool {
    word == "gateway" || word == "grpc-proxy"
}

/// Reads the words after the program's name. SRV records are asked for at `name_server`, if not at
/// the system's.
///
/// # Errors
/// [`Stop`]: a request for help, or an invalid flag.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
    name_server: Option<SocketAddr>,
) -> Result<Parsed, Stop> {
    read_all(arguments, name_server).map(|(parsed, _)| parsed)
}

/// As [`read`], with the options for `start_with`.
///
/// # Errors
/// As [`read`].
pub fn read_all(
    arguments: impl IntoIterator<Item = OsString>,
    name_server: Option<SocketAddr>,
) -> Result<(Parsed, ExtraOptions), Stop> {
    let words = std::iter::once(OsString::from("revd")).chain(subcommand_first(arguments));
    let matches = commands().try_get_matches_from(words).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            Stop::Help(error.to_string())
        }
        _ => Stop::Usage(error.to_string()),
    })?;
    let (command, matches) = matches.subcommand().expect("clap demands a command");
    let (_, flags) = matches.subcommand().expect("clap demands `start`");
    let (flags, mut level) = (Given(flags), log::Level::Info);
    let mut extra = ExtraOptions::default();
    extra.dns_wait = flags.time("experimental-dns-wait");
    let start = match command {
        "gateway" => Start::Gateway(flags.gateway(name_server)),
        _ => {
            if flags.is_on("debug") {
                level = log::Level::Debug;
            }
            flags.add_grpc_proxy(&mut extra);
            Start::GrpcProxy(Box::new(flags.grpc_proxy(name_server)))
        }
    };
    Ok((Parsed { start, level, notices: flags.notices() }, extra))
}

/// Moves `start` in front of the flags, because etcd accepts it anywhere among them.
fn subcommand_first(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let takes_value = |name: &str| {
        let mut all = [COMMON, GATEWAY, GRPC_PROXY, WITHOUT_EFFECT].into_iter().flatten();
        all.any(|(known, kind, ..)| *known == name && *kind != Kind::Switch)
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

fn commands() -> Command {
    let named = |name: &'static str, about: &'static str, start: Command| {
        let group = Command::new(name).about(about).subcommand(start);
        group.subcommand_required(true).arg_required_else_help(true)
    };
    let gateway = start("forward TCP connections to the servers of a cluster", GATEWAY);
    let proxy = start("answer etcd's gRPC API before a cluster", GRPC_PROXY);
    let without_effect = WITHOUT_EFFECT.iter().map(|flag| argument(flag).hide(true));
    Command::new("revd")
        .disable_help_subcommand(true)
        .subcommand(named("gateway", "a proxy for TCP", gateway))
        .subcommand(named("grpc-proxy", "a proxy for gRPC", proxy.args(without_effect)))
}

fn start(about: &'static str, flags: &[Flag]) -> Command {
    Command::new("start").about(about).args(COMMON.iter().chain(flags).map(argument))
}

fn argument(&(name, kind, default, help): &Flag) -> Arg {
    let argument = Arg::new(name).long(name).help(help).hide_default_value(default.is_empty());
    match kind {
        Kind::List => argument
            .value_name("a,b")
            .action(ArgAction::Append)
            .value_delimiter(',')
            .default_value(default),
        Kind::Switch => argument
            .value_name("true|false")
            .overrides_with(name)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value(default)
            .value_parser(ValueParser::new(switch)),
        Kind::Text => argument.value_name("text").overrides_with(name).default_value(default),
        Kind::Time => argument
            .value_name("duration")
            .overrides_with(name)
            .default_value(default)
            .value_parser(ValueParser::new(time)),
        Kind::Number => argument
            .value_name("number")
            .overrides_with(name)
            .default_value(default)
            .value_parser(clap::value_parser!(u32)),
    }
}

fn switch(text: &str) -> Result<bool, String> {
    value::switch(text).ok_or_else(|| "it must be true or false".to_owned())
}

fn time(text: &str) -> Result<Duration, String> {
    let wanted = || "it must be a duration, such as 1m30s".to_owned();
    value::time(text).map(Duration::from_nanos).ok_or_else(wanted)
}

/// The flags of a command line. Each has a value, if only its default.
struct Given<'a>(&'a ArgMatches);

impl Given<'_> {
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

    fn time(&self, name: &str) -> Duration {
        self.0.get_one::<Duration>(name).copied().unwrap_or_default()
    }

    fn number(&self, name: &str) -> u32 {
        self.0.get_one::<u32>(name).copied().unwrap_or_default()
    }

    /// A duration for which 0 means "off".
    fn positive_time(&self, name: &str) -> Option<Duration> {
        Some(self.time(name)).filter(|time| !time.is_zero())
    }

    fn keepalive(&self, interval: &str, timeout: &str) -> Option<Keepalive> {
        let timeout = self.positive_time(timeout).unwrap_or(KEEPALIVE_TIMEOUT);
        self.positive_time(interval).map(|interval| Keepalive { interval, timeout })
    }

    fn add_grpc_proxy(&self, extra: &mut ExtraOptions) {
        let limit = |name| Some(self.number(name) as usize).filter(|bytes| *bytes > 0);
        extra.auto_sync_interval = self.positive_time("endpoints-auto-sync-interval");
        extra.send_bytes_max = limit("max-send-bytes");
        extra.receive_bytes_max = limit("max-recv-bytes");
        extra.serializable_ordering = self.is_on("experimental-serializable-ordering");
        extra.server_keepalive = self.keepalive("dial-keepalive-time", "dial-keepalive-timeout");
        extra.client_ping_interval_min = self.positive_time("grpc-keepalive-min-time");
        extra.log_calls = self.is_on("experimental-enable-grpc-logging");
        extra.profiles = self.is_on("enable-pprof").then_some(revd_server::http::profiles::serve);
    }

    fn places(&self, name_server: Option<SocketAddr>) -> Places {
        let domain = self.text("discovery-srv");
        let discovery = (!domain.is_empty()).then(|| Discovery {
            domain,
            suffix: self.text("discovery-srv-name"),
            insecure: self.is_on("insecure-discovery"),
            name_server,
        });
        // An endpoint with userinfo is rejected later, by an error that quotes it.
        let endpoints = redact::addresses(&self.list("endpoints").join(",")).into_owned();
        let endpoints = endpoints.split_terminator(',').map(str::to_owned).collect();
        Places { endpoints, discovery }
    }

    fn gateway(&self, name_server: Option<SocketAddr>) -> gateway::Options {
        gateway::Options {
            listen_addr: self.text("listen-addr"),
            places: self.places(name_server),
            trusted_ca_file: self.text("trusted-ca-file"),
            retry_delay: self.time("retry-delay"),
        }
    }

    fn grpc_proxy(&self, name_server: Option<SocketAddr>) -> grpc::Options {
        grpc::Options {
            listen_addr: self.text("listen-addr"),
            metrics_addr: self.text("metrics-addr"),
            places: self.places(name_server),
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

    /// What to say about flags without an effect.
    fn notices(&self) -> Vec<String> {
        let is_given = |name: &str| {
            // The gateway does not know these flags.
            let is_known = self.0.try_contains_id(name).is_ok();
            is_known && self.0.value_source(name) == Some(ValueSource::CommandLine)
        };
        let given = WITHOUT_EFFECT.iter().filter(|(name, ..)| is_given(name));
        given.map(|(name, _, _, why)| format!("--{name} has no effect: {why}")).collect()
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
            Start::Gateway(_) => panic!("it is another command"),
        }
    }

    #[test]
    fn flags_have_values_with_and_without_an_equals_sign() {
        let Start::Gateway(options) =
            parse("gateway start --endpoints=a:1,b:2 --endpoints c:3 --retry-delay 2s")
                .unwrap()
                .start
        else {
            panic!("it is another command");
        };
        assert_eq!(options.places.endpoints, ["a:1", "b:2", "c:3"]);
        assert_eq!(options.retry_delay, Duration::from_secs(2));
        assert_eq!(options.listen_addr, "127.0.0.1:23790");
        let options = grpc_proxy("--cert a --cert b --auto-tls --insecure-skip-tls-verify=false");
        assert_eq!(options.servers.cert_file, "b");
        assert!(options.clients.auto_tls && !options.servers.auto_tls);
    }

    #[test]
    fn defaults_are_those_of_the_crate() {
        let started = parse("gateway start").unwrap().start;
        assert!(
            matches!(started, Start::Gateway(options) if options == gateway::Options::default())
        );
        let wanted =
            grpc::Options { max_concurrent_streams: Some(grpc::CALLS), ..grpc::Options::default() };
        assert_eq!(format!("{:?}", grpc_proxy("--debug=false")), format!("{wanted:?}"));
    }

    #[test]
    fn flags_without_an_effect_are_taken_and_told() {
        let parsed = parse(
            "grpc-proxy start --experimental-leasing-prefix a --permit-without-stream --debug",
        )
        .unwrap();
        assert_eq!(parsed.notices.len(), 2, "{:?}", parsed.notices);
        assert!(parsed.notices[0].starts_with("--permit-without-stream has no effect: "));
        assert_eq!(parsed.level, log::Level::Debug);
    }

    #[test]
    fn mistakes_are_named_and_help_is_given() {
        for (line, word) in [
            ("gateway start --foo", "--foo"),
            ("gateway start --retry-delay soon", "1m30s"),
            ("gateway start --namespace a", "--namespace"),
            ("grpc-proxy start --resolver-ttl x", "--resolver-ttl"),
            ("grpc-proxy stop", "stop"),
        ] {
            let Err(Stop::Usage(text)) = parse(line) else { panic!("{line} is refused") };
            assert!(text.contains(word), "{line}: {text}");
        }
        for (line, word) in [
            ("gateway", "start"),
            ("gateway --help", "start"),
            ("gateway start --help", "--retry-delay"),
            ("grpc-proxy start -h", "--namespace"),
        ] {
            let Err(Stop::Help(text)) = parse(line) else { panic!("{line} asks for help") };
            assert!(text.contains(word), "{line}: {text}");
        }
    }

    #[test]
    fn start_may_stand_anywhere_among_the_flags() {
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
    fn flags_that_ask_for_behaviour_reach_the_proxy() {
        let extra = |line: &str| read_all(line.split(' ').map(OsString::from), None).unwrap().1;
        let defaults = format!("{:?}", ExtraOptions::default());
        assert_eq!(format!("{:?}", extra("grpc-proxy start")), defaults);
        let extra = extra(
            "grpc-proxy start --max-send-bytes 1 --max-recv-bytes 2 --dial-keepalive-time 3s \
             --dial-keepalive-timeout 0 --grpc-keepalive-min-time 4s \
             --experimental-serializable-ordering",
        );
        assert_eq!((extra.send_bytes_max, extra.receive_bytes_max), (Some(1), Some(2)));
        let keepalive = Keepalive { interval: Duration::from_secs(3), timeout: KEEPALIVE_TIMEOUT };
        assert_eq!(extra.server_keepalive, Some(keepalive));
        assert_eq!(extra.client_ping_interval_min, Some(Duration::from_secs(4)));
        assert!(extra.serializable_ordering);
    }
}
