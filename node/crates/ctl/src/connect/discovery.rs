//! Finds the endpoints in the DNS SRV records of `--discovery-srv`.

use revd_net::srv::{Resolver, record};

use crate::failure::{Failure, Outcome};
use crate::globals::{Globals, non_empty};
use crate::output::terminal::note;

/// The hosts and ports in the records of one service, or why there are none.
type Lookup = Result<Vec<(String, u16)>, String>;

/// The discovered URLs, those with TLS first. Empty if `--endpoints` applies instead.
pub(super) async fn endpoints(globals: &Globals) -> Outcome<Vec<String>> {
    let Some(domain) = non_empty(&globals.discovery_srv) else { return Ok(Vec::new()) };
    let resolver = Resolver::new(None).map_err(|error| {
        Failure::error(format!("cannot read the DNS settings: {error}; use --endpoints instead"))
    })?;
    let look_up = async |service| {
        let name = record(service, non_empty(&globals.discovery_srv_name).unwrap_or(""), domain);
        resolver.targets(&name).await.map_err(|error| format!("{name}: {error}"))
    };
    let (secure, plain) = tokio::join!(look_up("etcd-client-ssl"), look_up("etcd-client"));
    urls(secure, plain, globals.insecure_discovery)
}

fn urls(secure: Lookup, plain: Lookup, allows_plain: bool) -> Outcome<Vec<String>> {
    if let (Err(secure), Err(plain)) = (&secure, &plain) {
        return Err(Failure::error(format!(
            "cannot discover endpoints ({secure}; {plain}); check --discovery-srv and \
             --discovery-srv-name"
        )));
    }
    let mut urls = Vec::new();
    for (scheme, lookup) in [("https", secure), ("http", plain)] {
        for (host, port) in lookup.unwrap_or_default() {
            let url = format!("{scheme}://{host}:{port}");
            match allows_plain || scheme == "https" {
                true => urls.push(url),
                false => note(format_args!("Warning: --insecure-discovery=false excludes {url}")),
            }
        }
    }
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_service_is_enough_and_plain_endpoints_can_be_excluded() {
        let found = |host: &str| Ok(vec![(host.to_owned(), 1)]);
        let missing = || Err("no such name".to_owned());
        assert_eq!(urls(found("a"), found("b"), true).unwrap(), ["https://a:1", "http://b:1"]);
        assert_eq!(urls(found("a"), found("b"), false).unwrap(), ["https://a:1"]);
        assert_eq!(urls(missing(), found("b"), true).unwrap(), ["http://b:1"]);
        assert!(urls(missing(), missing(), true).unwrap_err().message.contains("--discovery-srv"));
    }
}
