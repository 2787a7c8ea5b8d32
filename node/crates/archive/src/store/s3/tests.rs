//! The settings, and responses that a real server does not give on demand.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use object_store::aws::AmazonS3ConfigKey;

use super::*;

type Variables<'a> = &'a [(&'a str, &'a str)];

const KEYS: Variables = &[("AWS_ACCESS_KEY_ID", "id\n"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

fn location(url: &str, variables: Variables) -> Location {
    Location::new(url, None, variables.iter().map(|&(name, value)| (name.into(), value.into())))
}

/// Sends each response on its own connection, which stays open until the client closes it. Returns
/// the server's URL, and the heads of the requests.
fn serve(responses: Vec<String>) -> (String, Receiver<String>) {
    let (listener, (heads, received)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for response in responses {
            let mut stream = listener.accept().unwrap().0;
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let _ = heads.send(lines.take_while(|line| !line.is_empty()).collect());
            let _ = stream.write_all(response.as_bytes());
            let _ = io::copy(&mut stream, &mut io::sink());
        }
    });
    (url, received)
}

fn response(status: &str, body: &str) -> String {
    let bytes = body.len();
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {bytes}\r\n\r\n{body}")
}

fn listing(content: &str) -> String {
    response("200 OK", &format!("<ListBucketResult>{content}</ListBucketResult>"))
}

fn bucket(responses: Vec<String>, timeout: Duration) -> (Bucket, Receiver<String>) {
    let (endpoint, requests) = serve(responses);
    let location = location(&format!("s3://b/p?endpoint={endpoint}"), KEYS);
    (Bucket::new(&location, timeout, None).unwrap(), requests)
}

#[test]
fn invalid_settings_are_rejected_without_quoting_them() {
    let role = [("AWS_ROLE_ARN", "role"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "token")];
    let cases: [(&str, Variables, &str); 19] = [
        ("s3://id:hunter2@b/p", KEYS, "must not contain credentials"),
        ("s3://id:1/hunter2@b/p", KEYS, "must not contain credentials"),
        ("s3://b?endpoint=http://id:hunter2%40localhost", KEYS, "endpoint must have the form"),
        ("s3://b?endpoint=localhost:9000", KEYS, "endpoint must have the form"),
        ("s3://b?hunter2", KEYS, "unknown parameter"),
        ("s3://b?credentials=hunter2", KEYS, "only credentials=instance"),
        ("s3://b?sse=hunter2", KEYS, "only sse=AES256"),
        ("s3://b?addressing=virtual&endpoint=http://127.0.0.1", KEYS, "with a name"),
        (
            "s3://b",
            &[KEYS[0], KEYS[1], ("AWS_PROXY_URL", "id:hunter2@proxy")],
            "must have the form",
        ),
        ("s3://b?region=a&region=b", KEYS, "region twice"),
        ("s3://b?region=a/b", KEYS, "region must be a name"),
        ("s3://localhost:9000/b", KEYS, "must have the form s3://"),
        ("s3:///p", KEYS, "must have the form s3://"),
        ("s3://b/p//q", KEYS, "an empty part"),
        ("s3://b", &[("AWS_ACCESS_KEY_ID", "")], "no credentials"),
        ("s3://b", &role[..1], "AWS_WEB_IDENTITY_TOKEN_FILE is not"),
        ("s3://b", &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "x")], "TOKEN_FILE is not"),
        ("s3://b", &[role[0], role[1], ("AWS_ENDPOINT_URL_STS", "http://localhost")], "https://"),
        ("s3://b", &[KEYS[0], KEYS[1], ("AWS_SESSION_TOKEN", "hunter2\nx")], "control character"),
    ];
    for (url, variables, expected) in cases {
        let why = Settings::parse(&location(url, variables)).err().expect(url);
        assert!(why.contains(expected) && !why.contains("hunter2"), "{url}: {why}");
    }
}

#[test]
fn parameters_take_precedence_over_variables() {
    let variables = [KEYS, &[("AWS_REGION", "a"), ("AWS_ENDPOINT_URL", "http://a")]].concat();
    let parse = |url| {
        let builder = Settings::parse(&location(url, &variables)).unwrap().builder;
        let keys = [AmazonS3ConfigKey::Region, AmazonS3ConfigKey::Endpoint];
        keys.map(|key| builder.get_config_value(&key).unwrap())
    };
    assert_eq!(parse("s3://b"), ["a", "http://a/b"]);
    assert_eq!(parse("s3://b?region=b&endpoint=http://b"), ["b", "http://b/b"]);
}

#[tokio::test]
async fn a_store_can_be_opened_and_dropped_within_a_runtime() {
    let (bucket, requests) = bucket(vec![response("200 OK", "")], TIMEOUT);
    assert_eq!(bucket.url(), "s3://b/p");
    drop(bucket);
    assert!(requests.try_recv().is_err());
}

#[test]
fn errors_say_what_to_do_and_omit_the_rest_of_the_response() {
    for (status, body, expected) in [
        ("301 Moved\r\nx-amz-bucket-region: eu-west-1", "", "set region=eu-west-1"),
        ("307 Moved\r\nlocation: /other", "<Region>r</Region>", "set region=r"),
        ("400 Bad", "<Code>AuthorizationHeaderMalformed</Code><Region>r</Region>", "set region=r"),
        ("403 No\r\nx-amz-bucket-region: r", "<Code>AccessDenied</Code>", "access is denied"),
        ("400 Bad", "<Code>ExpiredToken</Code><Token-0>hunter2</Token-0>", "AWS_SESSION_TOKEN"),
        ("404 Not Found", "<html>hunter2</html>", "check the endpoint"),
        ("507 Full", "<Code>Full</Code><Message>no space</Message>", "no space (Full)"),
    ] {
        let (bucket, _) = bucket(vec![response(status, body)], TIMEOUT);
        let why = bucket.get("file").unwrap_err().to_string();
        assert!(why.contains(expected) && !why.contains("hunter2"), "{why}");
    }
}

#[test]
fn a_transient_failure_is_retried_and_a_delete_names_one_file() {
    let (bucket, requests) = bucket(vec![response("503 No", ""), response("204 OK", "")], TIMEOUT);
    bucket.delete("file").unwrap();
    assert_eq!(requests.try_iter().filter(|it| it.starts_with("DELETE /b/p/file ")).count(), 2);
}

#[test]
fn a_stalled_or_oversized_response_is_an_error() {
    let short = Duration::from_millis(100);
    for (sent, timeout, expected) in [
        ("", short, "timed out"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf", short, "timed out"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 999999999999\r\n\r\n", TIMEOUT, "exceeds"),
    ] {
        let why = bucket(vec![sent.to_owned(); 4], timeout).0.get("file").unwrap_err().to_string();
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn a_chunked_response_needs_no_length() {
    let sent = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n4\r\ndata\r\n0\r\n\r\n";
    let (bucket, _requests) = bucket(vec![sent.to_owned()], TIMEOUT);
    assert_eq!(bucket.get("file").unwrap().unwrap(), "data");
}

#[test]
fn a_listing_that_repeats_its_page_is_an_error() {
    let page =
        listing("<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>");
    let why = bucket(vec![page; 2], TIMEOUT).0.directories().unwrap_err().to_string();
    assert!(why.contains("repeats a page"), "{why}");
}

#[test]
fn only_a_complete_listing_proves_that_there_are_no_files() {
    for page in [
        response("200 OK", "<html><body>Back soon</body></html>"),
        response("200 OK", ""),
        response("200 OK", "<ListBucketResult><IsTruncated>false</IsTruncated>"),
        listing("<IsTruncated>true</IsTruncated><NextMarker>a</NextMarker>"),
    ] {
        let why = bucket(vec![page; 4], TIMEOUT).0.directories().unwrap_err().to_string();
        assert!(why.contains("listing"), "{why}");
    }
    let page = response("200 OK\r\ncontent-type: text/html", "Back soon");
    let why = bucket(vec![page; 4], TIMEOUT).0.get("file").unwrap_err().to_string();
    assert!(why.contains("is a web page"), "{why}");
}

#[test]
fn foreign_names_are_ignored() {
    let time = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
    let file = |key| format!("<Contents><Key>{key}</Key>{time}</Contents>");
    let dir = |key| format!("<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>");
    let entries = [file("p//a"), file("p/&#x1;"), dir("p//"), dir("p/../"), dir("p/own/")].concat();
    let page = listing(&format!("{entries}<IsTruncated>false</IsTruncated>"));
    assert_eq!(bucket(vec![page], TIMEOUT).0.directories().unwrap(), ["own"]);
}

#[test]
fn a_restore_outlasts_faults_and_says_why_it_waits() {
    let mut responses = vec![response("503 No", "<Code>SlowDown</Code>"); 4];
    responses.extend([String::new(), response("204 OK", "")]);
    let (endpoint, (reasons, reported)) = (serve(responses).0, channel());
    let on_retry: OnRetry = Arc::new(move |why| reasons.send(why.to_owned()).unwrap());
    let location = location(&format!("s3://b?endpoint={endpoint}"), KEYS);
    let bucket = Bucket::new(&location, Duration::from_millis(500), Some(on_retry)).unwrap();
    bucket.delete("file").unwrap();
    assert!(reported.try_recv().unwrap().contains("SlowDown"));
}

#[test]
fn an_upload_has_a_checksum_unless_the_server_rejects_that() {
    let stored = response("200 OK\r\netag: a", "");
    let (bucket, requests) = bucket(vec![response("501 No", ""), stored.clone(), stored], TIMEOUT);
    (0..2).for_each(|_| bucket.put("file", Bytes::new()).unwrap());
    let has_checksum = requests.try_iter().map(|head| head.contains("x-amz-checksum-sha256: "));
    assert!(has_checksum.eq([true, false, false]));
}

#[test]
fn the_address_of_a_bucket_follows_its_region_and_endpoint() {
    for (url, expected) in [
        ("s3://b?region=eu-west-1", "https://b.s3.eu-west-1.amazonaws.com"),
        ("s3://a.b", "https://s3.us-east-1.amazonaws.com/a.b"),
        ("s3://b?region=cn-north-1", "https://b.s3.cn-north-1.amazonaws.com.cn"),
        ("s3://b?endpoint=https://store.test:9&addressing=virtual", "https://b.store.test:9"),
    ] {
        let builder = Settings::parse(&location(url, KEYS)).unwrap().builder;
        assert_eq!(builder.get_config_value(&AmazonS3ConfigKey::Endpoint).unwrap(), expected);
    }
}

#[test]
fn a_proxy_gets_the_requests_with_the_encryption_headers_and_rotated_credentials() {
    let (proxy, requests) = serve(vec![response("200 OK\r\netag: a", ""); 2]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let save = |id| {
        let own = format!("[own]\r\naws_access_key_id = {id}\r\naws_secret_access_key=secret\r\n");
        std::fs::write(&file, format!("[default]\naws_session_token=other\n{own}")).unwrap();
    };
    save("initial");
    let path = file.path().to_str().unwrap();
    let variables =
        [("AWS_PROXY_URL", &*proxy), ("AWS_SHARED_CREDENTIALS_FILE", path), ("AWS_PROFILE", "own")];
    let url = "s3://b?endpoint=http://localhost:1&addressing=virtual&sse-kms-key-id=alias/k";
    let store = open(&location(url, &variables), None).unwrap();
    for id in ["first", "second"] {
        save(id);
        store.put("file", Bytes::new()).unwrap();
        let head = requests.recv().unwrap();
        assert!(
            head.starts_with("PUT http://b.localhost:1/file ") && !head.contains("other"),
            "{head}"
        );
        assert!(
            head.contains(&format!("Credential={id}/")) && head.contains("key-id: alias/k"),
            "{head}"
        );
    }
}

#[test]
fn a_container_exchanges_its_token_for_credentials() {
    let credentials = r#"{"AccessKeyId": "temporary", "SecretAccessKey": "secret",
        "Token": "session", "Expiration": "2999-01-01T00:00:00Z"}"#;
    let (url, requests) = serve(vec![response("200 OK", credentials), response("204 OK", "")]);
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "pod").unwrap();
    let variables = [
        ("AWS_ENDPOINT_URL", url.as_str()),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
    ];
    open(&location("s3://b", &variables), None).unwrap().delete("file").unwrap();
    assert!(requests.recv().unwrap().contains("authorization: pod"));
    assert!(requests.recv().unwrap().contains("Credential=temporary/"));
}

/// The server presents its CA certificate itself, which rustls's own verifier would reject.
#[test]
fn a_server_is_trusted_only_under_its_name_and_with_its_ca() {
    use revd_net::tls::{self, Protocol, TlsContext, TlsRole};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let (dir, key) = (tempfile::tempdir().unwrap(), rcgen::KeyPair::generate().unwrap());
    let save = |name: &str, text: String| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let own = save("own", params.self_signed(&key).unwrap().pem());
    let other = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
    let (other, key_file) = (save("other", other.pem()), save("key", key.serialize_pem()));
    let settings = tls::Settings { cert_file: own.clone(), key_file, ..Default::default() };
    let context = TlsContext::open(TlsRole::Clients, settings, &Protocol::default()).unwrap();
    let runtime = Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    runtime.spawn(async move {
        loop {
            let socket = listener.accept().await.unwrap().0.into_std().unwrap();
            let Some(mut stream) = context.acceptor(false).accept(socket).await else { continue };
            stream.read_u8().await.unwrap();
            stream.write_all(response("204 OK", "").as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    let delete = |host: &str, ca_file: &str| {
        let variables = [KEYS, &[("AWS_CA_BUNDLE", ca_file)]].concat();
        let location = location(&format!("s3://b?endpoint=https://{host}:{port}"), &variables);
        open(&location, None).unwrap().delete("file")
    };
    delete("127.0.0.1", &own).unwrap();
    for (host, ca_file) in [("127.0.0.1", &other), ("localhost", &own)] {
        let why = delete(host, ca_file).unwrap_err().to_string();
        assert!(why.contains("x509: ") && why.ends_with("AWS_CA_BUNDLE"), "{why}");
    }
}
