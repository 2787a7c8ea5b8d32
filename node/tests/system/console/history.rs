//! Versions and live changes, beyond the limits of one response.

use revd_client::{Client, Keys, Txn, request};

use super::*;

#[tokio::test]
async fn the_pages_have_each_version_once_across_deletions_and_a_compaction() {
    let (mut cluster, [console]) = start(&[]).await;
    let client = Client::new(cluster.connect(0).await);
    // The key changes at the even revisions.
    for n in 1..=250 {
        match n < 120 && n % 7 == 0 {
            true => client.delete("k").await.unwrap(),
            false => client.put("k", "v").await.unwrap(),
        };
        client.put("k2", "v").await.unwrap();
    }
    for oldest in [1, 30] {
        let versions = console.all_pages("versions", "versions", json!({ "key": "k" })).await;
        let found = Vec::from_iter(versions.iter().map(|it| it["revision"].as_str().unwrap()));
        assert_eq!(found, Vec::from_iter((oldest..=250).rev().map(|n| (2 * n).to_string())));
        client.compact(60 + oldest, true).await.unwrap();
    }
}

#[tokio::test]
async fn a_poll_has_the_newest_changes_and_reports_what_it_omits() {
    let (mut cluster, [console]) = start(&["--max-txn-ops=2500"]).await;
    let client = Client::new(cluster.connect(0).await);
    let put = |txn: Txn, n| txn.then(request::put(format!("k/{n:05}"), "v"));
    client.txn((0..2_500).fold(Txn::new(), put)).await.unwrap();
    let poll = async |after: &str, text: &str| {
        let request = json!({ "prefix": "k/", "text": text, "after": after });
        let found = console.call("changes", request).await;
        json!([found["changes"][49]["key"], found["omitted"], found["hasGap"], found["revision"]])
    };
    assert_eq!(poll("1", "").await, json!(["k/02499", 2_450, false, "2"]));
    assert_eq!(poll("1", "K/001").await, json!(["k/00199", 50, false, "2"]));
    client.delete(Keys::prefix("k/")).await.unwrap();
    client.compact(client.put("other", "v").await.unwrap(), true).await.unwrap();
    assert_eq!(poll("3", "").await, json!([null, 0, false, "4"]));
    for unreadable in ["1", "9"] {
        assert_eq!(poll(unreadable, "").await, json!([null, 0, true, "4"]));
    }
}
