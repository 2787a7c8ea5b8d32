//! The `--discovery*` options, with which the members of a new cluster find each other.

use std::time::Duration;

use revd_net::fields::parse_duration as duration;
use revd_net::tls::TlsRole;
use revd_server::config::{Discovery, Registry, RegistryUser, Service, Srv, TlsSettings};

use super::Error;
use super::option_values::OptionValues;

/// Builds the discovery settings, or returns `None` if no discovery method is configured.
///
/// # Errors
/// An option is set without one that it requires, an endpoint is invalid, or more than one
/// bootstrap method is configured.
pub(crate) fn assemble(values: &OptionValues) -> Result<Option<Discovery>, Error> {
    let text = |name| values.text(name).filter(|text: &&str| !text.is_empty());
    let (cluster, srv) = (text("initial-cluster"), text("discovery-srv"));
    let registry = text("discovery-endpoints").or(text("discovery-token"));
    let service = text("discovery");
    if [cluster, srv, registry, service].iter().flatten().count() > 1 {
        return Err(Error::ManyBootstraps);
    }
    if let Some(url) = service {
        let proxy = text("discovery-proxy").unwrap_or_default().to_owned();
        return Ok(Some(Discovery::Service(Service { url: url.to_owned(), proxy })));
    }
    if let Some(domain) = srv {
        let suffix = text("discovery-srv-name").unwrap_or_default().to_owned();
        let domain = domain.to_owned();
        return Ok(Some(Discovery::Srv(Srv { domain, suffix, name_server: None })));
    }
    let (endpoints, token) = match (text("discovery-endpoints"), text("discovery-token")) {
        (None, None) => return Ok(None),
        (Some(endpoints), Some(token)) => (endpoints, token.to_owned()),
        (Some(_), None) => return Err(Error::HalfDiscovery("--discovery-token")),
        (None, Some(_)) => return Err(Error::HalfDiscovery("--discovery-endpoints")),
    };
    let endpoints: Vec<String> = endpoints.split(',').map(|text| text.trim().to_owned()).collect();
    if endpoints.iter().any(String::is_empty) {
        return Err(Error::EmptyEndpoint);
    }
    let is_known = |endpoint: &&String| matches!(scheme(endpoint), "http" | "https");
    if let Some(other) = endpoints.iter().find(|endpoint| !is_known(endpoint)) {
        return Err(Error::DiscoveryScheme(other.clone()));
    }
    let file = |name| text(name).unwrap_or_default().to_owned();
    let tls = TlsSettings {
        cert_file: file("discovery-cert"),
        key_file: file("discovery-key"),
        trusted_ca_file: file("discovery-cacert"),
        auto_tls: values.is_on("discovery-insecure-skip-tls-verify"),
        ..TlsSettings::default()
    };
    tls.check(TlsRole::Registry).map_err(|error| Error::Invalid(error.into()))?;
    // Any TLS option makes `https` the default scheme.
    let is_secure =
        tls != TlsSettings::default() || text("discovery-insecure-transport") == Some("false");
    let complete = |endpoint: String| match endpoint.contains("://") {
        false if is_secure => format!("https://{endpoint}"),
        _ => endpoint,
    };
    let time = |name, default| {
        text(name).and_then(duration).map_or(Duration::from_secs(default), Duration::from_nanos)
    };
    Ok(Some(Discovery::Registry(Registry {
        endpoints: endpoints.into_iter().map(complete).collect(),
        token,
        tls: Box::new(tls),
        dial_timeout: time("discovery-dial-timeout", 2),
        request_timeout: time("discovery-request-timeout", 5),
    })))
}

/// The credentials for `--discovery-endpoints`.
///
/// # Errors
/// Only one of the user name and the password is set.
pub(crate) fn user(values: &OptionValues) -> Result<Option<RegistryUser>, Error> {
    let text = |name| values.text(name).filter(|text: &&str| !text.is_empty()).map(str::to_owned);
    match (text("discovery-user"), text("discovery-password")) {
        (None, None) => Ok(None),
        (Some(name), Some(password)) => Ok(Some(RegistryUser { name, password })),
        (Some(_), None) => Err(Error::HalfDiscoveryUser("--discovery-password")),
        (None, Some(_)) => Err(Error::HalfDiscoveryUser("--discovery-user")),
    }
}

fn scheme(endpoint: &str) -> &str {
    endpoint.split_once("://").map_or("http", |(scheme, _)| scheme)
}
