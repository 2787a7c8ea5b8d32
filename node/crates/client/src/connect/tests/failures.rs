//! Tests of deadlines, failover, error classification and the endpoint list.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};

use revd_server::config::TlsSettings;
use tokio::io::DuplexStream;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::status_kind::NO_LEADER;
use crate::testbed::{Cluster, Connector, TEST_TIMEOUT, certificates};
use crate::{EndpointFailure, FailureKind as Kind};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A connector that hangs: while dialling for endpoint `a`, and after connecting for the others.
async fn hang(url: String) -> io::Result<DuplexStream> {
    if url.ends_with("//a") {
        pending::<()>().await;
    }
    let (near, far) = tokio::io::duplex(1 << 16);
    tokio::spawn(async move {
        let _far = far;
        pending::<()>().await;
    });
    Ok(near)
}

#[tokio::test(start_paused = true)]
async fn handshakes_and_logins_time_out_and_nothing_is_uncertain() {
    let mut options = Options::new(["https://a", "http://b"]);
    let client = Client::new(Connection::open_with(options.clone(), hang).await.unwrap());
    let start = Instant::now();
    let error = client.put("key", "value").await.unwrap_err();
    assert_eq!(start.elapsed(), 2 * CONNECT_TIMEOUT);
    assert!(error.is_transient() && !error.is_uncertain(), "{error}");
    assert_eq!(error.kind(), Some(Kind::Timeout));
    assert_eq!(error.to_string().matches("https://a").count(), 1, "{error}");
    assert_eq!(EndpointFailure::all_of(error.status().unwrap()).len(), 2);

    let hasty = client.with_call_timeout(Duration::from_secs(1));
    let error = hasty.put("key", "value").await.unwrap_err();
    assert!(!error.is_uncertain() && error.to_string().contains("https://a"), "{error}");
    assert_eq!(hasty.channel().endpoints()[0], "http://b");

    options.user = Some(("ada".to_owned(), "secret".to_owned()));
    let error = Connection::open_with(options, hang).await.unwrap_err();
    assert_eq!(error.kind(), Some(Kind::Timeout), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_does_not_keep_the_client_on_a_dead_endpoint() {
    let connection = Connection::open_with(Options::new(["http://a", "http://b"]), hang).await;
    let client = Client::new(connection.unwrap());
    timeout(Duration::from_millis(1), client.get("key")).await.unwrap_err();
    sleep(CONNECT_TIMEOUT).await;
    assert_eq!(client.channel().endpoints()[0], "http://b");
}

#[tokio::test(start_paused = true)]
async fn a_login_without_a_response_times_out() {
    let dial = scripted::connector(|_, _| Reply::Silence);
    let mut options = Options::new(["http://a"]);
    options.user = Some(("ada".to_owned(), "secret".to_owned()));
    let error =
        timeout(TEST_TIMEOUT, Connection::open_with(options, dial)).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), Some(Kind::Timeout), "{error}");
}

fn only_b_responds(url: &str, _: &str) -> Reply {
    if url == "http://a" { Reply::Silence } else { Reply::message(&[]) }
}

#[tokio::test(start_paused = true)]
async fn a_read_fails_over_from_a_frozen_server_within_the_connect_timeout() {
    let (client, _) = two_servers(only_b_responds).await;
    let start = Instant::now();
    client.get("key").await.unwrap();
    assert_eq!(start.elapsed(), CONNECT_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_frozen_server_is_not_repeated_but_later_calls_move() {
    let (client, calls) = two_servers(only_b_responds).await;
    let later = async {
        sleep(CONNECT_TIMEOUT + Duration::from_millis(10)).await;
        client.delete("key").await.unwrap();
    };
    let (put, ()) = tokio::join!(client.put("key", "value"), later);
    assert!(put.unwrap_err().is_uncertain());
    assert_eq!(calls(), ["Put http://a", "Check http://a", "DeleteRange http://b"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_stays_at_a_healthy_server() {
    let slow = |_: &str, method: &str| match method {
        "Check" => Reply::message(&[]),
        _ => Reply::Silence,
    };
    let (client, calls) = two_servers(slow).await;
    assert_eq!(client.get("key").await.unwrap_err().kind(), Some(Kind::Timeout));
    assert!(calls().iter().all(|call| call.ends_with("http://a")));
}

#[tokio::test(start_paused = true)]
async fn a_write_is_retried_with_backoff_until_a_leader_is_elected() {
    let start = Instant::now();
    let (client, calls) = two_servers(move |_, _| match start.elapsed().as_secs() < 12 {
        true => Reply::Error(Status::unavailable(NO_LEADER)),
        false => Reply::message(&[]),
    })
    .await;
    let error = client.put("key", "value").await.unwrap_err();
    assert!(error.kind() == Some(Kind::NoLeader) && !error.is_uncertain(), "{error}");
    assert_eq!(calls().len(), 2 * 15, "8 rounds in 1.27 s, and then one each second until 9 s");
    client.put("key", "value").await.unwrap();
}

#[tokio::test]
async fn a_token_that_is_rejected_in_trailers_is_renewed() {
    let is_expired = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_expired);
    let dial = scripted::connector(move |_, method| match method {
        "Authenticate" => {
            flag.store(false, Ordering::Relaxed);
            Reply::message(b"\x12\x01t")
        }
        _ if flag.load(Ordering::Relaxed) => {
            let expired = Status::unauthenticated("etcdserver: invalid auth token");
            Reply::Stream(Vec::new(), Some(expired))
        }
        _ => Reply::message(&[]),
    });
    let mut options = Options::new(["http://a"]);
    let given = Connection::builder(options.clone()).token("t").open_with(dial.clone()).await;
    options.user = Some(("ada".to_owned(), "secret".to_owned()));
    let user = Connection::open_with(options, dial).await.unwrap();
    is_expired.store(true, Ordering::Relaxed);
    let error = Client::new(given.unwrap()).put("key", "value").await.unwrap_err();
    assert_eq!(error.kind(), Some(Kind::InvalidToken), "{error}");
    Client::new(user).put("key", "value").await.unwrap();
}

#[tokio::test]
async fn tls_misconfigurations_are_distinguished_with_both_connectors() {
    let (secure, plain) = (Cluster::start(1, true).await, Cluster::start(1, false).await);
    let (good, foreign) = (secure.tls.clone(), certificates(secure.dir.path(), "foreign"));
    let trusting = |ca: &TlsSettings, rest: &TlsSettings| TlsSettings {
        trusted_ca_file: ca.trusted_ca_file.clone(),
        ..rest.clone()
    };
    let (url, none) = (&secure.urls[0], TlsSettings::default());
    let cases = [
        (url.replace("https", "http"), good.clone(), Kind::WrongScheme),
        (plain.urls[0].replace("http", "https"), good.clone(), Kind::WrongScheme),
        (url.clone(), trusting(&foreign, &good), Kind::UnknownAuthority),
        (url.replace("127.0.0.1", "localhost"), good.clone(), Kind::InvalidServerCertificate),
        (url.clone(), trusting(&good, &none), Kind::ClientCertificateRequired),
        (url.clone(), trusting(&good, &foreign), Kind::ClientCertificateRejected),
        (format!("unix://{}/absent", plain.dir.path().display()), good.clone(), Kind::Unreachable),
    ];
    for connector in [Connector::BuiltIn, Connector::Custom] {
        let put = async |url: &String, files: &TlsSettings| {
            let options = Options { connect_timeout: TEST_TIMEOUT, ..Options::new([url]) };
            let connection = connector.open(options, files, |same| same).await.unwrap();
            Client::new(connection).put("key", "value").await
        };
        put(url, &good).await.unwrap();
        for (url, files, kind) in &cases {
            let error = put(url, files).await.unwrap_err();
            println!("{connector:?}: {error}");
            assert_eq!((error.kind(), error.is_uncertain()), (Some(*kind), false), "{error}");
        }
    }
}

#[test]
fn a_connection_works_in_other_runtimes_whether_the_first_is_idle_or_gone() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let (socket, first) = (dir.path().join("socket"), runtime());
    let server = first.block_on(serve(&socket));
    let client =
        Client::new(first.block_on(Connection::open(Options::new([url(&socket)]))).unwrap());
    first.block_on(client.put("key", "first")).unwrap();
    runtime().block_on(client.put("key", "while the first is idle")).unwrap();
    drop(first);
    runtime().block_on(client.put("key", "after its end")).unwrap();
    runtime().block_on(server.stop());
}

#[tokio::test]
async fn endpoints_follow_the_member_list_and_can_be_called_one_by_one() {
    let cluster = Cluster::start(3, false).await;
    let builder = Connection::builder(cluster.options([1])).auto_sync(Duration::from_millis(20));
    let synced = builder.open().await.unwrap();
    let complete = async {
        while synced.endpoints().len() < 3 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, complete).await.unwrap();
    for (url, server) in cluster.urls.iter().zip(&cluster.servers) {
        assert!(synced.endpoints().contains(url));
        let status = Client::new(synced.to_endpoint(url).unwrap()).status().await.unwrap();
        assert_eq!(status.header.unwrap().member_id, server.member().status().member_id);
    }
}

#[tokio::test]
async fn endpoint_sync_skips_learners_and_never_drops_tls() {
    let member = |url: &str, is_learner: bool| {
        let length = u8::try_from(url.len()).unwrap();
        [&[0x12, length + 4, 0x22, length], url.as_bytes(), &[0x28, is_learner.into()]].concat()
    };
    let list = [member("http://b", false), member("https://c", true), member("https://d", false)];
    let client = scripted::client(&["https://a"], move |url, _| match url {
        "https://a" => Reply::message(&list.concat()),
        _ => Reply::message(&list[0]),
    });
    let connection = client.await.channel().clone();
    assert_eq!(connection.sync_endpoints().await.unwrap(), ["https://d"]);
    let error = connection.sync_endpoints().await.unwrap_err();
    assert!(error.to_string().contains("no member advertises"), "{error}");
    assert_eq!(connection.endpoints(), ["https://d"]);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_error_ends_a_watch_that_has_not_started() {
    let dial = |_| async { Err::<DuplexStream, _>(io::Error::other("x509: unknown authority")) };
    let connection = Connection::open_with(Options::new(["https://a"]), dial).await.unwrap();
    let mut watch = Client::new(connection).watch_from("key", 1);
    let error = timeout(TEST_TIMEOUT, watch.next()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), Some(Kind::UnknownAuthority));
}

#[tokio::test]
async fn a_mistyped_scheme_does_not_turn_off_tls() {
    let mut options = Options::new(["htps://127.0.0.1:1"]);
    options.tls = Some(Tls::default());
    let error = Connection::open(options).await.unwrap_err();
    assert!(error.to_string().contains("scheme"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_deadline_is_not_blamed_on_an_endpoint_that_had_no_time() {
    let connection = Connection::open_with(Options::new(["https://a", "http://b"]), hang).await;
    let limit = CONNECT_TIMEOUT + Duration::from_millis(10);
    let client = Client::new(connection.unwrap()).with_call_timeout(limit);
    let error = client.get("key").await.unwrap_err();
    assert_eq!(client.channel().endpoints()[0], "http://b", "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_call_can_wait_for_an_endpoint_for_a_limited_time() {
    let (start, server) = (Instant::now(), scripted::connector(|_, _| Reply::message(&[])));
    let dial = move |url: String| match start.elapsed().as_secs() < 10 {
        true => std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())),
        false => server(url),
    };
    let mut kv =
        KvClient::new(Connection::open_with(Options::new(["http://a"]), dial).await.unwrap());
    let waiting = || {
        let mut request = tonic::Request::new(put());
        request.extensions_mut().insert(crate::WaitForEndpoint);
        request
    };
    kv.put(put()).await.unwrap_err();
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(Kind::of(&kv.put(waiting()).await.unwrap_err()), Some(Kind::Unreachable));
    assert_eq!(start.elapsed().as_secs(), 7);
    kv.put(waiting()).await.unwrap();
}
