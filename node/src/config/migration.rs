//! The `--follow*` options, which configure a live migration from an etcd cluster.

use revd_net::tls::TlsRole;
use revd_server::config::{Source, SourceUser, TlsSettings};

use super::Error;
use super::option_values::OptionValues;

/// Builds the settings for the source cluster, or returns `None` if `--follow` is not set.
///
/// # Errors
/// An option is set without one that it requires, or `--follow` contains an invalid URL.
pub(crate) fn assemble(values: &OptionValues) -> Result<Option<Source>, Error> {
    let text = |name| values.text(name).map(str::trim).filter(|text| !text.is_empty());
    let Some(urls) = text("follow") else {
        let dependents = ["follow-cacert", "follow-cert", "follow-user"];
        let flags = ["--follow-cacert", "--follow-cert", "--follow-user"];
        let orphan = dependents.into_iter().zip(flags).find(|(name, _)| text(name).is_some());
        return orphan.map_or(Ok(None), |(_, flag)| Err(Error::HalfFollow(flag, "--follow")));
    };
    let file = |name| text(name).unwrap_or_default().to_owned();
    let tls = TlsSettings {
        cert_file: file("follow-cert"),
        key_file: file("follow-key"),
        trusted_ca_file: file("follow-cacert"),
        ..TlsSettings::default()
    };
    tls.check(TlsRole::Source).map_err(|error| Error::Invalid(error.into()))?;
    let scheme = if tls == TlsSettings::default() { "http" } else { "https" };
    let mut endpoints = Vec::new();
    for url in urls.split(',').map(str::trim) {
        let (scheme, address) = url.split_once("://").unwrap_or((scheme, url));
        let scheme = scheme.to_ascii_lowercase();
        // A leading dash means that `--follow` had no value and consumed the next flag.
        if !["http", "https"].contains(&&*scheme) || address.is_empty() || url.starts_with('-') {
            return Err(Error::Follow(url.to_owned()));
        }
        endpoints.push(format!("{scheme}://{}", address.trim_end_matches('/')));
    }
    let user = match (text("follow-user"), text("follow-password-file")) {
        (None, None) => None,
        (Some(name), Some(file)) => {
            Some(SourceUser { name: name.to_owned(), password_file: file.to_owned() })
        }
        (Some(_), None) => {
            return Err(Error::HalfFollow("--follow-user", "--follow-password-file"));
        }
        (None, Some(_)) => {
            return Err(Error::HalfFollow("--follow-password-file", "--follow-user"));
        }
    };
    Ok(Some(Source { endpoints, tls: Box::new(tls), user }))
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Stop};

    fn endpoints(flags: &[&str]) -> Result<Vec<String>, String> {
        let read = Config::read(flags.iter().map(Into::into), []);
        let parsed = read.map_err(|stop| match stop {
            Stop::Refused(error) => error.to_string(),
            other => panic!("{other:?}"),
        })?;
        Ok(parsed.config.server.follow.clone().map_or_else(Vec::new, |source| source.endpoints))
    }

    #[test]
    fn endpoints_are_normalized() {
        let expected = ["http://a:2379", "https://b:2379"];
        assert_eq!(endpoints(&["--follow= a:2379/ ,HTTPS://b:2379"]).unwrap(), expected);
        let secure = endpoints(&["--follow=a:2379", "--follow-cacert=ca.pem"]);
        assert_eq!(secure.unwrap(), ["https://a:2379"]);
        assert!(endpoints(&[]).unwrap().is_empty());
    }

    #[test]
    fn errors_name_the_missing_flag_or_the_expected_format() {
        for (flags, missing) in [
            (&["--follow-cacert=ca.pem"][..], "--follow"),
            (&["--follow=a:2379", "--follow-user=root"], "--follow-password-file"),
            (&["--follow=a:2379", "--follow-password-file=pw"], "--follow-user"),
            (&["--follow=ftp://a"], "http://HOST:PORT"),
            (&["--follow", "--name=a"], "http://HOST:PORT"),
        ] {
            let error = endpoints(flags).unwrap_err();
            assert!(error.contains(missing), "{error}");
        }
    }
}
