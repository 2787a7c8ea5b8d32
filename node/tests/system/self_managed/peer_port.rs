//! Tests the peer port of members that run as in the default chart: without TLS, and with root's
//! password as the cluster secret.

use sha2::{Digest, Sha256};

use super::pods::Pods;
use crate::support::http::{Client, Connection, Headers, Request};

const PATHS: &str = "/revd/entries /revd/report /revd/confirm /revd/hashes /revd/migration \
    /revd/terms /revd/health /revd/lease/renew /revd/lease/remaining /members/add /members/ \
    /members/remove/1 /members/promote/1 /members/transfer/1 /v3/kv/range /v2/keys /raft/snapshot \
    /revd/clients/list";

fn headers(all: &[(&str, &str)]) -> Headers {
    all.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[tokio::test]
async fn a_client_without_the_secret_can_use_no_route_and_open_no_stream() {
    let mut pods = Pods::new(3, 3);
    let password = format!("--root-password-file={}", pods.write("secret", "s3cret"));
    pods.cluster.flags.push(password);
    pods.start(0..3);
    for n in 0..3 {
        pods.shows(n, "/readyz", 200, "ok").await;
    }
    let client = |n: usize| Client::new(&pods.cluster.members[n].peer_url());
    // Every member shows its claim and the IDs, but no signature.
    let [own, other] = [0, 1].map(async |n| {
        let (head, _) = client(n).send(&Request::post("/revd/self-managed", "")).await.unwrap();
        assert!(!head.headers.contains_key("x-revd-signature"));
        head.headers["x-revd-claim"].clone()
    });
    let (own, claim) = (own.await, other.await);
    let get = |path: &str| Request { method: "GET".into(), body: None, ..Request::post(path, "") };
    let (members, _) = client(0).send(&get("/members")).await.unwrap();
    let id = |claim: &str| claim.split(';').nth(1).unwrap().to_owned();
    let process = u64::from_le_bytes(*Sha256::digest("token").first_chunk().unwrap());
    let forged = format!("{process:x};{}", claim.split_once(';').unwrap().1);
    let token = ("x-revd-token", "token");
    for proof in [
        headers(&[]),
        headers(&[("x-revd-claim", &claim)]),
        headers(&[("x-revd-claim", &claim), token]),
        headers(&[("x-revd-claim", &forged), token]),
        headers(&[("x-revd-claim", &forged), token, ("x-revd-signature", &"0".repeat(32))]),
    ] {
        for path in PATHS.split(' ') {
            for request in [get(path), Request::post(path, "{}")] {
                let request = Request { headers: proof.clone(), ..request };
                assert_eq!(client(0).send(&request).await.unwrap().0.status, 401, "{path}");
            }
        }
        for kind in ["append", "rest", "snapshot", "lend"] {
            let handshake = headers(&[
                ("connection", "upgrade"),
                ("upgrade", "revd-peer/1"),
                ("x-revd-cluster", &members.headers["x-etcd-cluster-id"]),
                ("x-revd-from", &id(&claim)),
                ("x-revd-to", &id(&own)),
                ("x-revd-stream", kind),
                ("x-revd-generation", "0"),
                ("x-revd-urls", &pods.cluster.members[1].peer_url()),
            ]);
            let request =
                Request { headers: [handshake, proof.clone()].concat(), ..get("/revd/stream") };
            let mut connection = Connection::open(&client(0).address).await.unwrap();
            connection.send(&request).await.unwrap();
            assert_eq!(connection.head().await.unwrap().status, 401, "{kind}");
        }
    }
}
