//! The options for following another cluster.

use revd_server::config::{Source, SourceUser, TlsSettings};
use revd_server::member::tls::Towards;

use super::Error;
use super::given::Given;

/// Assembles these options; `None` if none was given.
///
/// # Errors
/// An option lacks another one that it needs, or is no URL.
pub(crate) fn assemble(given: &Given) -> Result<Option<Source>, Error> {
    let text = |name| given.text(name).map(str::trim).filter(|text| !text.is_empty());
    let Some(urls) = text("follow") else {
        let others = ["follow-cacert", "follow-cert", "follow-user"];
        let flags = ["--follow-cacert", "--follow-cert", "--follow-user"];
        let alone = others.into_iter().zip(flags).find(|(name, _)| text(name).is_some());
        return alone.map_or(Ok(None), |(_, flag)| Err(Error::HalfFollow(flag, "--follow")));
    };
    let file = |name| text(name).unwrap_or_default().to_owned();
    let tls = TlsSettings {
        cert_file: file("follow-cert"),
        key_file: file("follow-key"),
        trusted_ca_file: file("follow-cacert"),
        ..TlsSettings::default()
    };
    tls.check(Towards::Source).map_err(|error| Error::Invalid(error.into()))?;
    let scheme = if tls == TlsSettings::default() { "http" } else { "https" };
    let mut endpoints = Vec::new();
    for url in urls.split(',').map(str::trim) {
        let (scheme, address) = url.split_once("://").unwrap_or((scheme, url));
        let scheme = scheme.to_ascii_lowercase();
        // With a dash, it is the flag after a `--follow` that lacks its value.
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
        Ok(parsed.config.follow.clone().map_or_else(Vec::new, |source| source.endpoints))
    }

    #[test]
    fn endpoints_come_in_any_dress() {
        let expected = ["http://a:2379", "https://b:2379"];
        assert_eq!(endpoints(&["--follow= a:2379/ ,HTTPS://b:2379"]).unwrap(), expected);
        let secure = endpoints(&["--follow=a:2379", "--follow-cacert=ca.pem"]);
        assert_eq!(secure.unwrap(), ["https://a:2379"]);
        assert!(endpoints(&[]).unwrap().is_empty());
    }

    #[test]
    fn what_is_missing_is_named() {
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
