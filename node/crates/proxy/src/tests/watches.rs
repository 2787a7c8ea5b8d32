//! Tests of watch coalescing: shared watches, slow clients, server restarts and authorization.

use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::watch_create_request::FilterType;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use tonic::Code;

use super::*;
use crate::grpc::MESSAGES;

#[tokio::test]
async fn clients_on_the_same_keys_share_one_watch_at_the_server() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let direct = connect(&cluster.address).await;
    let mut clients = Vec::new();
    for _ in 0..50 {
        let mut client = WatchStream::open(&connect(proxy.address()).await);
        client.create(on("k"));
        assert!(client.next().await.created);
        clients.push(client);
    }
    assert_eq!(cluster.watchers().await, 1.0);
    let revision = put(&direct, "k", "v").await;
    for client in &mut clients {
        assert_eq!(client.events(1).await, [(revision, "v".to_owned())]);
    }
    let own = get(&proxy.address().to_string(), "/proxy/metrics").await.1;
    assert!(own.contains("\netcd_grpc_proxy_watchers_coalescing_total 50\n"), "{own}");
    assert!(own.contains("\netcd_grpc_proxy_events_coalescing_total 49\n"), "{own}");
    drop(clients);
    wait_until("the server has no watchers", async || cluster.watchers().await == 0.0).await;
}

/// A mix of valid and invalid watch requests, each with the number of responses to expect.
fn requests(compacted: i64) -> Vec<(RequestUnion, usize)> {
    let create = |create| RequestUnion::CreateRequest(create);
    let cancel = |watch_id| RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id });
    let from = |start_revision| pb::WatchCreateRequest { start_revision, ..on("k") };
    let end = |key, end: &'static str| pb::WatchCreateRequest { range_end: end.into(), ..on(key) };
    let filter =
        |filter| pb::WatchCreateRequest { filters: vec![filter as i32], ..from(compacted) };
    vec![
        (create(on("k")), 1),
        (create(pb::WatchCreateRequest { prev_kv: true, ..from(compacted + 1) }), 2),
        (create(filter(FilterType::Nodelete)), 2),
        (create(filter(FilterType::Noput)), 2),
        (create(from(-1)), 1),
        (create(from(1)), 2),
        (create(from(1_000)), 1),
        (create(end("b", "a")), 1),
        (create(end("", "\0")), 1),
        (create(pb::WatchCreateRequest { watch_id: 77, ..on("x") }), 1),
        (create(pb::WatchCreateRequest { watch_id: 77, ..on("k") }), 1),
        (cancel(77), 1),
        (cancel(77), 0),
        (cancel(5), 1),
        (cancel(0), 1),
        (create(on("k")), 1),
    ]
}

/// Formats a response as one line per event, because servers may batch events differently.
fn normalized(response: &pb::WatchResponse) -> Vec<String> {
    let about = pb::WatchResponse { events: Vec::new(), ..response.clone() };
    let events = response.decode_events().unwrap();
    if events.is_empty() {
        return vec![format!("{about:?}")];
    }
    events.into_iter().map(|event| format!("{} {event:?}", response.watch_id)).collect()
}

#[tokio::test]
async fn a_client_sees_what_it_would_see_at_the_server() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let direct = connect(&cluster.address).await;
    let mut kv = KvClient::new(direct.clone());
    put(&direct, "k", "1").await;
    let compacted = put(&direct, "k", "2").await;
    put(&direct, "k", "3").await;
    let delete = pb::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    kv.delete_range(delete).await.unwrap();
    let compaction = pb::CompactionRequest { revision: compacted, physical: true };
    kv.compact(compaction).await.unwrap();

    let mut streams =
        [WatchStream::open(&direct), WatchStream::open(&connect(proxy.address()).await)];
    let mut seen = [Vec::new(), Vec::new()];
    for (request, count) in requests(compacted) {
        for (stream, seen) in streams.iter_mut().zip(&mut seen) {
            stream.send(request.clone());
            for _ in 0..count {
                seen.extend(normalized(&stream.next().await));
            }
        }
    }
    put(&direct, "k", "4").await;
    put(&direct, "a", "5").await;
    for (stream, seen) in streams.iter_mut().zip(&mut seen) {
        // Four watchers see the first put, and one of them also sees the second.
        let mut last = Vec::new();
        while last.len() < 5 {
            last.extend(normalized(&stream.next().await));
        }
        last.sort();
        seen.extend(last);
    }
    let [at_server, at_proxy] = seen;
    for (one, other) in at_server.iter().zip(&at_proxy) {
        assert_eq!(one, other);
    }
    assert_eq!(at_server.len(), at_proxy.len());
}

#[tokio::test]
async fn a_watch_from_the_past_catches_up_and_is_coalesced() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let (direct, proxied) = (connect(&cluster.address).await, connect(proxy.address()).await);
    let mut first = WatchStream::open(&proxied);
    first.create(on("k"));
    first.next().await;
    let begun = put(&direct, "k", "1").await;
    put(&direct, "k", "2").await;
    assert_eq!(first.events(2).await.len(), 2);

    let mut late = WatchStream::open(&proxied);
    late.create(pb::WatchCreateRequest { start_revision: begun, ..on("k") });
    late.next().await;
    let history = [(begun, "1".to_owned()), (begun + 1, "2".to_owned())];
    assert_eq!(late.events(2).await, history);
    wait_until("both share a watch", async || cluster.watchers().await == 1.0).await;
    let last = put(&direct, "k", "3").await;
    for client in [&mut first, &mut late] {
        assert_eq!(client.events(1).await, [(last, "3".to_owned())]);
    }
}

#[tokio::test]
async fn a_slow_client_blocks_no_others_and_misses_no_events() {
    const EVENTS: usize = 3 * MESSAGES;
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let direct = connect(&cluster.address).await;
    let mut clients = Vec::new();
    for _ in 0..2 {
        let mut client = WatchStream::open(&connect(proxy.address()).await);
        client.create(on("k"));
        client.next().await;
        clients.push(client);
    }
    // In total, more than the client's flow-control window and the proxy's queue can hold.
    let value = "v".repeat(100_000);
    let [quick, slow] = &mut clients[..] else { unreachable!("there are two") };
    let mut revisions = Vec::new();
    for _ in 0..EVENTS {
        revisions.push(put(&direct, "k", &value).await);
        let [(revision, _)] = &quick.events(1).await[..] else { panic!("one event at a time") };
        assert_eq!(Some(revision), revisions.last());
    }
    let seen: Vec<i64> = slow.events(EVENTS).await.into_iter().map(|event| event.0).collect();
    assert_eq!(seen, revisions);
    wait_until("both share a watch again", async || cluster.watchers().await == 1.0).await;
}

#[tokio::test]
async fn a_connection_sends_a_backlog_in_short_turns() {
    const STREAMS: usize = 20;
    const WATCHERS: usize = 150;
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let proxied = connect(proxy.address()).await;
    let mut clients: Vec<_> = (0..STREAMS).map(|_| WatchStream::open(&proxied)).collect();
    clients.iter().for_each(|client| (0..WATCHERS).for_each(|_| client.create(on("k"))));
    for client in &mut clients {
        for _ in 0..WATCHERS {
            assert!(client.next().await.created);
        }
    }
    // The second event exceeds the flow-control windows and the send buffer.
    for value in ["v".to_owned(), "v".repeat(16 << 10)] {
        let revision = put(&proxied, "k", &value).await;
        for client in &mut clients {
            assert_eq!(client.events(WATCHERS).await, vec![(revision, value.clone()); WATCHERS]);
        }
    }
    let own = get(&proxy.address().to_string(), "/proxy/metrics").await.1;
    let mut lines = own.lines();
    let longest = lines.find_map(|line| line.strip_prefix("revd_proxy_longest_turn_work_units "));
    assert!((1..=4096).contains(&longest.unwrap().parse::<u32>().unwrap()), "{longest:?}");
}

#[tokio::test]
async fn a_watch_resumes_after_a_server_restart() {
    let mut cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let proxied = connect(proxy.address()).await;
    // Require a leader, as etcdctl does. A restarting server must not count as a lost leader.
    let mut client = WatchStream::open_with_metadata(&proxied, |metadata| {
        metadata.insert("hasleader", "true".parse().unwrap());
    });
    client.create(on("k"));
    client.next().await;
    put(&connect(&cluster.address).await, "k", "1").await;
    client.events(1).await;
    for value in ["2", "3"] {
        cluster.stop().await;
        cluster.restart().await;
        // Write directly, so that the proxy's watch has to reconnect by itself.
        let revision = put(&connect(&cluster.address).await, "k", value).await;
        assert_eq!(client.events(1).await, [(revision, value.to_owned())]);
    }
}

#[tokio::test]
async fn a_progress_request_gets_the_current_revision() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let (direct, proxied) = (connect(&cluster.address).await, connect(proxy.address()).await);
    let mut client = WatchStream::open(&proxied);
    for key in ["a", "b"] {
        client.create(on(key));
        client.next().await;
    }
    let revision = put(&direct, "c", "").await;
    client.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    let progress = client.next().await;
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, revision));
    assert!(progress.events.is_empty() && !progress.canceled);
}

#[tokio::test]
async fn each_client_is_authorized_with_its_own_token() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let proxied = connect(proxy.address()).await;
    let mut auth = AuthClient::new(proxied.clone());
    for name in ["root", "ada"] {
        let (name, password) = (name.to_owned(), "secret".to_owned());
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        auth.user_add(add).await.unwrap();
    }
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth.user_grant_role(grant).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let mut reasons = Vec::new();
    for user in [Some("root"), Some("ada"), None] {
        let mut token = None;
        if let Some(name) = user {
            let (name, password) = (name.to_owned(), "secret".to_owned());
            let login =
                auth.authenticate(pb::AuthenticateRequest { name, password }).await.unwrap();
            token = Some(login.into_inner().token);
        }
        let mut client = WatchStream::open_with_metadata(&proxied, |metadata| {
            token
                .into_iter()
                .for_each(|token| drop(metadata.insert("token", token.parse().unwrap())));
        });
        client.create(on("k"));
        let created = client.next().await;
        assert_eq!((created.created, created.canceled), (true, user != Some("root")));
        reasons.push(created.cancel_reason);
    }
    let expected = [
        "",
        "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
        "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
    ];
    assert_eq!(reasons, expected);
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let error = KvClient::new(proxied).range(range).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_deleted_user_loses_the_watch_and_others_on_the_same_keys_keep_theirs() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let proxied = connect(proxy.address()).await;
    let mut auth = AuthClient::new(proxied.clone());
    let users = ["ada", "root", "bob"];
    for name in users {
        let (name, password) = (name.to_owned(), "secret".to_owned());
        let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: "root".into() };
        auth.user_add(pb::AuthUserAddRequest { name, password, ..Default::default() })
            .await
            .unwrap();
        auth.user_grant_role(grant).await.unwrap();
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let mut clients = Vec::new();
    for name in users {
        let login = pb::AuthenticateRequest { name: name.into(), password: "secret".into() };
        let token = auth.authenticate(login).await.unwrap().into_inner().token.parse().unwrap();
        let mut client = WatchStream::open_with_metadata(&proxied, |metadata| {
            drop(metadata.insert("token", token))
        });
        client.create(on("k"));
        assert!(!client.next().await.canceled);
        clients.push(client);
    }
    wait_until("the server has all watches", async || cluster.watchers().await == 3.0).await;
    let mut options = revd_client::Options::new([format!("http://{}", cluster.address)]);
    options.user = Some(("root".to_owned(), "secret".to_owned()));
    let root = Connection::open(options).await.unwrap();
    // Delete the users that opened the first and the last watch.
    for name in ["ada", "bob"] {
        let delete = pb::AuthUserDeleteRequest { name: name.into() };
        AuthClient::new(root.clone()).user_delete(delete).await.unwrap();
    }
    let revision = put(&root, "k", "new").await;
    assert_eq!(clients[1].events(1).await, [(revision, "new".to_owned())]);
    for deleted in [0, 2] {
        let end = clients[deleted].next().await;
        assert!(end.canceled && end.events.is_empty(), "{end:?}");
        assert!(end.cancel_reason.ends_with("permission denied"), "{end:?}");
    }
}
