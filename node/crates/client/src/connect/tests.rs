//! Tests of connections: retries, failover, logins and invalid options.

use std::path::Path;

use http_body::Frame;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_disk::Sim;
use revd_server::config::Urls;
use revd_server::{Config, Server};

use tonic::Code;

use super::*;
use crate::scripted::{self, Reply};
use crate::status_kind::LEARNER;

mod failures;

/// Starts a server on a Unix socket and a simulated disk.
async fn serve(socket: &Path) -> Server {
    let mut config = Config::new("n1", "data");
    config.listen_client_urls = Urls::parse(&url(socket)).unwrap();
    Server::start_on(Arc::new(Sim::new(1)), config).await.unwrap()
}

fn url(socket: &Path) -> String {
    format!("unix://{}", socket.display())
}

fn put() -> pb::PutRequest {
    pb::PutRequest { key: "name".into(), value: "revd".into(), ..Default::default() }
}

fn get() -> pb::RangeRequest {
    pb::RangeRequest { key: "name".into(), ..Default::default() }
}

#[tokio::test]
async fn a_call_that_was_not_sent_goes_to_the_next_server() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let [first, second] = ["first", "second"].map(|name| dir.path().join(name));
    let options = Options::new([url(&first), url(&second)]);
    let mut kv = KvClient::new(Connection::open(options).await.unwrap());

    let status = kv.put(put()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    let names = [&first, &second].map(|socket| status.message().contains(&url(socket)));
    assert_eq!(names, [true; 2], "the error names both endpoints: {status}");

    let server = serve(&second).await;
    kv.put(put()).await.unwrap();
    assert_eq!(server.member().view().key_count(), 1);
    server.stop().await;
    let server = serve(&first).await;
    kv.put(put()).await.unwrap();
    assert_eq!(server.member().view().key_count(), 1);
    server.stop().await;
}

/// A body that fails immediately.
struct BrokenBody;

impl http_body::Body for BrokenBody {
    type Data = bytes::Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<bytes::Bytes>, io::Error>>> {
        Poll::Ready(Some(Err(io::ErrorKind::ConnectionReset.into())))
    }
}

/// Reads a request to its end, and then fails without a response.
async fn fail(mut request: hyper::Request<Incoming>, path: String) -> Result<(), io::Error> {
    let mut body = std::pin::pin!(request.body_mut());
    while std::future::poll_fn(|cx| http_body::Body::poll_frame(body.as_mut(), cx)).await.is_some()
    {
    }
    Err(io::Error::other(path))
}

#[tokio::test]
async fn a_read_is_retried_and_a_write_is_not() {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&calls);
    let dial = move |url: String| {
        let seen = Arc::clone(&seen);
        async move {
            let (near, far) = tokio::io::duplex(1 << 16);
            let service = service_fn(move |request: hyper::Request<Incoming>| {
                let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
                seen.lock().push(format!("{method} {url}"));
                let failed = fail(request, method);
                async move { failed.await.map(|()| Response::new(BrokenBody)) }
            });
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(far), service));
            Ok(near)
        }
    };
    let options = Options::new(["http://a", "https://b"]);
    let mut kv = KvClient::new(Connection::open_with(options, dial).await.unwrap());
    kv.put(put()).await.unwrap_err();
    assert_eq!(std::mem::take(&mut *calls.lock()), ["Put http://a"]);
    kv.range(get()).await.unwrap_err();
    assert_eq!(*calls.lock(), ["Range https://b", "Range http://a", "Range https://b"]);
}

/// The proxy passes the code on, and other codes make clients repeat a write or discard it.
#[tokio::test]
async fn a_response_that_is_interrupted_is_unavailable() {
    let script = scripted::connector(|_, _| Reply::Stream(vec![Vec::new()], None));
    let relays = Arc::new(Mutex::new(tokio::task::JoinSet::new()));
    let started = Arc::clone(&relays);
    let dial = move |url: String| {
        let (server, (near, mut far)) = (script(url), tokio::io::duplex(1 << 16));
        let relay =
            async move { tokio::io::copy_bidirectional(&mut far, &mut server.await?).await };
        started.lock().spawn(relay);
        std::future::ready(Ok(near))
    };
    let connection = Connection::open_with(Options::new(["http://a"]), dial).await.unwrap();
    let mut parts = KvClient::new(connection).range_stream(get()).await.unwrap().into_inner();
    parts.message().await.unwrap();
    relays.lock().abort_all();
    assert_eq!(parts.message().await.unwrap_err().code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn a_user_whose_token_is_rejected_logs_in_again() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let socket = dir.path().join("socket");
    let server = serve(&socket).await;
    let mut auth = AuthClient::new(server.channel());
    let root = || ("root".to_owned(), "secret".to_owned());
    let (name, password) = root();
    let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
    auth.user_add(add).await.unwrap();
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth.user_grant_role(grant).await.unwrap();

    let mut options = Options::new([url(&socket)]);
    options.user = Some(root());
    let connection = Connection::open(options.clone()).await.unwrap();
    let (mut kv, mut auth) = (KvClient::new(connection.clone()), AuthClient::new(connection));
    kv.put(put()).await.expect("users need no token while authentication is off");
    for _ in 0..2 {
        auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
        kv.put(put()).await.expect("the client logs in again");
        auth.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();

    options.user = Some(("root".to_owned(), "wrong".to_owned()));
    let error = Connection::open(options).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("\"root\"") && text.contains("authentication failed"), "{text}");
    server.stop().await;
}

#[tokio::test]
async fn invalid_options_are_reported_without_secrets() {
    let none: [&str; 0] = [];
    let error = Connection::open(Options::new(none)).await.unwrap_err();
    assert!(matches!(error, ConnectError::NoEndpoint));
    let error = Connection::open(Options::new(["http://a b"])).await.unwrap_err();
    assert!(error.to_string().starts_with("endpoint \"http://a b\" cannot be used"), "{error}");
    let mut options = Options::new(["https://a"]);
    let identity = Some((b"certificate".to_vec(), b"secret".to_vec()));
    options.tls = Some(Tls { identity, ..Tls::default() });
    options.user = Some(("ada".to_owned(), "secret".to_owned()));
    let shown = format!("{options:?}");
    assert!(shown.contains("ada") && !shown.contains("secret"), "{shown}");
    let error = Connection::open(options).await.unwrap_err();
    assert!(matches!(error, ConnectError::Tls { .. }), "{error}");
}

/// Returns a client of two scripted servers, and a function that drains the calls they received.
async fn two_servers(
    reply: impl Fn(&str, &str) -> Reply + Clone + Send + Sync + 'static,
) -> (Client<Connection>, impl Fn() -> Vec<String>) {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&calls);
    let client = scripted::client(&["http://a", "http://b"], move |url, method| {
        seen.lock().push(format!("{method} {url}"));
        reply(url, method)
    });
    (client.await, move || std::mem::take(&mut *calls.lock()))
}

#[tokio::test]
async fn a_server_side_timeout_causes_failover() {
    let (client, calls) = two_servers(|url, _| match url {
        "http://a" => Reply::Error(Status::deadline_exceeded("context deadline exceeded")),
        _ => Reply::message(&[]),
    })
    .await;
    let status = client.put("key", "1").await.unwrap_err();
    assert!(status.is_uncertain(), "{status}");
    client.put("key", "2").await.unwrap();
    assert_eq!(calls(), ["Put http://a", "Put http://b"]);
}

#[tokio::test]
async fn an_error_in_the_trailers_causes_failover() {
    let (client, calls) = two_servers(|url, _| match url {
        "http://a" => Reply::Stream(Vec::new(), Some(Status::unavailable("no leader"))),
        _ => Reply::message(&[]),
    })
    .await;
    client.put("key", "1").await.unwrap_err();
    client.put("key", "2").await.unwrap();
    assert_eq!(calls(), ["Put http://a", "Put http://b"]);
}

#[tokio::test]
async fn a_call_that_a_learner_rejects_goes_to_the_next_server() {
    let learner = || Reply::Error(Status::failed_precondition(LEARNER));
    let (client, calls) = two_servers(move |url, _| match url {
        "http://a" => learner(),
        _ => Reply::message(&[]),
    })
    .await;
    client.put("key", "value").await.unwrap();
    assert_eq!(calls(), ["Put http://a", "Put http://b"]);

    let (client, _) = two_servers(move |_, _| learner()).await;
    let error = client.put("key", "value").await.unwrap_err();
    assert_eq!(error.status().unwrap().message(), LEARNER, "all endpoints are learners");
    let (client, _) = two_servers(move |url, _| match url {
        "http://a" => learner(),
        _ => Reply::Error(Status::unavailable("the server is stopping")),
    })
    .await;
    let error = client.get("key").await.unwrap_err();
    assert!(error.is_uncertain(), "another attempt may succeed: {error}");
}
