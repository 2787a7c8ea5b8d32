//! The `--cluster-*` options, which configure self-managed membership.

use std::path::PathBuf;

use revd_server::config::{ClusterSize, SelfManaged};

use super::option_values::OptionValues;
use super::{Config, Error, Invalid, Url, Urls};

/// The options that mean nothing without `--cluster-peers`.
const DEPENDENTS: [&str; 5] = [
    "cluster-size",
    "cluster-size-file",
    "cluster-secret-file",
    "cluster-restore-from",
    "cluster-restore-bump-revision",
];

/// Builds the settings, or returns `None` if `--cluster-peers` is not set.
///
/// # Errors
/// An option is set without one that it requires, or with one that it replaces.
pub(crate) fn assemble(values: &OptionValues) -> Result<Option<SelfManaged>, Error> {
    let invalid = |text: String| Error::Invalid(Invalid::SelfManaged(text));
    let text = |name: &str| values.text(name).filter(|text| !text.is_empty());
    let Some(peers) = text("cluster-peers") else {
        let orphan = DEPENDENTS.into_iter().find(|name| text(name).is_some());
        return orphan.map_or(Ok(None), |it| Err(invalid(format!("--{it} needs --cluster-peers"))));
    };
    if let Some(origin) = values.origin("initial-cluster") {
        return Err(invalid(format!("--cluster-peers replaces {origin}; remove one of them")));
    }
    let size = match (text("cluster-size"), text("cluster-size-file")) {
        (Some(size), None) => ClusterSize::Fixed(size.parse().unwrap_or_default()),
        (None, Some(path)) => ClusterSize::File(path.into()),
        _ => {
            let text = "--cluster-peers needs either --cluster-size or --cluster-size-file";
            return Err(invalid(text.to_owned()));
        }
    };
    let mut settings = SelfManaged::new(peers.split(','), size);
    settings.secret_file = text("cluster-secret-file").map(PathBuf::from);
    settings.restore_from = text("cluster-restore-from").map(PathBuf::from);
    if let Some(bump) = text("cluster-restore-bump-revision").and_then(|it| it.parse().ok()) {
        settings.restore_bump_revision = bump;
    }
    Ok(Some(settings))
}

/// The host name without its domain: the default name, so that all members can have the same flags.
pub(crate) fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    name.trim().split('.').next().map(str::to_owned)
}

/// Derives the advertised URLs that were not given from this member's URL in `--cluster-peers`.
/// Returns the options that it has set.
pub(crate) fn advertise(config: &mut Config, values: &OptionValues) -> Vec<&'static str> {
    let own = config.self_managed.as_ref().and_then(|settings| settings.url_of(&config.name));
    let (Some(own), mut derived) = (own, Vec::new()) else { return Vec::new() };
    let host =
        if own.host().contains(':') { format!("[{}]", own.host()) } else { own.host().into() };
    let is_wildcard = |url: &&Url| url.listen_address().is_some_and(|at| at.ip().is_unspecified());
    let clients = config.listen_client_urls.iter().filter(is_wildcard).filter_map(|url| {
        Url::parse(&format!("{}://{host}:{}", url.scheme().text(), url.port())).ok()
    });
    let clients: Vec<Url> = clients.collect();
    if !values.has("advertise-client-urls") && !clients.is_empty() && own.socket().is_none() {
        config.advertise_client_urls = clients.into();
        derived.push("advertise-client-urls");
    }
    if !values.has("initial-advertise-peer-urls") {
        config.initial_advertise_peer_urls = Urls::from(vec![own]);
        derived.push("initial-advertise-peer-urls");
    }
    derived
}
