//! Builds the [`Config`] from the option values, derives missing settings, and validates the
//! result.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use revd_server::Config;
use revd_server::config::{InitialCluster, Spans};

use super::feature_gates::FeatureGates;
use super::option_values::{OptionValues, Origin};
use super::options::{self, NoEffect, NoEffectOption, Support};
use super::table;
use super::{
    AutoCompaction, ClusterState, CompactionMode, Error, Notice, RECOMMENDED_REQUEST_BYTES_MAX,
    Stop, Url, Urls, discovery, migration, self_managed, value,
};
use crate::log;

/// Applies the option values to the default configuration.
pub(crate) fn assemble(
    values: &OptionValues,
    gates: &FeatureGates,
    notices: &mut Vec<Notice>,
) -> Result<super::Config, Stop> {
    let reject = |error| Stop::Refused(error);
    if let Some(other) = values.text("proxy").filter(|proxy| !matches!(*proxy, "" | "off")) {
        return Err(reject(Error::Proxy(other.to_owned())));
    }
    let mut config = Config::default();
    for option in table::options() {
        if let Some(text) = values.text(option.name) {
            option.field.set(&mut config, text).map_err(|error| reject(error.into()))?;
        }
    }
    config.initial_cluster = value::normalize_cluster(&config.initial_cluster);
    notices.extend(no_effect_notice(values));
    replace_zeros_with_defaults(&mut config, values);
    config.self_managed = self_managed::assemble(values).map_err(reject)?;
    notices.extend(self_managed::overridden(values));
    if config.self_managed.is_some() && !values.has("name") {
        config.name = self_managed::host_name().unwrap_or_default();
    }
    let path = |name| values.text(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    config.root_password_file = path("root-password-file");
    config.data_dir = data_dir(values, &config.name, notices).map_err(Stop::Refused)?;
    config.wal_dir = path("wal-dir");
    if values.text("initial-cluster-state") == Some("existing") {
        config.initial_cluster_state = ClusterState::Existing;
    }
    config.discovery = discovery::assemble(values).map_err(reject)?;
    config.registry_user = discovery::user(values).map_err(reject)?;
    config.follow = migration::assemble(values).map_err(reject)?;
    let log = logging(values).map_err(reject)?;
    let log_outputs = log_outputs(values).map_err(|error| reject(error.into()))?;
    config.extensive_metrics = match values.text("metrics") {
        None | Some("basic") => false,
        Some("extensive") => true,
        Some(other) => return Err(reject(Error::Metrics(other.to_owned()))),
    };
    config.member.lease_checkpoint |= gates.lease_checkpoint;
    // An operator who has chosen an election timeout expects no election before it.
    config.member.fast_failover = (values.has("fast-failover") || values.has("election-timeout"))
        .then(|| values.is_on("fast-failover"));
    let lock_memory = values.is_on("memory-mlock");
    let hash_check = values.text("compact-hash-check-time").and_then(value::duration_nanos);
    if let Some(nanoseconds @ 1..) = hash_check {
        config.member.comparison_interval =
            config.member.comparison_interval.min(Duration::from_nanos(nanoseconds));
    }
    config.spans = spans(values);
    if let Some(spans) = config.spans.as_ref().filter(|spans| spans.sampling_rate > 1_000_000) {
        return Err(reject(Error::SamplingRate(spans.sampling_rate)));
    }
    config.reloadable.auto_compaction = auto_compaction(values).map_err(reject)?;
    Ok(super::Config { server: config, log, log_outputs, lock_memory })
}

/// Restores the default of the options for which 0 means "default", as in etcd.
fn replace_zeros_with_defaults(config: &mut Config, values: &OptionValues) {
    let default = Config::default();
    if config.warning_request.is_zero() {
        config.warning_request = default.warning_request;
    }
    if config.member.checkpoint_entries == 0 {
        config.member.checkpoint_entries = default.member.checkpoint_entries;
    }
    // Only in a file does 0 mean the default. As a flag or a variable, it is rejected later.
    let validity = values.origin("self-signed-cert-validity");
    if config.self_signed_cert_validity == 0 && matches!(validity, Some(Origin::Key { .. })) {
        config.self_signed_cert_validity = default.self_signed_cert_validity;
    }
    if config.member.comparison_interval.is_zero() {
        config.member.comparison_interval = default.member.comparison_interval;
    }
    if config.watch_progress_interval.is_zero() {
        config.watch_progress_interval = default.watch_progress_interval;
    }
}

/// The option `name`, if it has no effect and `text` is not its default value.
fn no_effect_option(name: &str, text: &str) -> Option<&'static NoEffectOption> {
    let Some(Support::NoEffect(option)) = options::look_up(name) else { return None };
    let is_changed = !matches!(text, "" | "false") && text != option.default;
    is_changed.then_some(option)
}

/// One notice that lists all options that are set but have no effect.
fn no_effect_notice(values: &OptionValues) -> Option<Notice> {
    let names = |category: NoEffect| -> Vec<String> {
        let is_match = |name: &str, text: &str| {
            no_effect_option(name, text).is_some_and(|o| o.category == category)
        };
        let options = values.iter().filter(|(name, value)| is_match(name, &value.text));
        options.map(|(_, value)| value.origin.to_string()).collect()
    };
    let (meaningless, not_built) = (names(NoEffect::NotNeeded), names(NoEffect::NotImplemented));
    let is_any = !meaningless.is_empty() || !not_built.is_empty();
    is_any.then_some(Notice::WithoutEffect { meaningless, not_built })
}

fn spans(values: &OptionValues) -> Option<Spans> {
    let text = |name, default: &str| values.text(name).unwrap_or(default).to_owned();
    let rate = values.text("distributed-tracing-sampling-rate").and_then(|rate| rate.parse().ok());
    values.is_on("enable-distributed-tracing").then(|| Spans {
        address: text("distributed-tracing-address", "localhost:4317"),
        service_name: text("distributed-tracing-service-name", "etcd"),
        instance_id: text("distributed-tracing-instance-id", ""),
        sampling_rate: rate.unwrap_or_default(),
    })
}

fn auto_compaction(values: &OptionValues) -> Result<AutoCompaction, Error> {
    let default = AutoCompaction::default();
    let mode = values.text("auto-compaction-mode").unwrap_or(default.mode.as_str());
    // An empty value means the default.
    let retention = values.text("auto-compaction-retention").filter(|text| !text.is_empty());
    let retention = retention.unwrap_or(&default.retention);
    let mode = CompactionMode::parse(&mode.to_lowercase())
        .ok_or_else(|| Error::CompactionMode(mode.to_owned()))?;
    AutoCompaction::new(mode, retention)
        .or_else(|| AutoCompaction::new(mode, &format!("{}ns", value::duration_nanos(retention)?)))
        .ok_or_else(|| Error::Retention(retention.to_owned()))
}

fn data_dir(
    values: &OptionValues,
    name: &str,
    notices: &mut Vec<Notice>,
) -> Result<PathBuf, Error> {
    match values.text("data-dir").filter(|path| !path.is_empty()) {
        Some(path) => Ok(PathBuf::from(path)),
        None => {
            let [own, of_etcd] = ["revd", "etcd"].map(|suffix| format!("{name}.{suffix}"));
            // In place of etcd, as in the container image, revd must find etcd's data.
            let program = std::env::args_os().next().map(PathBuf::from);
            let is_etcd = program.is_some_and(|name| name.ends_with("etcd"));
            // `snapshot restore` writes there by default, as etcdutl does.
            let is_restored = Path::new(&of_etcd).join("member/revd").exists();
            let path = match Path::new(&of_etcd).join("member").exists() {
                _ if Path::new(&own).exists() => own,
                _ if is_etcd || is_restored => of_etcd,
                true => return Err(Error::DataOfEtcd { own, of_etcd }),
                false => own,
            };
            notices.push(Notice::DefaultDataDir(path.clone()));
            Ok(PathBuf::from(path))
        }
    }
}

fn log_outputs(values: &OptionValues) -> Result<log::Outputs, log::InvalidOutputs> {
    let outputs = log::Outputs::parse(values.text("log-outputs").unwrap_or_default())?;
    if !values.is_on("enable-log-rotation") {
        return Ok(outputs);
    }
    outputs.rotated(values.text("log-rotation-config-json").unwrap_or("{}"))
}

fn logging(values: &OptionValues) -> Result<log::Settings, Error> {
    // capnslog was etcd 3.4's logger. It is accepted, but only `--log-format` selects text lines.
    if let Some(logger) = values.text("logger").filter(|name| !matches!(*name, "zap" | "capnslog"))
    {
        return Err(Error::Logger(logger.to_owned()));
    }
    let mut settings = log::Settings::default();
    if let Some(level) = values.text("log-level").and_then(|text| text.parse().ok()) {
        settings.level = level;
    }
    if let Some(format) = values.text("log-format") {
        settings.format = match format {
            "json" => log::Format::Json,
            "console" => log::Format::Console,
            other => return Err(Error::LogFormat(other.to_owned())),
        };
    }
    Ok(settings)
}

/// Validates the configuration, in the same order as etcd.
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
    config.check_self_managed().map_err(|invalid| Stop::Refused(invalid.into()))?;
    config.check_archive().map_err(|invalid| Stop::Refused(invalid.into()))?;
    config.check_timing().map_err(|invalid| Stop::Refused(invalid.into()))
}

/// Derives the settings that were not given: the advertised URLs from the listen URLs, and the
/// initial cluster from the member's own name and peer URLs.
pub(crate) fn complete(config: &mut Config, values: &OptionValues, notices: &mut Vec<Notice>) {
    let derived = self_managed::advertise(config, values);
    let default = Config::default();
    let host = std::cell::OnceCell::new();
    let host_of = |url: &Url| if is_wildcard(url) { *host.get_or_init(default_host) } else { None };
    // An advertised URL is derived if it is not set. It is also derived if it is set to the default
    // (localhost) while the listener has a wildcard address, which cannot be intended.
    let must_derive = |name, urls: &Urls, default: &Urls, listen: &Urls| {
        !derived.contains(&name)
            && (!values.has(name) || (urls == default && listen.iter().any(is_wildcard)))
    };
    let (urls, default_urls) = (&config.advertise_client_urls, &default.advertise_client_urls);
    if must_derive("advertise-client-urls", urls, default_urls, &config.listen_client_urls) {
        config.advertise_client_urls = reachable(&config.listen_client_urls, host_of);
    }
    let (urls, default_urls) =
        (&config.initial_advertise_peer_urls, &default.initial_advertise_peer_urls);
    if must_derive("initial-advertise-peer-urls", urls, default_urls, &config.listen_peer_urls) {
        let listed = values.text("initial-cluster").and_then(|text| own_urls(text, &config.name));
        config.initial_advertise_peer_urls =
            listed.unwrap_or_else(|| reachable(&config.listen_peer_urls, host_of));
    }
    if let Some(host) = host.into_inner().flatten() {
        notices.push(Notice::DefaultHost(host.to_string()));
    }
    if config.name == default.name {
        notices.push(Notice::DefaultName);
    }
    config.is_initial_cluster_set = values.has("initial-cluster");
    if !config.is_initial_cluster_set {
        let entries = config.initial_advertise_peer_urls.iter();
        let entries: Vec<String> = entries.map(|url| format!("{}={url}", config.name)).collect();
        config.initial_cluster = entries.join(",");
    }
    if config.member.max_request_bytes > RECOMMENDED_REQUEST_BYTES_MAX {
        notices.push(Notice::LargeRequests(config.member.max_request_bytes));
    }
}

/// The source address for peer connections: as in etcd, the first advertised IP address that is
/// neither loopback nor a wildcard.
pub(crate) fn source_address(advertised: &Urls) -> Option<IpAddr> {
    let mut addresses = advertised.iter().filter_map(|url| url.host().parse::<IpAddr>().ok());
    addresses.find(|address| !address.is_loopback() && !address.is_unspecified())
}

/// Whether the URL has a wildcard address, which listens on all interfaces.
fn is_wildcard(url: &Url) -> bool {
    matches!(url.host(), "0.0.0.0" | "::")
}

/// This member's URLs in the initial cluster, if it is listed there.
fn own_urls(cluster: &str, name: &str) -> Option<Urls> {
    let cluster = InitialCluster::parse(cluster).ok()?;
    cluster.iter().find(|(member, _)| *member == name).map(|(_, urls)| urls.clone())
}

/// The URLs to advertise for these listeners. Loopback URLs are omitted if there is any other URL.
fn reachable(listen: &Urls, host_of: impl Fn(&Url) -> Option<IpAddr>) -> Urls {
    let is_loopback =
        |url: &Url| url.listen_address().is_some_and(|address| address.ip().is_loopback());
    let has_external = listen.iter().any(|url| !is_loopback(url));
    let urls = listen.iter().filter(|url| !has_external || !is_loopback(url));
    let urls = urls.map(|url| match host_of(url) {
        Some(host) => url.at(host, url.port()),
        // Without a default route, fall back to loopback.
        None if is_wildcard(url) => url.at(Ipv4Addr::LOCALHOST.into(), url.port()),
        None => url.clone(),
    });
    Urls::from(urls.collect::<Vec<Url>>())
}

/// The local address of the default route, preferably IPv4.
///
/// Connecting a UDP socket sends no packet, but makes the kernel choose the source address.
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
