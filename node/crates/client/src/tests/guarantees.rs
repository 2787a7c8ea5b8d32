//! Tests of the guarantees of sessions, locks and watches.

use tokio::time::timeout;
use tokio_stream::StreamExt;

use super::*;
use crate::scripted::{self, Reply};
use crate::testbed::{Cluster, TEST_TIMEOUT, backup, retry};
use crate::{Txn, Watch, request};

const TTL: Duration = Duration::from_secs(600);

#[tokio::test]
async fn a_stalled_session_runs_no_more_work() {
    let (server, client) = start().await;
    let session = client.session(Duration::from_secs(1)).await.unwrap();
    let steps = async {
        // Blocks the renewals, which run on this thread.
        std::thread::sleep(session.time_left());
        assert!(!session.is_alive());
        tokio::task::yield_now().await;
        Ok("the next step has run")
    };
    let result = session.during(steps).await;
    assert!(matches!(result, Err(Error::LeaseEnded { .. })), "{result:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_lock_that_is_dropped_outside_of_a_runtime_is_released() {
    let (server, client) = start().await;
    let (first, second) = (client.session(TTL).await.unwrap(), client.session(TTL).await.unwrap());
    let lock = first.lock("lock").await.unwrap();
    std::thread::spawn(move || drop(lock)).join().unwrap();
    timeout(TEST_TIMEOUT, second.lock("lock")).await.unwrap().unwrap();
    server.stop().await;
}

#[tokio::test]
async fn try_lock_does_not_wait_and_leaves_no_key() {
    let (server, client) = start().await;
    let (first, second) = (client.session(TTL).await.unwrap(), client.session(TTL).await.unwrap());
    for _ in 0..5 {
        let (one, other) = tokio::join!(first.try_lock("lock"), second.try_lock("lock"));
        let mut locks: Vec<_> = [one.unwrap(), other.unwrap()].into_iter().flatten().collect();
        assert_eq!(locks.len(), 1);
        assert_eq!(client.list(Keys::prefix("lock/")).await.unwrap().kvs.len(), 1);
        locks.remove(0).release().await.unwrap();
    }
    let held = first.lock("lock").await.unwrap();
    assert!(second.try_lock("lock").await.unwrap().is_none());
    assert!(first.try_lock("lock").await.unwrap().is_none());
    assert!(client.txn(Txn::new().when(held.is_held())).await.unwrap().succeeded);
    server.stop().await;
}

#[tokio::test]
async fn tasks_that_share_a_session_take_turns_with_ascending_fencing_tokens() {
    let (server, client) = start().await;
    let (session, last) = (client.session(TTL).await.unwrap(), std::cell::Cell::new(0));
    // Without exclusion, another task acquires the lock during this call.
    let work = async |token: i64, is_held| {
        assert!(last.replace(token) < token);
        assert!(client.txn(Txn::new().when(is_held)).await.unwrap().succeeded);
        assert_eq!(last.get(), token);
    };
    let locks = async |is_dropped: bool| {
        for _ in 0..5 {
            let lock = session.lock("name").await.unwrap();
            work(lock.revision(), lock.is_held()).await;
            if !is_dropped {
                lock.release().await.unwrap();
            }
        }
    };
    let leads = async |value: &'static str| {
        for _ in 0..5 {
            let leadership = session.campaign("name", value).await.unwrap();
            work(leadership.revision(), leadership.is_held()).await;
            assert_eq!(client.leader("name").await.unwrap().unwrap().kv.unwrap().value, value);
        }
    };
    let all = async { tokio::join!(locks(true), locks(false), leads("one"), leads("other")) };
    timeout(TEST_TIMEOUT, Box::pin(all)).await.unwrap();
    let (one, other) = tokio::join!(session.try_lock("free"), session.try_lock("free"));
    assert!(one.unwrap().is_some() != other.unwrap().is_some());
    server.stop().await;
}

#[tokio::test]
async fn a_wait_for_a_task_of_the_same_session_can_be_cancelled_and_ends_with_the_session() {
    let (server, client) = start().await;
    let session = client.session(Duration::from_secs(3)).await.unwrap();
    let held = session.lock("lock").await.unwrap();
    tokio::select! {
        biased;
        _ = session.lock("lock") => panic!("two tasks hold the lock"),
        other = session.lock("another name") => drop(other.unwrap()),
    }
    assert!(client.txn(Txn::new().when(held.is_held())).await.unwrap().succeeded);
    drop(held);
    let _held = timeout(TEST_TIMEOUT, session.lock("lock")).await.unwrap().unwrap();
    client.revoke(session.lease()).await.unwrap();
    let waited = timeout(TEST_TIMEOUT, session.lock("lock")).await.unwrap();
    assert!(matches!(waited, Err(Error::LeaseEnded { .. })));
    server.stop().await;
}

#[tokio::test]
async fn a_watch_starts_when_it_is_created() {
    let (server, client) = start().await;
    let mut watch = client.watch_from("key", 0);
    let revision = client.put("key", "value").await.unwrap();
    let changes = timeout(TEST_TIMEOUT, watch.next()).await.unwrap().unwrap();
    assert_eq!(changes.events[0].kv.as_ref().unwrap().mod_revision, revision);
    server.stop().await;
}

#[tokio::test]
async fn an_error_ends_a_watch_and_its_stream() {
    let (server, client) = start().await;
    client.put("key", "1").await.unwrap();
    let revision = client.put("key", "2").await.unwrap();
    client.compact(revision, true).await.unwrap();
    let mut watch = client.watch_from("key", 1);
    for _ in 0..2 {
        let error = timeout(TEST_TIMEOUT, Watch::next(&mut watch)).await.unwrap().unwrap_err();
        assert!(matches!(error, Error::Compacted { .. }) && watch.has_ended(), "{error}");
    }
    let items: Vec<_> = timeout(TEST_TIMEOUT, client.watch_from("key", 1).collect()).await.unwrap();
    assert!(matches!(items[..], [Err(Error::Compacted { .. })]), "{items:?}");
    server.stop().await;
}

#[tokio::test]
async fn notifications_name_their_range_and_show_progress() {
    let (server, client) = start().await;
    let mut watch =
        client.watch_with(vec![request::watch("a"), request::watch("b")]).await.unwrap();
    client.put("b", "value").await.unwrap();
    assert_eq!(watch.next_notification().await.unwrap().range, Some(1));
    let revision = client.put("other", "value").await.unwrap();
    let progress = async {
        loop {
            watch.request_progress();
            if let Ok(next) = timeout(Duration::from_millis(100), watch.next_notification()).await {
                return next.unwrap();
            }
        }
    };
    let progress = timeout(TEST_TIMEOUT, progress).await.unwrap();
    assert_eq!((progress.range, progress.changes.header.revision), (None, revision));
    server.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_lagging_member_is_not_mistaken_for_a_restore() {
    let at = |revision: u8| vec![0x0a, 2, 0x18, revision];
    let client = scripted::client(&["http://a"], move |_, method| match method {
        "Range" => Reply::message(&at(9)),
        _ => {
            let created = [&at(3)[..], &scripted::WATCH_CREATED].concat();
            Reply::Stream(vec![created, scripted::changes(&[10], false)], None)
        }
    });
    let client = client.await;
    let revision = client.list("key").await.unwrap().revision;
    client.watch_from("key", revision + 1).next().await.unwrap();
}

#[tokio::test]
async fn a_restore_ends_watches_and_a_session_whose_lock_it_has_lost() {
    tokio::join!(
        Box::pin(restore_beside_a_session(None)),
        Box::pin(restore_beside_a_session(Some(0)))
    );
}

async fn restore_beside_a_session(bump: Option<u64>) {
    let mut cluster = Cluster::start(1, false).await;
    let client = cluster.client([0]).await;
    let session = client.session(Duration::from_secs(9)).await.unwrap();
    let snapshot = backup(&client).await.unwrap();
    let _lock = session.lock("lock").await.unwrap();
    let revision = client.put("key", "lost").await.unwrap();
    cluster.stop().await;
    cluster.restore(&snapshot, bump).await;

    let error = timeout(TEST_TIMEOUT, client.watch_from("key", revision + 1).next()).await.unwrap();
    match (bump, error) {
        (None, Err(Error::Compacted { revision: next, .. })) => assert!(next > revision),
        (Some(_), Err(Error::RevisionWentBack { seen, current, .. })) => {
            assert_eq!((seen, current), (revision, 1));
        }
        other => panic!("{other:?}"),
    }
    timeout(TEST_TIMEOUT, session.ended()).await.unwrap();
    // A watch that starts after the restore is not affected.
    let listed = retry(async || client.list("key").await).await;
    let mut watch = client.watch_from("key", listed.revision + 1);
    client.put("key", "new").await.unwrap();
    timeout(TEST_TIMEOUT, watch.next()).await.unwrap().unwrap();
}

#[tokio::test]
async fn invalid_requests_cause_permanent_errors_of_bounded_length() {
    let (server, client) = start().await;
    for mut watch in [client.watch_from(Keys::between("b", "a"), 1), client.watch_from("a", -1)] {
        let error = timeout(TEST_TIMEOUT, watch.next()).await.unwrap().unwrap_err();
        assert!(!error.is_transient() && !error.is_uncertain(), "{error}");
    }
    let error = client.put("k".repeat(3 << 20), "").await.unwrap_err();
    assert!(error.to_string().len() < 1_000);
    let session = client.session(TTL).await.unwrap();
    client.revoke(session.lease()).await.unwrap();
    assert!(matches!(session.lock("lock").await, Err(Error::LeaseEnded { .. })));
    server.stop().await;
}
