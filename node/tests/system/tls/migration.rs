//! Tests that during a live migration no caller acts with the credentials of `--follow-user` or
//! `--follow-cert`, with either etcd or revd as the source.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::revdpb::CutoverRequest;
use revd_api::revdpb::migration_client::MigrationClient;
use revd_net::tls::{Protocol, Settings, TlsContext, TlsRole};
use revd_requires::requires;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::support::certificates::{Authority, channel};
use crate::support::cluster::wait_or_fail;
use crate::support::etcds::Release;
use crate::support::users::{PASSWORD, add_users};
use crate::support::{self, Server, free_port, revd, scratch};

/// A server whose only client URL requires certificates, and uses their common names as users.
struct Secure {
    server: Server,
    url: String,
    _dir: tempfile::TempDir,
}

impl Secure {
    fn start(command: Command, authority: &Authority, more: &[&str]) -> Self {
        let (dir, url) = (scratch(), format!("https://127.0.0.1:{}", free_port()));
        let own = authority.issue(&format!("server-{}", free_port()));
        let mut flags = vec!["--listen-client-urls", &url, "--advertise-client-urls", &url];
        flags.extend(["--cert-file", &own.cert, "--key-file", &own.key, "--bcrypt-cost=4"]);
        flags.extend(["--trusted-ca-file", &authority.file, "--client-cert-auth"]);
        flags.extend(more);
        Self { server: Server::start_with(command, dir.path(), &flags), url, _dir: dir }
    }

    /// Connects with a certificate for this user, or without a common name if `name` is empty.
    async fn connect(&mut self, authority: &Authority, name: &str) -> Channel {
        self.server.logs("serving client").await;
        let pair = authority.issue_with(&format!("client-{}", free_port()), |about| {
            about.distinguished_name = rcgen::DistinguishedName::new();
            if !name.is_empty() {
                about.distinguished_name.push(rcgen::DnType::CommonName, name);
            }
        });
        let (cert_file, key_file, trusted_ca_file) = (pair.cert, pair.key, authority.file.clone());
        let settings = Settings { cert_file, key_file, trusted_ca_file, ..Settings::default() };
        let side = TlsContext::open(TlsRole::Servers, settings, &Protocol::default()).unwrap();
        channel(&side.dialler(), &self.url).await.unwrap()
    }
}

fn with_token<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

async fn log_in(channel: &Channel, name: &str) -> String {
    let request = pb::AuthenticateRequest { name: name.into(), password: PASSWORD.into() };
    AuthClient::new(channel.clone()).authenticate(request).await.unwrap().into_inner().token
}

async fn read(channel: &Channel, token: Option<&str>, serializable: bool) -> Result<i64, Status> {
    let range = pb::RangeRequest { key: "secret".into(), serializable, ..Default::default() };
    Ok(KvClient::new(channel.clone()).range(with_token(range, token)).await?.into_inner().count)
}

/// The outcomes of a read, a serializable read, a forwarded admin call, a local user call and a
/// local admin call: `ok`, or the error without etcd's prefix.
async fn outcomes(channel: &Channel, token: Option<&str>) -> [String; 5] {
    let (mut auth, mut cluster) =
        (AuthClient::new(channel.clone()), ClusterClient::new(channel.clone()));
    let removed = cluster.member_remove(with_token(pb::MemberRemoveRequest { id: 1 }, token)).await;
    let removed = match removed {
        Err(status) if status.message() == "etcdserver: member not found" => Ok(()),
        other => other.map(drop),
    };
    [
        read(channel, token, false).await.map(drop),
        read(channel, token, true).await.map(drop),
        auth.user_list(with_token(pb::AuthUserListRequest {}, token)).await.map(drop),
        cluster.member_list(with_token(pb::MemberListRequest::default(), token)).await.map(drop),
        removed,
    ]
    .map(|outcome| match outcome {
        Ok(()) => "ok".to_owned(),
        Err(status) => status.message().replace("etcdserver: ", ""),
    })
}

/// Starts a member that migrates from `source` with a certificate for root, and also with root's
/// password if there is a file with it.
async fn migrating(
    source: &Secure,
    authority: &Authority,
    password: Option<&Path>,
) -> (Secure, Channel) {
    let root = authority.issue("root");
    let mut flags = vec!["--follow", &source.url, "--follow-cacert", &authority.file];
    flags.extend(["--follow-cert", &root.cert, "--follow-key", &root.key]);
    if let Some(password) = password {
        flags.extend(["--follow-user=root", "--follow-password-file", password.to_str().unwrap()]);
    }
    let mut member = Secure::start(revd(), authority, &flags);
    member.server.logs("copied the state of the other cluster").await;
    // A certificate without a common name acts as a user without permissions.
    let channel = member.connect(authority, "").await;
    (member, channel)
}

async fn callers_keep_their_identity(command: Command) {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let mut source = Secure::start(command, &authority, &[]);
    let admin = source.connect(&authority, "root").await;
    let put = pb::PutRequest { key: "secret".into(), ..Default::default() };
    KvClient::new(admin.clone()).put(put).await.unwrap();

    // Anonymous callers have access only until the source enables authentication.
    let (early, anonymous) = migrating(&source, &authority, None).await;
    assert_eq!(outcomes(&anonymous, None).await, ["ok"; 5]);
    add_users(admin.clone(), "ada", "a").await.unwrap();
    assert!(read(&anonymous, None, false).await.is_err(), "the source decides at once");
    let start = Instant::now();
    while read(&anonymous, None, true).await.is_ok() {
        wait_or_fail(start, &Status::unavailable("a serializable read is still served")).await;
    }
    assert_eq!(outcomes(&anonymous, None).await[4], "user name is empty");
    drop(early);

    let password = dir.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    let (mut member, anonymous) = migrating(&source, &authority, Some(&password)).await;
    let (ada, root) = (log_in(&anonymous, "ada").await, log_in(&anonymous, "root").await);
    let (empty, denied) = ("user name is empty", "permission denied");
    assert_eq!(outcomes(&anonymous, None).await, [empty, empty, empty, "ok", empty]);
    assert_eq!(outcomes(&anonymous, Some(&ada)).await, [denied, denied, denied, "ok", denied]);
    assert_eq!(outcomes(&anonymous, Some(&root)).await, ["ok"; 5]);
    for (name, admin_call) in [("ada", denied), ("root", "ok")] {
        let outcomes = outcomes(&member.connect(&authority, name).await, None).await;
        assert!(
            outcomes[..3].iter().all(|why| why.contains("log in with a password")),
            "{outcomes:?}"
        );
        assert_eq!(outcomes[3..], ["ok", admin_call]);
    }
    let mut follow = MigrationClient::new(anonymous.clone());
    for (token, why) in [(None, empty), (Some(&*ada), denied)] {
        let rejected =
            follow.cutover(with_token(CutoverRequest::default(), token)).await.unwrap_err();
        assert_eq!(rejected.message(), format!("etcdserver: {why}"));
    }
    let by_certificate = member.connect(&authority, "root").await;
    let mut follow = MigrationClient::new(by_certificate.clone());
    let start = Instant::now();
    while let Err(status) = follow.cutover(CutoverRequest::default()).await {
        wait_or_fail(start, &status).await;
    }
    assert_eq!(read(&by_certificate, None, false).await.unwrap(), 1);
    member.server.logs(r#""user":"root","method":"Cutover""#).await;
}

/// Enabling authentication does not change etcd's auth revision, unlike every change of a user.
#[requires(newest_etcd)]
#[tokio::test]
async fn authentication_enabled_during_a_migration_stays_on_after_cutover() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let mut source =
        Secure::start(support::command(Release::Newest.program("etcd")), &authority, &[]);
    let admin = source.connect(&authority, "root").await;
    add_users(admin.clone(), "ada", "a").await.unwrap();
    let mut auth = AuthClient::new(admin);
    auth.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    let (_member, anonymous) = migrating(&source, &authority, None).await;

    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let root = log_in(&anonymous, "root").await;
    let (mut follow, start) = (MigrationClient::new(anonymous.clone()), Instant::now());
    while let Err(status) = follow.cutover(with_token(CutoverRequest::default(), Some(&root))).await
    {
        wait_or_fail(start, &status).await;
    }
    assert!(read(&anonymous, None, false).await.is_err(), "anyone can read after cutover");
}

#[tokio::test]
async fn callers_keep_their_identity_while_migrating_from_revd() {
    callers_keep_their_identity(revd()).await;
}

#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn callers_keep_their_identity_while_migrating_from_etcd() {
    for release in [Release::Debian, Release::Newest] {
        callers_keep_their_identity(support::command(release.program("etcd"))).await;
    }
}

/// Only replication uses the token of `--follow-user`, so it expires between two snapshots.
#[requires(etcd)]
#[tokio::test]
async fn a_client_logs_in_again_when_old_etcd_rejects_its_token_for_a_snapshot() {
    let dir = scratch();
    let command = support::command(Release::Debian.program("etcd"));
    let mut source = Server::start_with(command, dir.path(), &["--bcrypt-cost=4"]);
    add_users(source.connect().await, "ada", "a").await.unwrap();
    let mut options = revd_client::Options::new([source.client_url.clone()]);
    options.user = Some(("root".to_owned(), PASSWORD.to_owned()));
    let connection = revd_client::Connection::open(options).await.unwrap();
    // Setting the password revokes the user's tokens.
    let (name, password) = ("root".to_owned(), PASSWORD.to_owned());
    let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    AuthClient::new(connection.clone()).user_change_password(change).await.unwrap();
    let snapshot = MaintenanceClient::new(connection).snapshot(pb::SnapshotRequest {}).await;
    assert!(snapshot.unwrap().into_inner().message().await.unwrap().is_some());
}
