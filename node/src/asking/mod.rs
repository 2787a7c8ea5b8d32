//! The commands for a running cluster: `revd snapshot`, `revd take-over`, `revd follow-status` and
//! `revd rotate-token-keys`.

mod migration;
mod snapshot;

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use revd_api::revdpb::RotateKeysRequest;
use revd_api::revdpb::tokens_client::TokensClient;
use revd_client::{Connection, Options};
use revd_server::fields::redact;
use revd_server::member::tls::{Protocol, Settings, Side, Towards};
use tonic::codegen::http::Uri;
use tonic::{Code, Status};

/// A command line for a running cluster.
#[derive(Parser)]
#[command(name = "revd", disable_version_flag = true, disable_help_subcommand = true)]
enum Command {
    /// Save the state of a member, for `revd restore` or `etcdutl snapshot restore`
    Snapshot {
        /// Where to write it
        file: PathBuf,
        /// Save it in the form of revd, which is smaller and faster, but which etcd cannot read
        #[arg(long)]
        own_form: bool,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Complete a live migration: check it, block writes at the source, compare, and cut over
    TakeOver {
        #[command(flatten)]
        flags: migration::CutoverFlags,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Show how far a live migration is
    FollowStatus {
        /// Show progress until the copy is verified and has caught up
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Replace the keys that sign simple tokens; all clients must log in again
    RotateTokenKeys {
        #[command(flatten)]
        cluster: Cluster,
    },
}

/// How to reach the cluster, and who asks.
#[derive(clap::Args)]
struct Cluster {
    /// Client URLs of the members
    #[arg(long, default_value = "127.0.0.1:2379", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// User name, or NAME:PASSWORD
    #[arg(long)]
    user: Option<String>,
    /// File with the password of --user; keeps it out of the process list
    #[arg(long, requires = "user")]
    password_file: Option<PathBuf>,
    /// Certificates that those of the members must come from; else the system's
    #[arg(long)]
    cacert: Option<PathBuf>,
    /// Certificate to show
    #[arg(long, requires = "key")]
    cert: Option<PathBuf>,
    /// Its key
    #[arg(long, requires = "cert")]
    key: Option<PathBuf>,
}

type Failure = Box<dyn Error + Send + Sync>;

/// Whether a command line is one of these, by its first word.
#[must_use]
pub fn is_named_by(word: &OsString) -> bool {
    ["snapshot", "take-over", "follow-status", "rotate-token-keys"].iter().any(|name| word == name)
}

/// Does what a command line asks. Returns what to print.
///
/// # Errors
/// Why it was not done, or the help that was asked for.
pub async fn run(arguments: impl IntoIterator<Item = OsString>) -> Result<String, Failure> {
    match Command::try_parse_from(arguments).map_err(hide_stray_word)? {
        Command::Snapshot { file, own_form, cluster } => {
            snapshot::save(&file, own_form, &cluster).await
        }
        Command::TakeOver { flags, cluster } => migration::take_over(flags, &cluster).await,
        Command::FollowStatus { wait, cluster } => migration::status(wait, &cluster).await,
        Command::RotateTokenKeys { cluster } => rotate_token_keys(&cluster).await,
    }
}

/// Keeps an unexpected word out of the error, because it is often a password after `--user NAME`.
fn hide_stray_word(mut error: clap::Error) -> clap::Error {
    let is_word = |value: &ContextValue| {
        let text = value.to_string();
        // The caller hides the password in a URL.
        !text.starts_with('-') && !text.contains("://")
    };
    if error.kind() == ErrorKind::UnknownArgument
        && error.get(ContextKind::InvalidArg).is_some_and(is_word)
    {
        error.insert(ContextKind::InvalidArg, ContextValue::String("***".to_owned()));
    }
    error
}

impl Cluster {
    /// The name and the password.
    fn credentials(&self, user: &str) -> Result<(String, String), Failure> {
        match (user.split_once(':'), &self.password_file) {
            (Some((name, password)), None) => Ok((name.to_owned(), password.to_owned())),
            (None, Some(path)) => {
                let failed =
                    |error| format!("cannot read --password-file {}: {error}", path.display());
                let password = std::fs::read_to_string(path).map_err(failed)?;
                // Editors add a line ending, and some a byte order mark.
                let password =
                    password.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
                Ok((user.to_owned(), password.to_owned()))
            }
            _ => {
                Err("--user needs a name and a password: either --user NAME with --password-file, \
                      or --user NAME:PASSWORD"
                    .into())
            }
        }
    }

    fn user(&self) -> Result<Option<(String, String)>, Failure> {
        self.user.as_deref().map(|user| self.credentials(user)).transpose()
    }

    async fn connect(&self, endpoints: Vec<String>) -> Result<Connection, Failure> {
        self.connect_as(endpoints, self.user()?).await
    }

    async fn connect_as(
        &self,
        endpoints: Vec<String>,
        user: Option<(String, String)>,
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
        // The server's dialler, so that `--cacert` has the same rules as every other CA file.
        let dialler = Side::open(Towards::Servers, settings, &Protocol::default())?.dialler();
        let scheme = if dialler.has_options() { "https" } else { "http" };
        let endpoints = redact::addresses(&endpoints.join(",")).into_owned();
        let mut options = Options::new(endpoints.split(',').map(|text| dial_url(text, scheme)));
        options.user = user;
        let dial = move |url: String| {
            let dialler = dialler.clone();
            async move { dialler.dial(&url).await }
        };
        Ok(Connection::open_with(options, dial).await?)
    }
}

/// An endpoint as `scheme://host:port`. Unix sockets and malformed endpoints stay as they are.
fn dial_url(endpoint: &str, default_scheme: &str) -> String {
    let uri = endpoint.parse::<Uri>().ok().filter(|_| !endpoint.starts_with("unix:"));
    let Some((uri, host)) = uri.as_ref().and_then(|uri| Some((uri, uri.host()?))) else {
        return endpoint.to_owned();
    };
    let scheme = uri.scheme_str().unwrap_or(default_scheme);
    let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    format!("{scheme}://{host}:{port}")
}

/// What a server has said.
fn told(status: Status) -> Failure {
    match status.message() {
        text @ "etcdserver: user name is empty" => {
            format!("{text}; authentication is on, so add --user and --password-file").into()
        }
        text => text.into(),
    }
}

async fn rotate_token_keys(cluster: &Cluster) -> Result<String, Failure> {
    let connection = cluster.connect(cluster.endpoints.clone()).await?;
    match TokensClient::new(connection).rotate_keys(RotateKeysRequest {}).await {
        Ok(_) => Ok("The token keys were rotated. All earlier tokens are revoked.\n".to_owned()),
        Err(status) if status.code() == Code::Unimplemented => {
            Err("the server cannot rotate token keys: it is etcd, an earlier release of revd, or \
                 migrating from one of these"
                .into())
        }
        Err(status) => Err(told(status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(flags: &[&str]) -> Result<(String, String), String> {
        let parsed = Command::try_parse_from([&["revd", "take-over"], flags].concat());
        let parsed = parsed.map_err(|error| hide_stray_word(error).to_string())?;
        let Command::TakeOver { cluster, .. } = parsed else { unreachable!("it is named above") };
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
        for (flags, said) in [
            (&["--user=root"][..], "--password-file"),
            (&["--user=root:hunter2", "--password-file", path], "either"),
            (&["--user=root", "--password-file=/missing"], "/missing"),
            (&["--user", "root", "hunter2"], "unexpected argument"),
        ] {
            let error = credentials(flags).unwrap_err();
            assert!(error.contains(said) && !error.contains("hunter2"), "{error}");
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
