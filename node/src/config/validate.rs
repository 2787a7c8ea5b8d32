//! Assembles the settings from the options, and checks the rules between them.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use revd_server::config::{InitialCluster, Spans};

use super::gates::Gates;
use super::given::{Given, Origin};
use super::options::{self, Other, Standing, Without};
use super::table::KNOWN;
use super::{
    AutoCompaction, ClusterState, CompactionMode, Config, Error, LARGE_REQUEST, Notice, Stop, Url,
    Urls, discovery, follow, value,
};
use crate::log;

/// Builds the settings from the given options and the defaults.
pub(crate) fn assemble(
    given: &Given,
    gates: &Gates,
    notices: &mut Vec<Notice>,
) -> Result<Config, Stop> {
    let refused = |error| Stop::Refused(error);
    if let Some(other) = given.text("proxy").filter(|proxy| !matches!(*proxy, "" | "off")) {
        return Err(refused(Error::Proxy(other.to_owned())));
    }
    let mut config = Config::default();
    for option in KNOWN {
        if let Some(text) = given.text(option.name) {
            option.place.set(&mut config, text).map_err(|error| refused(error.into()))?;
        }
    }
    config.initial_cluster = value::members(&config.initial_cluster);
    notices.extend(without_effect(given));
    keep_defaults(&mut config, given);
    config.data_dir = data_dir(given, &config.name, notices);
    config.wal_dir = given.text("wal-dir").filter(|path| !path.is_empty()).map(PathBuf::from);
    if given.text("initial-cluster-state") == Some("existing") {
        config.initial_cluster_state = ClusterState::Existing;
    }
    config.discovery = discovery::assemble(given).map_err(refused)?;
    config.registry_user = discovery::user(given).map_err(refused)?;
    config.follow = follow::assemble(given).map_err(refused)?;
    config.log = logging(given).map_err(refused)?;
    config.log_outputs = log_outputs(given).map_err(|error| refused(error.into()))?;
    config.extensive_metrics = match given.text("metrics") {
        None | Some("basic") => false,
        Some("extensive") => true,
        Some(other) => return Err(refused(Error::Metrics(other.to_owned()))),
    };
    config.lease_checkpoint |= gates.lease_checkpoint;
    config.lock_memory = given.is_on("memory-mlock");
    let hash_check = given.text("compact-hash-check-time").and_then(value::time);
    if let Some(nanoseconds @ 1..) = hash_check {
        config.comparison_interval =
            config.comparison_interval.min(Duration::from_nanos(nanoseconds));
    }
    config.spans = spans(given);
    if let Some(spans) = config.spans.as_ref().filter(|spans| spans.sampling_rate > 1_000_000) {
        return Err(refused(Error::SamplingRate(spans.sampling_rate)));
    }
    config.auto_compaction = auto_compaction(given).map_err(refused)?;
    Ok(config)
}

/// Puts back the defaults where 0 means them, as in etcd.
fn keep_defaults(config: &mut Config, given: &Given) {
    let default = revd_server::Config::default();
    if config.warning_request.is_zero() {
        config.warning_request = default.warning_request;
    }
    if config.checkpoint_entries == 0 {
        config.checkpoint_entries = default.checkpoint_entries;
    }
    // A flag with 0 is refused later on.
    let validity = given.origin("self-signed-cert-validity");
    if config.self_signed_cert_validity == 0 && matches!(validity, Some(Origin::Key { .. })) {
        config.self_signed_cert_validity = default.self_signed_cert_validity;
    }
    if config.comparison_interval.is_zero() {
        config.comparison_interval = default.comparison_interval;
    }
    if config.watch_progress_interval.is_zero() {
        config.watch_progress_interval = default.watch_progress_interval;
    }
}

/// The option with this name, if revd does nothing for it and the value asks for something.
fn without(name: &str, text: &str) -> Option<&'static Other> {
    let Some(Standing::Other(option)) = options::look_up(name) else { return None };
    let asks = !matches!(text, "" | "false") && text != option.default;
    asks.then_some(option)
}

/// Tells once which options have no effect.
fn without_effect(given: &Given) -> Option<Notice> {
    let names = |what: Without| -> Vec<String> {
        let of = |name: &str, text: &str| without(name, text).is_some_and(|o| o.without == what);
        let options = given.iter().filter(|(name, value)| of(name, &value.text));
        options.map(|(_, value)| value.origin.to_string()).collect()
    };
    let (meaningless, not_built) = (names(Without::Meaning), names(Without::Effect));
    let is_any = !meaningless.is_empty() || !not_built.is_empty();
    is_any.then_some(Notice::WithoutEffect { meaningless, not_built })
}

fn spans(given: &Given) -> Option<Spans> {
    let text = |name, default: &str| given.text(name).unwrap_or(default).to_owned();
    let rate = given.text("distributed-tracing-sampling-rate").and_then(|rate| rate.parse().ok());
    given.is_on("enable-distributed-tracing").then(|| Spans {
        address: text("distributed-tracing-address", "localhost:4317"),
        service_name: text("distributed-tracing-service-name", "etcd"),
        instance_id: text("distributed-tracing-instance-id", ""),
        sampling_rate: rate.unwrap_or_default(),
    })
}

fn auto_compaction(given: &Given) -> Result<AutoCompaction, Error> {
    let default = AutoCompaction::default();
    let mode = given.text("auto-compaction-mode").unwrap_or(default.mode.as_str());
    // An empty text means the default.
    let retention = given.text("auto-compaction-retention").filter(|text| !text.is_empty());
    let retention = retention.unwrap_or(&default.retention);
    let mode = CompactionMode::parse(&mode.to_lowercase())
        .ok_or_else(|| Error::CompactionMode(mode.to_owned()))?;
    AutoCompaction::new(mode, retention)
        .or_else(|| AutoCompaction::new(mode, &format!("{}ns", value::time(retention)?)))
        .ok_or_else(|| Error::Retention(retention.to_owned()))
}

fn data_dir(given: &Given, name: &str, notices: &mut Vec<Notice>) -> PathBuf {
    match given.text("data-dir").filter(|path| !path.is_empty()) {
        Some(path) => PathBuf::from(path),
        None => {
            let path = format!("{name}.revd");
            notices.push(Notice::DefaultDataDir(path.clone()));
            PathBuf::from(path)
        }
    }
}

fn log_outputs(given: &Given) -> Result<log::Outputs, log::InvalidOutputs> {
    let outputs = log::Outputs::parse(given.text("log-outputs").unwrap_or_default())?;
    if !given.is_on("enable-log-rotation") {
        return Ok(outputs);
    }
    outputs.rotated(given.text("log-rotation-config-json").unwrap_or("{}"))
}

fn logging(given: &Given) -> Result<log::Settings, Error> {
    // capnslog was the logger of etcd 3.4. What it asks for, lines of text, is --log-format now.
    if let Some(logger) = given.text("logger").filter(|name| !matches!(*name, "zap" | "capnslog")) {
        return Err(Error::Logger(logger.to_owned()));
    }
    let mut settings = log::Settings::default();
    if let Some(level) = given.text("log-level").and_then(|text| text.parse().ok()) {
        settings.level = level;
    }
    if let Some(format) = given.text("log-format") {
        settings.format = match format {
            "json" => log::Format::Json,
            "console" => log::Format::Console,
            other => return Err(Error::LogFormat(other.to_owned())),
        };
    }
    Ok(settings)
}

/// The rules for the settings, in etcd's order.
pub(crate) fn check(config: &Config) -> Result<(), Stop> {
    for (name, urls) in [
        ("listen-peer-urls", &config.listen_peer_urls),
        ("listen-client-urls", &config.listen_client_urls),
        ("initial-advertise-peer-urls", &config.initial_advertise_peer_urls),
    ] {
        if urls.is_empty() {
            return Err(Stop::Refused(Error::Empty(name)));
        }
    }
    config.check_urls().map_err(|invalid| Stop::Refused(invalid.into()))?;
    config.check_tls().map_err(|invalid| Stop::Refused(invalid.into()))?;
    config.check_timing().map_err(|invalid| Stop::Refused(invalid.into()))
}

/// Completes settings that follow from others: the URLs to advertise from those to listen on, and
/// the initial cluster of a member that names no other.
pub(crate) fn complete(config: &mut Config, given: &Given, notices: &mut Vec<Notice>) {
    let (default, config) = (revd_server::Config::default(), &mut config.server);
    let host = std::cell::OnceCell::new();
    let host_of =
        |url: &Url| if is_everywhere(url) { *host.get_or_init(default_host) } else { None };
    // Where nothing is said, the listeners tell. Where the default is written out, it still cannot
    // be meant for a listener on all addresses.
    let is_open = |name, urls: &Urls, default: &Urls, listen: &Urls| {
        !given.has(name) || (urls == default && listen.iter().any(is_everywhere))
    };
    let (urls, usual) = (&config.advertise_client_urls, &default.advertise_client_urls);
    if is_open("advertise-client-urls", urls, usual, &config.listen_client_urls) {
        config.advertise_client_urls = reachable(&config.listen_client_urls, host_of);
    }
    let (urls, usual) = (&config.initial_advertise_peer_urls, &default.initial_advertise_peer_urls);
    if is_open("initial-advertise-peer-urls", urls, usual, &config.listen_peer_urls) {
        let listed = given.text("initial-cluster").and_then(|text| own_urls(text, &config.name));
        config.initial_advertise_peer_urls =
            listed.unwrap_or_else(|| reachable(&config.listen_peer_urls, host_of));
    }
    if let Some(host) = host.into_inner().flatten() {
        notices.push(Notice::DefaultHost(host.to_string()));
    }
    if config.name == default.name {
        notices.push(Notice::DefaultName);
    }
    if !given.has("initial-cluster") {
        let entries = config.initial_advertise_peer_urls.iter();
        let entries: Vec<String> = entries.map(|url| format!("{}={url}", config.name)).collect();
        config.initial_cluster = entries.join(",");
    }
    if config.max_request_bytes > LARGE_REQUEST {
        notices.push(Notice::LargeRequests(config.max_request_bytes));
    }
}

/// The first advertised IP address that other machines can reach, as etcd chooses it.
pub(crate) fn source_address(advertised: &Urls) -> Option<IpAddr> {
    let mut addresses = advertised.iter().filter_map(|url| url.host().parse::<IpAddr>().ok());
    addresses.find(|address| !address.is_loopback() && !address.is_unspecified())
}

/// Whether a listener takes connections for all addresses of the machine.
fn is_everywhere(url: &Url) -> bool {
    matches!(url.host(), "0.0.0.0" | "::")
}

/// This member's URLs in the initial cluster, if it is listed there.
fn own_urls(cluster: &str, name: &str) -> Option<Urls> {
    let cluster = InitialCluster::parse(cluster).ok()?;
    cluster.iter().find(|(member, _)| *member == name).map(|(_, urls)| urls.clone())
}

/// The URLs under which others reach these listeners. Those that only this machine reaches are left
/// out if there are others.
fn reachable(listen: &Urls, host_of: impl Fn(&Url) -> Option<IpAddr>) -> Urls {
    let local = |url: &Url| url.listen_address().is_some_and(|address| address.ip().is_loopback());
    let is_far = listen.iter().any(|url| !local(url));
    let urls = listen.iter().filter(|url| !is_far || !local(url));
    let urls = urls.map(|url| match host_of(url) {
        Some(host) => url.at(host, url.port()),
        // Without any route, nobody else reaches this machine.
        None if is_everywhere(url) => url.at(Ipv4Addr::LOCALHOST.into(), url.port()),
        None => url.clone(),
    });
    Urls::from(urls.collect::<Vec<Url>>())
}

/// The address that this machine uses for its default route, an IPv4 address if there is one.
///
/// Connecting a UDP socket sends nothing, but makes the kernel choose the address.
fn default_host() -> Option<IpAddr> {
    [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")].iter().find_map(
        |(local, remote)| {
            let socket = UdpSocket::bind(local).ok()?;
            socket.connect(remote).ok()?;
            let address = socket.local_addr().ok()?.ip();
            (!address.is_unspecified() && !address.is_loopback()).then_some(address)
        },
    )
}
