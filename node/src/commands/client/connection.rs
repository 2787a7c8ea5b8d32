//! The connection flags of the client commands: endpoints, credentials and TLS.

use std::path::PathBuf;

use revd_client::{Connection, Options};
use revd_net::fields::redact;
use revd_net::tls::{Protocol, Settings, TlsContext, TlsRole};
use tonic::codegen::http::Uri;

use super::Failure;

/// How to connect and authenticate to a cluster.
#[derive(clap::Args)]
pub(super) struct ConnectionFlags {
    /// Client URLs of the members, separated by commas. An endpoint without a scheme uses TLS if
    /// any TLS flag is set
    #[arg(long, value_name = "URLS", default_value = "127.0.0.1:2379", value_delimiter = ',')]
    pub(super) endpoints: Vec<String>,
    /// User to authenticate as: NAME:PASSWORD, or NAME together with --password-file
    #[arg(long)]
    user: Option<String>,
    /// File that contains the password of --user, which keeps it out of the process list
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// CA bundle for verifying the members' certificates. The default is the system's CAs
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate for mutual TLS
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key for --cert
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

impl ConnectionFlags {
    /// The user name and the password, from `--user` and `--password-file`.
    fn credentials(&self, user: &str) -> Result<(String, String), Failure> {
        match (user.split_once(':'), &self.password_file) {
            (Some((name, password)), None) => Ok((name.to_owned(), password.to_owned())),
            (None, Some(path)) => {
                let failed =
                    |error| format!("cannot read --password-file {}: {error}", path.display());
                Ok((user.to_owned(), revd_net::secret::read_password(path).map_err(failed)?))
            }
            _ => {
                Err("--user needs a name and a password: either --user NAME with --password-file, \
                      or --user NAME:PASSWORD"
                    .into())
            }
        }
    }

    pub(super) fn user(&self) -> Result<Option<(String, String)>, Failure> {
        self.user.as_deref().map(|user| self.credentials(user)).transpose()
    }

    /// For calls that need no quorum.
    pub(super) async fn connect_locally(&self) -> Result<Connection, Failure> {
        self.open(self.endpoints.clone(), self.user()?, true).await
    }

    pub(super) async fn connect_as(
        &self,
        endpoints: Vec<String>,
        user: Option<(String, String)>,
    ) -> Result<Connection, Failure> {
        self.open(endpoints, user, false).await
    }

    async fn open(
        &self,
        endpoints: Vec<String>,
        user: Option<(String, String)>,
        is_login_local: bool,
    ) -> Result<Connection, Failure> {
        let path = |path: &Option<PathBuf>| {
            path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
        };
        let settings = Settings {
            cert_file: path(&self.cert),
            key_file: path(&self.key),
            trusted_ca_file: path(&self.cacert),
            ..Settings::default()
        };
        // Use the server's dialler, so that `--cacert` follows the same rules as every other CA
        // file.
        let dialler = TlsContext::open(TlsRole::Servers, settings, &Protocol::default())?.dialler();
        let scheme = if dialler.has_options() { "https" } else { "http" };
        let endpoints = redact::addresses(&endpoints.join(",")).into_owned();
        let mut options = Options::new(endpoints.split(',').map(|text| dial_url(text, scheme)));
        options.user = user;
        let dial = move |url: String| {
            let dialler = dialler.clone();
            async move { dialler.dial(&url).await }
        };
        Ok(Connection::builder(options).local_login(is_login_local).open_with(dial).await?)
    }
}

/// Completes an endpoint to `scheme://host:port`. Unix sockets and malformed endpoints are returned
/// unchanged.
fn dial_url(endpoint: &str, default_scheme: &str) -> String {
    let uri = endpoint.parse::<Uri>().ok().filter(|_| !endpoint.starts_with("unix:"));
    let Some((uri, host)) = uri.as_ref().and_then(|uri| Some((uri, uri.host()?))) else {
        return endpoint.to_owned();
    };
    let scheme = uri.scheme_str().unwrap_or(default_scheme);
    let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    format!("{scheme}://{host}:{port}")
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    fn credentials(flags: &[&str]) -> Result<(String, String), String> {
        let words = ["revd", "take-over"].iter().chain(flags).map(Into::into);
        let (_, matches) = crate::commands::client::parse(words).map_err(|e| e.to_string())?;
        let cluster = ConnectionFlags::from_arg_matches(&matches).unwrap();
        cluster.credentials(cluster.user.as_ref().unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_password_comes_from_a_file_or_the_flag_and_is_never_echoed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let expected = Ok(("root".to_owned(), "a:b ".to_owned()));
        for saved in ["a:b ", "a:b \n", "\u{feff}a:b \r\n"] {
            std::fs::write(path, saved).unwrap();
            assert_eq!(credentials(&["--user=root", "--password-file", path]), expected);
        }
        assert_eq!(credentials(&["--user=root:a:b "]), expected);
        for (flags, expected) in [
            (&["--user=root"][..], "--password-file"),
            (&["--user=root:hunter2", "--password-file", path], "either"),
            (&["--user=root", "--password-file=/missing"], "/missing"),
            (&["--user", "root", "hunter2"], "unexpected argument"),
        ] {
            let error = credentials(flags).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn endpoints_get_a_scheme_and_a_port() {
        for (endpoint, url) in [
            ("a:1", "https://a:1"),
            ("http://[::1]:1/", "http://[::1]:1"),
            ("https://u:***@a", "https://a:443"),
            ("unix://a:1", "unix://a:1"),
        ] {
            assert_eq!(dial_url(endpoint, "https"), url);
        }
    }
}
