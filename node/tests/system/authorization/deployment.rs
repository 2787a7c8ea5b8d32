//! Starts the processes for one server configuration (mode) of the authorization tests. Each kind
//! of port has two listeners: one without TLS for callers that have no certificate, and one with
//! TLS for the others.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use rcgen::DistinguishedName;
use revd_net::tls::Dialler;
use tokio::sync::watch;

use super::admin::Admin;
use super::callers::{CALLERS, Identity, PASSWORD};
use super::modes::{Mode, Port};
use super::transport::{Client, Request};
use crate::support::certificates::{Authority, Pair};
use crate::support::cluster::{WAIT_TIMEOUT, eventually};
use crate::support::proxies::Proxy;
use crate::support::{self, Server, free_port, scratch};

/// The URLs of a port, without and with TLS.
pub type Urls = [String; 2];

fn new_urls() -> Urls {
    ["http", "https"].map(|scheme| format!("{scheme}://127.0.0.1:{}", free_port()))
}

/// One CA for clients and peers, so that every caller can connect to every port.
struct Certificates {
    authority: Authority,
    server: Pair,
    clients: BTreeMap<Identity, Pair>,
}

impl Certificates {
    fn new(dir: &Path) -> Self {
        let authority = Authority::new(dir, "ca");
        let mut clients = BTreeMap::new();
        for identity in CALLERS.iter().filter_map(|caller| caller.certificate) {
            clients.entry(identity).or_insert_with(|| match identity.name() {
                "" => authority.issue_with("nameless", |certificate| {
                    certificate.distinguished_name = DistinguishedName::new();
                }),
                name => authority.issue(name),
            });
        }
        Self { server: authority.issue("server"), authority, clients }
    }

    fn client(&self, identity: Identity) -> Client {
        Client::new(self.clients[&identity].dialler(&self.authority.file))
    }

    /// The flags of a listener that requires a client certificate.
    fn flags(&self, prefix: &str) -> [String; 3] {
        [
            format!("--{prefix}cert-file={}", self.server.cert),
            format!("--{prefix}key-file={}", self.server.key),
            format!("--{prefix}trusted-ca-file={}", self.authority.file),
        ]
    }
}

struct Member {
    dir: PathBuf,
    urls: BTreeMap<Port, Urls>,
    flags: Vec<String>,
    server: Option<Server>,
}

impl Member {
    /// The only member of a new cluster, unless later flags say otherwise. It does not run yet.
    fn new(dir: &Path, name: &str, certificates: &Certificates) -> Self {
        let [client, metrics, peer, console] = [(); 4].map(|()| new_urls());
        let mut flags = vec![
            format!("--name={name}"),
            format!("--listen-client-urls={}", client.join(",")),
            format!("--advertise-client-urls={}", client[0]),
            format!("--listen-metrics-urls={}", metrics.join(",")),
            format!("--listen-console-urls={}", console.join(",")),
            format!("--listen-peer-urls={}", peer.join(",")),
            format!("--initial-advertise-peer-urls={}", peer[0]),
            format!("--initial-cluster={name}={}", peer[0]),
        ];
        flags.extend(certificates.flags("").into_iter().chain(certificates.flags("peer-")));
        let fixed = "--client-cert-auth --enable-v2 --enable-pprof --bcrypt-cost=4 \
                     --auth-token-ttl=3600 --max-learners=16 --strict-reconfig-check=false \
                     --unsafe-no-fsync --console-allow-writes";
        flags.extend(fixed.split(' ').map(str::to_owned));
        let urls = [
            (Port::Client, client),
            (Port::Metrics, metrics),
            (Port::Peer, peer),
            (Port::Console, console),
        ]
        .into();
        let dir = dir.join(name);
        std::fs::create_dir(&dir).unwrap();
        Self { dir, urls, flags, server: None }
    }

    fn url(&self, port: Port) -> &str {
        &self.urls[&port][0]
    }

    fn start(&mut self, more: &[&str]) {
        self.server = None;
        let flags: Vec<&str> = self.flags.iter().map(|flag| &**flag).chain(more.to_vec()).collect();
        let command = support::revd();
        self.server = Some(Server::start_on((0, 0), command, &self.dir, &flags));
    }

    async fn logs(&mut self, text: &str) {
        self.server.as_mut().unwrap().logs(text).await;
    }
}

/// The clients of all callers, and the ports that they call.
pub struct Target {
    pub admin: Admin,
    pub urls: BTreeMap<Port, Urls>,
    /// By client certificate.
    pub clients: BTreeMap<Option<Identity>, Client>,
    /// How many probes the member has responded to.
    pub probes: watch::Sender<u64>,
}

/// The processes of a mode. Dropping it stops them.
pub struct Deployment {
    mode: Mode,
    /// The member on which the data is created.
    first: Member,
    /// The member under test, in modes that need two.
    second: Member,
    proxies: Vec<Proxy>,
    /// Accepts connections and never responds.
    unresponsive: TcpListener,
    certificates: Certificates,
    dir: tempfile::TempDir,
}

/// Keeps the leader in place on a busy machine.
const NO_ELECTIONS: &str = "--election-timeout=50000";

impl Deployment {
    pub async fn start(mode: Mode) -> (Self, Target) {
        let dir = scratch();
        let certificates = Certificates::new(dir.path());
        let [first, second] = ["m0", "m1"].map(|name| Member::new(dir.path(), name, &certificates));
        let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxies = Vec::new();
        let mut this = Self { mode, first, second, proxies, unresponsive, certificates, dir };
        if mode == Mode::Jwt {
            // For HMAC, the content of any file is a key.
            let key = &this.certificates.server.key;
            this.first.flags.push(format!("--auth-token=jwt,sign-method=HS256,priv-key={key}"));
        }
        this.first.start(if mode == Mode::Follower { &[NO_ELECTIONS] } else { &[] });
        let mut admin = Admin::populate(this.first.url(Port::Client)).await;
        let urls = this.enter_mode(&mut admin).await;
        let status = admin.call("Maintenance/Status", "").await;
        let id: u64 = status["header"]["member_id"].as_str().unwrap().parse().unwrap();
        admin.variables.set("$SELF", id);
        admin.variables.set("$OWN_HEX", format!("{id:x}"));
        let peer = urls.get(&Port::Peer).unwrap_or(&this.first.urls[&Port::Peer]);
        admin.variables.set("$OWN_URL", &peer[0]);
        admin.variables.set("$DIR", this.dir.path().display());
        let mut clients = BTreeMap::from([(None, Client::new(Dialler::default()))]);
        for &identity in this.certificates.clients.keys() {
            clients.insert(Some(identity), this.certificates.client(identity));
        }
        (this, Target { admin, urls, clients, probes: watch::Sender::new(0) })
    }

    /// Returns the ports under test.
    async fn enter_mode(&mut self, admin: &mut Admin) -> BTreeMap<Port, Urls> {
        match self.mode {
            Mode::Leader | Mode::Jwt => return self.first.urls.clone(),
            Mode::SplitPorts => return self.split_ports(admin).await,
            Mode::Proxy | Mode::ProxyWithCertificate => return self.start_proxies(None),
            Mode::ProxyAsRoot => return self.start_proxies_as_root(admin).await,
            Mode::Learner => drop(self.add_learner(admin).await),
            Mode::Follower | Mode::NoQuorum | Mode::Restarting => self.add_voter(admin).await,
            Mode::Discovering => self.start_discovery().await,
            Mode::UserBeforeCopy
            | Mode::UserAfterCopy
            | Mode::CertificateBeforeCopy
            | Mode::CertificateAfterCopy => self.start_migration(admin).await,
            Mode::SourceDown => self.follow_unresponsive().await,
            Mode::Migrated => self.migrate(admin).await,
        }
        self.second.urls.clone()
    }

    async fn split_ports(&mut self, admin: &mut Admin) -> BTreeMap<Port, Urls> {
        let http = new_urls();
        self.first.start(&[&format!("--listen-client-http-urls={}", http.join(","))]);
        admin.http_url = Some(http[0].clone());
        admin.state().await;
        [(Port::GrpcOnly, self.first.urls[&Port::Client].clone()), (Port::HttpOnly, http)].into()
    }

    /// Returns the id of the learner.
    async fn add_learner(&mut self, admin: &Admin) -> String {
        let (first, second) = (self.first.url(Port::Peer), self.second.url(Port::Peer));
        let request = format!("peerURLs: ['{second}'], isLearner: true");
        let added = admin.call("Cluster/MemberAdd", &request).await;
        let cluster = format!("--initial-cluster=m0={first},m1={second}");
        self.second.flags.extend([cluster, "--initial-cluster-state=existing".to_owned()]);
        self.second.start(if self.mode == Mode::Follower { &[NO_ELECTIONS] } else { &[] });
        self.second.logs("ready to serve client requests").await;
        added["member"]["ID"].as_str().unwrap().to_owned()
    }

    async fn add_voter(&mut self, admin: &mut Admin) {
        let request = format!("ID: {}", self.add_learner(admin).await);
        let (leader, follower) = (self.first.url(Port::Client), self.second.url(Port::Client));
        eventually(async || admin.try_call(leader, "Cluster/MemberPromote", &request).await).await;
        // With the setup going through the member under test, that member never lags behind it.
        (admin.data_url, admin.cluster_url) = (follower.to_owned(), follower.to_owned());
        admin.state().await;
    }

    async fn start_discovery(&mut self) {
        self.second.flags.retain(|flag| !flag.starts_with("--initial-cluster="));
        let service = format!("--discovery=http://{}/new", self.unresponsive.local_addr().unwrap());
        self.second.start(&[&service, "--initial-cluster="]);
        self.second.logs("serving metrics").await;
    }

    fn follow_as_root(&self, source: &str) -> Vec<String> {
        let file = self.dir.path().join("password");
        std::fs::write(&file, PASSWORD).unwrap();
        let password = format!("--follow-password-file={}", file.display());
        vec![format!("--follow={source}"), "--follow-user=root".to_owned(), password]
    }

    async fn start_migration(&mut self, admin: &mut Admin) {
        let [plain, tls] = &self.first.urls[&Port::Client];
        let flags = if matches!(self.mode, Mode::UserBeforeCopy | Mode::UserAfterCopy) {
            self.follow_as_root(plain)
        } else {
            let root = &self.certificates.clients[&Identity::Root];
            vec![
                format!("--follow={tls}"),
                format!("--follow-cacert={}", self.certificates.authority.file),
                format!("--follow-cert={}", root.cert),
                format!("--follow-key={}", root.key),
            ]
        };
        self.second.flags.extend(flags);
        if self.mode.is_before_copy() {
            // The member logs in at the source, but cannot store the snapshot.
            std::fs::create_dir_all(self.second.dir.join("data/member/revd/source.snapshot"))
                .unwrap();
        }
        self.second.start(&[]);
        let state = if self.mode.is_before_copy() { "source.snapshot" } else { "copied the state" };
        self.second.logs(state).await;
        self.second.logs("ready to serve client requests").await;
        admin.cluster_url = self.second.url(Port::Client).to_owned();
    }

    async fn follow_unresponsive(&mut self) {
        let source = format!("http://{}", self.unresponsive.local_addr().unwrap());
        self.second.flags.extend(self.follow_as_root(&source));
        self.second.start(&[]);
        self.second.logs("ready to serve client requests").await;
    }

    async fn migrate(&mut self, admin: &mut Admin) {
        self.start_migration(admin).await;
        eventually(async || admin.try_call(&admin.cluster_url, "Migration/Cutover", "").await)
            .await;
        admin.data_url = admin.cluster_url.clone();
        admin.log_all_in().await;
        admin.put_v2_secret().await;
    }

    /// Writes the files of the certificate that the proxies present to the server.
    fn install_proxy_certificate(&self, identity: Identity) -> [PathBuf; 2] {
        let Pair { cert, key, .. } = &self.certificates.clients[&identity];
        [(cert, "proxy.crt"), (key, "proxy.key")].map(|(source, name)| {
            let path = self.dir.path().join(name);
            std::fs::copy(source, &path).unwrap();
            path
        })
    }

    async fn start_proxies_as_root(&mut self, admin: &Admin) -> BTreeMap<Port, Urls> {
        let urls = self.start_proxies(None);
        self.install_proxy_certificate(Identity::Root);
        // The restart makes the proxies reconnect, and only root's certificate is accepted.
        self.first.start(&["--client-cert-allowed-cn=root"]);
        admin.state().await;
        let client = self.certificates.client(Identity::Root);
        let health = Request::http("GET", "/proxy/health", "", Vec::new());
        for url in &urls[&Port::Proxy] {
            let probe = async || client.send(url, &health, tokio::time::sleep(WAIT_TIMEOUT)).await;
            let rejection = |error: Option<String>| match error {
                Some(error) if error.contains("has the common name") => Ok(()),
                other => Err(format!("{other:?}")),
            };
            eventually(async || rejection(probe().await.error)).await;
        }
        self.proxies.clear();
        let sidecar = self.start_sidecar().await;
        self.start_proxies(Some(sidecar))
    }

    /// Forwards plain connections to the server with root's certificate, as a service mesh might.
    async fn start_sidecar(&self) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let Certificates { authority, clients, .. } = &self.certificates;
        let dialler = clients[&Identity::Root].dialler(&authority.file);
        let server = self.first.urls[&Port::Client][1].clone();
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let (dialler, server) = (dialler.clone(), server.clone());
                tokio::spawn(async move {
                    near.set_nodelay(true)?;
                    let mut first = [0; 3];
                    near.peek(&mut first).await?;
                    let protocol = if first == *b"PRI" { "h2" } else { "http/1.1" };
                    let mut far = dialler.dial_offering(&server, &[protocol]).await?;
                    tokio::io::copy_bidirectional(&mut near, &mut far).await
                });
            }
        });
        url
    }

    fn start_proxies(&mut self, sidecar: Option<String>) -> BTreeMap<Port, Urls> {
        let [plain, tls] = &self.first.urls[&Port::Client];
        let mut flags = vec![format!("--endpoints={plain}")];
        if let Some(sidecar) = sidecar {
            flags = vec![format!("--endpoints={sidecar}"), "--advertise-client-url=".to_owned()];
        } else if self.mode != Mode::Proxy {
            let [cert, key] = self.install_proxy_certificate(Identity::Nameless);
            flags = vec![
                format!("--endpoints={tls}"),
                format!("--cacert={}", self.certificates.authority.file),
                format!("--cert={}", cert.display()),
                format!("--key={}", key.display()),
                "--advertise-client-url=".to_owned(),
            ];
        }
        let metrics = new_urls();
        let urls = [0, 1].map(|tls| {
            let mut flags = flags.clone();
            flags.push(format!("--metrics-addr={}", metrics[tls]));
            flags.extend(self.certificates.flags("").into_iter().filter(|_| tls == 1));
            let flags: Vec<&str> = flags.iter().map(|flag| &**flag).collect();
            let dir = [&self.first.dir, &self.second.dir][tls];
            self.proxies.push(Proxy::start("grpc-proxy", dir, &flags));
            format!("{}://{}", ["http", "https"][tls], self.proxies[tls].address)
        });
        [(Port::Proxy, urls), (Port::ProxyMetrics, metrics)].into()
    }

    /// Whether the mode lacks a quorum, so that root cannot read or change the state meanwhile.
    pub fn has_outage(&self) -> bool {
        matches!(self.mode, Mode::NoQuorum | Mode::Restarting)
    }

    /// Takes the quorum away.
    pub async fn begin_outage(&mut self, target: &Target) {
        self.first.server = None;
        let (admin, url) = (&target.admin, self.second.url(Port::Client).to_owned());
        if self.mode == Mode::Restarting {
            // Clients are served after three election timeouts without a leader.
            self.second.start(&[NO_ELECTIONS]);
            eventually(async || admin.try_call(&url, "GET /readyz/serializable_read", "").await)
                .await;
            for client in target.clients.values() {
                client.disconnect().await;
            }
            return;
        }
        eventually(async || {
            let status = admin.try_call(&url, "Maintenance/Status", "").await.unwrap();
            status.get("leader").map_or(Ok(()), |leader| Err(leader.clone()))
        })
        .await;
    }

    /// Brings the other voter back.
    pub fn end_outage(&mut self) {
        self.first.start(&[]);
    }
}
