//! Tests authentication by the common name of a client certificate.

use rcgen::DistinguishedName;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{
    AuthUserListRequest, AuthenticateRequest, MemberListRequest, RangeRequest,
};
use revd_net::tls::Dialler;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::clients::start;
use crate::support::certificates::channel;
use crate::support::users::{PASSWORD, add_users};

/// Creates the users `root` and `u`, who may read `a`, and returns their tokens.
async fn users(channel: &Channel) -> [String; 2] {
    add_users(channel.clone(), "u", "a").await.unwrap();
    let mut auth = AuthClient::new(channel.clone());
    let mut tokens = [const { String::new() }; 2];
    for (name, token) in ["root", "u"].into_iter().zip(&mut tokens) {
        let (name, password) = (name.to_owned(), PASSWORD.to_owned());
        let response = auth.authenticate(AuthenticateRequest { name, password }).await.unwrap();
        *token = response.into_inner().token;
    }
    tokens
}

/// The outcomes of reading `a`, listing the users, and listing the members.
async fn outcomes(channel: &Channel, token: Option<&str>) -> [Result<(), String>; 3] {
    fn shown<T>(message: T, token: Option<&str>) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }
    let text = |status: Status| status.message().replace("etcdserver: ", "");
    let range = RangeRequest { key: "a".into(), ..Default::default() };
    let read = KvClient::new(channel.clone()).range(shown(range, token)).await;
    let list = shown(AuthUserListRequest {}, token);
    let list = AuthClient::new(channel.clone()).user_list(list).await;
    let members = shown(MemberListRequest::default(), token);
    let members = ClusterClient::new(channel.clone()).member_list(members).await;
    [read.map(drop).map_err(text), list.map(drop).map_err(text), members.map(drop).map_err(text)]
}

#[tokio::test]
async fn a_token_takes_precedence_over_a_certificate() {
    let secure = start(&["--client-cert-auth", "--trusted-ca-file=DIR/ca.pem"]).await;
    let url = format!("https://127.0.0.1:{}", secure.port);
    let authority = &secure.authority;
    let named = ["root", "u", "stranger"].map(|name| authority.issue(name));
    let nameless = authority
        .issue_with("nameless", |about| about.distinguished_name = DistinguishedName::new());
    let mut channels = Vec::new();
    for pair in named.iter().chain([&nameless]) {
        channels.push(channel(&pair.dialler(&authority.file), &url).await.unwrap());
    }
    let [root, u] = users(&channels[0]).await;
    let rejected = |text: &str| Err(text.to_owned());
    let (denied, invalid) = (rejected("permission denied"), rejected("invalid auth token"));
    let as_root = [Ok(()), Ok(()), Ok(())];
    let as_u = [Ok(()), denied.clone(), Ok(())];
    let unknown = [denied.clone(), rejected("user name not found"), Ok(())];
    let unnamed = [denied, rejected("user name is empty"), Ok(())];
    let bad = [invalid.clone(), invalid.clone(), invalid];
    for (of, without) in [as_root.clone(), as_u.clone(), unknown, unnamed].iter().enumerate() {
        let channel = &channels[of];
        assert_eq!(&outcomes(channel, None).await, without, "certificate {of}");
        assert_eq!(outcomes(channel, Some(&root)).await, as_root, "certificate {of}");
        assert_eq!(outcomes(channel, Some(&u)).await, as_u, "certificate {of}");
        assert_eq!(outcomes(channel, Some("x")).await, bad, "certificate {of}");
    }
}

#[tokio::test]
async fn a_certificate_names_no_user_without_client_cert_auth() {
    let secure = start(&["--trusted-ca-file=DIR/ca.pem"]).await;
    let url = format!("https://127.0.0.1:{}", secure.port);
    let root = secure.authority.issue("root");
    let channel = channel(&root.dialler(&secure.authority.file), &url).await.unwrap();
    users(&channel).await;
    let empty = || Err("user name is empty".to_owned());
    assert_eq!(outcomes(&channel, None).await, [empty(), empty(), empty()]);
}

/// Sends an HTTP/1.1 request with a client certificate, and returns the whole response.
async fn send(dialler: &Dialler, url: &str, request: &str) -> String {
    let mut stream = dialler.dial(url).await.unwrap();
    let request = format!("{request}\r\nhost: here\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn cve_2018_16886_over_http_only_a_token_identifies_the_caller() {
    let secure = start(&["--client-cert-auth", "--trusted-ca-file=DIR/ca.pem"]).await;
    let url = format!("https://127.0.0.1:{}", secure.port);
    let authority = &secure.authority;
    let named = authority.issue("root").dialler(&authority.file);
    let nameless = authority
        .issue_with("nameless", |about| about.distinguished_name = DistinguishedName::new())
        .dialler(&authority.file);
    let [root, _] = users(&channel(&named, &url).await.unwrap()).await;

    let list = "POST /v3/auth/user/list HTTP/1.1";
    let response = send(&nameless, &url, list).await;
    assert!(response.contains("etcdserver: user name is empty"), "{response}");
    let response = send(&nameless, &url, &format!("{list}\r\nauthorization: {root}")).await;
    assert!(response.contains("\"users\":[\"root\",\"u\"]"), "{response}");
    for request in [list, "GET /v3/nope HTTP/1.1"] {
        let response = send(&named, &url, request).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{response}");
        assert!(response.contains("CommonName of client sending a request against gateway"));
    }
    assert!(send(&named, &url, "GET /health HTTP/1.1").await.starts_with("HTTP/1.1 200"));
}
