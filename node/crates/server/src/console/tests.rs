//! Tests the rules for a console that other machines can reach, with a listener on loopback.

use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::{AuthUserAddRequest, AuthUserGrantRoleRequest};
use revd_replica::auth::{Change, Secret};
use revd_replica::{Caller, Command};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::Server;
use crate::config::Urls;
use crate::grpc::Traffic;
use crate::observability::Starting;

/// Requests the session without a login, and checks the status and a part of the response.
async fn expect(port: &ConsolePort, status: u16, text: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut browser = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let stream = listener.accept().await.unwrap().0.into_std().unwrap();
    let (stream, stopper) = (Connection::accepted(stream).unwrap(), Stopper::default());
    tokio::spawn(port.clone().serve(stream, Account::unlimited(), stopper.share()));
    let request = "POST /api/session HTTP/1.1\r\nhost: console.example\r\nconnection: close\r\n\
                   content-type: application/json\r\ncontent-length: 2\r\n\r\n{}";
    browser.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    browser.read_to_string(&mut response).await.unwrap();
    let has_status = response.starts_with(&format!("HTTP/1.1 {status}"));
    assert!(has_status && response.contains(text), "{response}");
}

#[tokio::test]
async fn an_exposed_console_never_serves_anonymously() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::new("a", dir.path().join("a"));
    config.auth.bcrypt_cost = 4;
    let server = Server::start(config.clone()).await.unwrap();
    let (member, console) = (server.member(), Console::new(false));
    let backend = Arc::new(Backend::new(Starting::new(Traffic::default(), "first step")));
    let port = ConsolePort { console, backend, gate: Gate::default(), is_exposed: true };
    expect(&port, 503, "first step").await;
    port.backend.attach(member.clone().into(), revd_member::Port::new(member.clone()));
    expect(&port, 503, "first step").await;
    port.gate.open();
    expect(&port, 503, "needs authentication").await;

    let services = port.backend.service_set().unwrap();
    config.listen_console_urls = Urls::parse("http://127.0.0.1:1,https://192.0.2.1:1").unwrap();
    let error = check_exposure(&config, services).await.unwrap_err().to_string();
    assert!(error.contains("192.0.2.1") && error.contains("--root-password-file"), "{error}");
    config.client_tls.trusted_ca_file = "ca.pem".to_owned();
    assert_eq!(check_exposure(&config, services).await, Ok(()));
    (config.client_tls.trusted_ca_file, config.client_tls.auto_tls) = (String::new(), true);
    assert!(check_exposure(&config, services).await.is_err());

    let (mut auth, root) = (AuthClient::new(server.channel()), || "root".to_owned());
    let user = AuthUserAddRequest { name: root(), password: root(), ..Default::default() };
    auth.user_add(user).await.unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest { user: root(), role: root() }).await.unwrap();
    let change = |change| member.write(&Caller::Internal, Command::Auth(change));
    change(Change::Enable { secret: Secret::default() }).await.unwrap();
    assert_eq!(check_exposure(&config, services).await, Ok(()));
    expect(&port, 401, "log in").await;
    change(Change::Disable).await.unwrap();
    expect(&port, 503, "needs authentication").await;
    server.stop().await;
}
