//! A test cluster of real servers, behind relays that can freeze or partition them. TLS and
//! authentication are optional.

use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use revd_net::tls::{Protocol, TlsContext, TlsRole};
use revd_server::config::{TlsSettings, Urls};
use revd_server::restore::{self, restore};
use revd_server::{Config, Server};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connect::Builder;
use crate::{Client, ConnectError, Connection, Error, Options, Tls};

/// The timeout for anything that should happen promptly, with a margin for a loaded machine.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Retries a call while it fails with a transient error.
pub(crate) async fn retry<T>(call: impl AsyncFn() -> Result<T, Error>) -> T {
    let attempts = async {
        loop {
            match call().await {
                Err(error) if error.is_transient() => sleep(Duration::from_millis(20)).await,
                result => return result.unwrap(),
            }
        }
    };
    timeout(TEST_TIMEOUT, attempts).await.expect("a server responds")
}

/// Creates a CA and a certificate for 127.0.0.1 that both servers and clients can use.
pub(crate) fn certificates(dir: &Path, name: &str) -> TlsSettings {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, name);
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &ca);
    let write = |extension: &str, pem: String| {
        let path = dir.join(name).with_extension(extension);
        std::fs::write(&path, pem).unwrap();
        path.display().to_string()
    };
    TlsSettings {
        trusted_ca_file: write("ca", ca.pem()),
        cert_file: write("crt", leaf.unwrap().pem()),
        key_file: write("key", key.serialize_pem()),
        ..TlsSettings::default()
    }
}

/// The TLS implementation that a client uses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Connector {
    BuiltIn,
    /// revd-net, as in revd's own commands.
    Custom,
}

impl Connector {
    pub(crate) async fn open(
        self,
        mut options: Options,
        files: &TlsSettings,
        configure: impl FnOnce(Builder) -> Builder,
    ) -> Result<Connection, ConnectError> {
        if let Self::Custom = self {
            let context =
                TlsContext::open(TlsRole::Servers, files.clone(), &Protocol::default()).unwrap();
            let dial = move |url: String| {
                let dialler = context.dialler();
                async move { dialler.dial(&url).await }
            };
            return configure(Connection::builder(options)).open_with(dial).await;
        }
        let read = |path: &String| std::fs::read(path).ok();
        let identity = read(&files.cert_file).zip(read(&files.key_file));
        options.tls = read(&files.trusted_ca_file).map(|authorities| Tls {
            authorities,
            identity,
            server_name: None,
        });
        configure(Connection::builder(options)).open().await
    }
}

/// The traffic that the relays block. They close no connection, like a dead network.
#[derive(Clone, Default)]
struct Outage {
    /// The member whose clients get no response.
    frozen: Option<usize>,
    /// The id of the member that has no contact with its peers.
    isolated: Option<String>,
}

type Outages = watch::Receiver<Outage>;

async fn relay_client(mut from: TcpStream, to: PathBuf, n: usize, mut outages: Outages) {
    let (mut server, is_frozen) = (None, |outage: &Outage| outage.frozen == Some(n));
    let forward = async {
        copy_bidirectional(&mut from, server.insert(UnixStream::connect(to).await?)).await
    };
    tokio::select! {
        biased;
        () = async { drop(outages.wait_for(is_frozen).await) } => {}
        _ = forward => return,
    }
    drop(outages.wait_for(|outage| !is_frozen(outage)).await);
}

async fn relay_peer(mut from: TcpStream, to: PathBuf, mut outages: Outages) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(from.read_u8().await?);
    }
    // The handshake has the ids of both members.
    let text = String::from_utf8_lossy(&head).into_owned();
    let is_cut = |outage: &Outage| outage.isolated.as_ref().is_some_and(|id| text.contains(id));
    let forward = async {
        let mut to = UnixStream::connect(to).await?;
        to.write_all(&head).await?;
        copy_bidirectional(&mut from, &mut to).await.map(drop)
    };
    tokio::select! {
        biased;
        () = async { drop(outages.wait_for(is_cut).await) } => {}
        result = forward => return result,
    }
    drop(outages.wait_for(|outage| !is_cut(outage)).await);
    Ok(())
}

/// Accepts connections on a new port, and returns its address.
async fn listen<F>(
    tasks: &mut JoinSet<()>,
    relay: impl Fn(TcpStream) -> F + Send + 'static,
) -> String
where
    F: Future<Output: Send> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tasks.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            tokio::spawn(relay(stream));
        }
        pending().await
    });
    address
}

pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
    /// The client URLs, which lead to the relays.
    pub(crate) urls: Vec<String>,
    /// Empty without TLS.
    pub(crate) tls: TlsSettings,
    user: Option<(String, String)>,
    configs: Vec<Config>,
    outage: watch::Sender<Outage>,
    _relays: JoinSet<()>,
    pub(crate) dir: TempDir,
}

impl Cluster {
    /// With TLS, the servers require a client certificate.
    pub(crate) async fn start(size: usize, has_tls: bool) -> Self {
        let (dir, (outage, outages)) =
            (tempfile::tempdir_in("/tmp").unwrap(), watch::channel(Outage::default()));
        let tls =
            if has_tls { certificates(dir.path(), "cluster") } else { TlsSettings::default() };
        let (scheme, socket_scheme) = if has_tls { ("https", "unixs") } else { ("http", "unix") };
        let (mut relays, mut urls, mut configs) = (JoinSet::new(), Vec::new(), Vec::new());
        let parse = |url: String| Urls::parse(&url).unwrap();
        for n in 0..size {
            let [client, peer] = ["client", "peer"].map(|to| dir.path().join(format!("{to}{n}")));
            let mut config = Config::new(format!("n{n}"), dir.path().join(format!("data{n}")));
            config.listen_client_urls = parse(format!("{socket_scheme}://{}", client.display()));
            config.listen_peer_urls = parse(format!("unix://{}", peer.display()));
            let (for_clients, for_peers) = (outages.clone(), outages.clone());
            let client = move |from| relay_client(from, client.clone(), n, for_clients.clone());
            let peer = move |from| relay_peer(from, peer.clone(), for_peers.clone());
            urls.push(format!("{scheme}://{}", listen(&mut relays, client).await));
            config.advertise_client_urls = parse(urls[n].clone());
            config.initial_advertise_peer_urls =
                parse(format!("http://{}", listen(&mut relays, peer).await));
            (config.member.heartbeat_interval, config.member.election_timeout) =
                (Duration::from_millis(50), Duration::from_millis(500));
            (config.member.without_sync, config.client_tls) = (true, tls.clone());
            (config.auth.bcrypt_cost, config.keepalive_min_time) = (4, Duration::from_millis(100));
            configs.push(config);
        }
        let member =
            |config: &Config| format!("{}={}", config.name, config.initial_advertise_peer_urls);
        let members = configs.iter().map(member).collect::<Vec<_>>().join(",");
        configs.iter_mut().for_each(|config| config.initial_cluster = members.clone());
        let servers = start_all(&configs).await;
        Self { servers, urls, tls, user: None, configs, outage, _relays: relays, dir }
    }

    /// Enables authentication. Connections that are opened afterwards log in.
    pub(crate) async fn add_root(&mut self) {
        let client = Client::new(self.servers[0].channel());
        client.user_add("root", "secret").await.unwrap();
        client.user_grant_role("root", "root").await.unwrap();
        client.auth_enable().await.unwrap();
        self.user = Some(("root".to_owned(), "secret".to_owned()));
    }

    /// Options with these members as the endpoints.
    pub(crate) fn options(&self, members: impl IntoIterator<Item = usize>) -> Options {
        let options = Options::new(members.into_iter().map(|n| &self.urls[n % self.urls.len()]));
        Options { user: self.user.clone(), ..options }
    }

    pub(crate) async fn client(
        &self,
        members: impl IntoIterator<Item = usize>,
    ) -> Client<Connection> {
        let connection = Connector::BuiltIn.open(self.options(members), &self.tls, |same| same);
        Client::new(connection.await.unwrap())
    }

    /// The member exchanges nothing with clients or peers, but its ports accept connections.
    pub(crate) fn freeze(&self, n: usize) {
        self.partition(n);
        self.outage.send_modify(|outage| outage.frozen = Some(n));
    }

    /// The member serves clients, but has no contact with its peers.
    pub(crate) fn partition(&self, n: usize) {
        let id = format!("{:x}", self.servers[n].member().status().member_id);
        self.outage.send_modify(|outage| outage.isolated = Some(id));
    }

    pub(crate) fn heal(&self) {
        self.outage.send_replace(Outage::default());
    }

    pub(crate) async fn stop(&mut self) {
        let stops: JoinSet<()> = self.servers.drain(..).map(Server::stop).collect();
        stops.join_all().await;
    }

    /// Starts all members from a snapshot, after [`Cluster::stop`].
    pub(crate) async fn restore(&mut self, snapshot: &[u8], bump_revision: Option<u64>) {
        let file = self.dir.path().join("backup");
        std::fs::write(&file, snapshot).unwrap();
        for config in &mut self.configs {
            config.data_dir.as_mut_os_string().push("-restored");
            let (config, file) = (config.clone(), file.clone());
            let snapshot = restore::Snapshot { file, bump_revision, skip_hash_check: false };
            tokio::task::spawn_blocking(move || restore(&config, snapshot)).await.unwrap().unwrap();
        }
        self.servers = start_all(&self.configs).await;
    }
}

async fn start_all(configs: &[Config]) -> Vec<Server> {
    let starts: Vec<_> = configs.iter().map(|it| tokio::spawn(Server::start(it.clone()))).collect();
    let mut servers = Vec::new();
    for start in starts {
        servers.push(start.await.unwrap().unwrap());
    }
    servers
}

pub(crate) async fn backup(client: &Client<Connection>) -> Result<Vec<u8>, Error> {
    let (mut snapshot, mut bytes) = (client.snapshot().await?, Vec::new());
    while let Some(part) = snapshot.next().await? {
        bytes.extend(part.blob);
    }
    Ok(bytes)
}
