//! The commands that ask a running cluster: `revd snapshot`, `revd take-over` and
//! `revd rotate-token-keys`.

use std::error::Error;
use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use revd_api::etcdserverpb::SnapshotRequest;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::revdpb::follow_client::FollowClient;
use revd_api::revdpb::tokens_client::TokensClient;
use revd_api::revdpb::{RotateKeysRequest, TakeOverRequest};
use revd_client::{Connection, Options};
use revd_server::fields::redact;
use revd_server::member::tls::{Protocol, Settings, Side, Towards};
use tonic::codegen::http::Uri;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The length of the hash at the end of a snapshot. What is before it is a multiple of 512 bytes.
const HASH: u64 = 32;
const SECTOR: u64 = 512;

/// The field of a call for a snapshot that asks for the form of revd.
const OWN_FORM: &str = "revd-own-form";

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
    /// Have a cluster that was started with --follow take the place of the one that it follows
    TakeOver {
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
    /// User and password, with a colon between them
    #[arg(long)]
    user: Option<String>,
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
    word == "snapshot" || word == "take-over" || word == "rotate-token-keys"
}

/// Does what a command line asks. Returns what to print.
///
/// # Errors
/// Why it was not done, or the help that was asked for.
pub async fn run(arguments: impl IntoIterator<Item = OsString>) -> Result<String, Failure> {
    match Command::try_parse_from(arguments)? {
        Command::Snapshot { file, own_form, cluster } => snapshot(&file, own_form, &cluster).await,
        Command::TakeOver { cluster } => take_over(&cluster).await,
        Command::RotateTokenKeys { cluster } => rotate_token_keys(&cluster).await,
    }
}

impl Cluster {
    async fn connect(&self, endpoints: Vec<String>) -> Result<Connection, Failure> {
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
        if let Some(user) = &self.user {
            let named = user
                .split_once(':')
                .ok_or("--user needs a name and a password, as in ada:secret")?;
            options.user = Some((named.0.to_owned(), named.1.to_owned()));
        }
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

/// Creates a file that only its owner can read. An existing file is replaced, not reused: it may
/// have a wider mode, be open in another process, or be a symbolic link.
fn create_private(path: &Path) -> std::io::Result<File> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => File::options().write(true).create_new(true).mode(0o600).open(path),
    }
}

/// What a server has said.
fn told(status: Status) -> Failure {
    status.message().to_owned().into()
}

async fn snapshot(path: &Path, own_form: bool, cluster: &Cluster) -> Result<String, Failure> {
    let connection = cluster.connect(cluster.endpoints.clone()).await?;
    let mut client = MaintenanceClient::new(connection).max_decoding_message_size(usize::MAX);
    let mut ask = tonic::Request::new(SnapshotRequest {});
    if own_form {
        ask.metadata_mut().insert(OWN_FORM, MetadataValue::from_static("true"));
    }
    let mut parts = client.snapshot(ask).await.map_err(told)?.into_inner();
    let mut partial = path.as_os_str().to_owned();
    partial.push(".part");
    let partial = PathBuf::from(partial);
    let failed = |what: &str, error: &std::io::Error| -> Failure {
        format!("cannot {what} {}: {error}", partial.display()).into()
    };
    let mut file = create_private(&partial).map_err(|error| failed("make", &error))?;
    let mut len = 0;
    while let Some(part) = parts.message().await.map_err(told)? {
        file.write_all(&part.blob).map_err(|error| failed("write", &error))?;
        len += part.blob.len() as u64;
    }
    // The own form tells at its restore whether it is complete.
    if !own_form && len % SECTOR != HASH {
        return Err(
            format!("the snapshot has ended too early, after {len} bytes; try again").into()
        );
    }
    file.sync_all().map_err(|error| failed("write", &error))?;
    std::fs::rename(&partial, path).map_err(|error| failed("rename", &error))?;
    Ok(format!("Snapshot saved at {}\n", path.display()))
}

async fn rotate_token_keys(cluster: &Cluster) -> Result<String, Failure> {
    let connection = cluster.connect(cluster.endpoints.clone()).await?;
    match TokensClient::new(connection).rotate_keys(RotateKeysRequest {}).await {
        Ok(_) => Ok("The token keys were rotated. All earlier tokens are revoked.\n".to_owned()),
        Err(status) if status.code() == Code::Unimplemented => {
            Err("the server cannot rotate token keys: it is etcd or an earlier release of revd"
                .into())
        }
        Err(status) => Err(told(status)),
    }
}

async fn take_over(cluster: &Cluster) -> Result<String, Failure> {
    let mut refusals = Vec::new();
    for endpoint in &cluster.endpoints {
        let connection = cluster.connect(vec![endpoint.clone()]).await?;
        let endpoint = redact::addresses(endpoint);
        match FollowClient::new(connection).take_over(TakeOverRequest {}).await {
            Ok(answer) => {
                let answer = answer.into_inner();
                let took = Duration::from_micros(answer.microseconds.unsigned_abs());
                let revision = answer.revision;
                if revision == 0 {
                    return Ok("The cluster goes on alone already.\n".to_owned());
                }
                return Ok(format!(
                    "The cluster goes on alone from revision {revision}. Nobody could write for \
                     {took:?}.\n"
                ));
            }
            // Only the leader can do it.
            Err(status) if status.code() == Code::Unavailable => {
                refusals.push(format!("{endpoint}: {}", status.message()));
            }
            Err(status) if status.code() == Code::Unimplemented => {
                return Err(format!("{endpoint} is no member of revd").into());
            }
            Err(status) => return Err(told(status)),
        }
    }
    Err(format!(
        "no endpoint leads the cluster now; name all with --endpoints, and run the command again \
         ({})",
        refusals.join("; ")
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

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
