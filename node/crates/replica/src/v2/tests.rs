use std::path::Path as FilePath;
use std::task::{Context, Poll};

use revd_btree::Key;
use revd_disk::Sim;

use super::*;
use crate::auth::{self, ROOT};
use crate::command::entry::Author;
use crate::{Command, RequestId};

struct Fixture {
    disk: Sim,
    tree: mvcc::Store,
    store: Store,
    auth: Arc<Auth>,
}

fn fixture() -> Fixture {
    let disk = Sim::new(1);
    let mut options = mvcc::store::StoreOptions::new([0; 16]);
    options.map_bytes = 1 << 30;
    options.reserve_bytes = 256 << 10;
    let file = FilePath::new("tree");
    let tree = mvcc::Store::create(Arc::new(disk.clone()), file, options, &[]).unwrap();
    let auth = Arc::default();
    let store = Store::load(&tree, &auth).unwrap();
    Fixture { disk, tree, store, auth }
}

fn path(text: &str) -> Path {
    Path::read(text.as_bytes())
}

fn write(at: &str, value: &str) -> Write {
    Write { path: path(at), value: value.to_owned().into(), ..Write::default() }
}

fn directory(at: &str) -> Write {
    Write { is_dir: true, ..write(at, "") }
}

fn delete(at: &str) -> Delete {
    Delete { path: path(at), ..Delete::default() }
}

fn same(value: &str, index: u64) -> Expected {
    Expected { value: value.to_owned().into(), index }
}

impl From<Write> for Operation {
    fn from(write: Write) -> Self {
        Self::Write(write)
    }
}

impl From<Delete> for Operation {
    fn from(delete: Delete) -> Self {
        Self::Delete(delete)
    }
}

/// Formats a node compactly: path, value or slash, created and modified index, TTL.
fn brief(node: &Node, at: Moment) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let value = node.value.as_ref().map(|value| format!("={}", text(value)));
    let slash = if node.is_dir { "/" } else { "" };
    let ttl = node.expires.map(|expires| format!(" {} s", expires.seconds_from(at)));
    let (value, ttl) = (value.unwrap_or_default(), ttl.unwrap_or_default());
    let (created, modified) = (node.created, node.modified);
    format!("{}{slash}{value} {created}-{modified}{ttl}", text(node.path.shown()))
}

impl Fixture {
    fn at(&mut self, at: Moment, operation: impl Into<Operation>) -> Result<Done, Refused> {
        let change = Change { at, operation: operation.into() };
        let done = self.store.apply(&mut self.tree, &change).unwrap();
        self.store.publish(&self.auth, false);
        done
    }

    /// Applies an operation, and formats the result compactly.
    fn request(&mut self, operation: impl Into<Operation>) -> String {
        match self.at(Moment(5), operation) {
            Ok(Done { event: Some(event), .. }) => {
                let previous = event.previous.as_ref();
                let previous = previous.map(|node| format!(", was {}", brief(node, event.at)));
                let node = brief(&event.node, event.at);
                format!("{} {node}{}", event.action.name(), previous.unwrap_or_default())
            }
            Ok(done) => format!("nothing at {}", done.index),
            Err(Refused { reason, cause, index }) => {
                format!("{} {} at {index}", reason as u16, String::from_utf8_lossy(&cause))
            }
        }
    }

    fn list(&self, at: &str, is_recursive: bool) -> Vec<String> {
        let state = self.store.view().read().state;
        state.list(&path(at), is_recursive).map(|node| brief(&node, Moment(5))).collect()
    }

    fn watch(&self, options: WatchOptions) -> Result<Watch, Refused> {
        let view = self.store.view();
        view.watch(options, &view.read())
    }
}

/// An auth state with authentication enabled.
fn enabled() -> Auth {
    let name = || ROOT.to_owned();
    let changes = [
        auth::Change::AddUser { name: name(), hash: Default::default(), no_password: true },
        auth::Change::GrantRole { user: name(), role: name() },
        auth::Change::Enable { secret: Default::default() },
    ];
    changes.iter().fold(Auth::default(), |auth, change| auth.after(change).unwrap())
}

/// The indexes of the pending events, and whether the watch has closed.
fn received(watch: &mut Watch) -> (Vec<u64>, bool) {
    let mut indexes = Vec::new();
    loop {
        match watch.poll_next(&Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(event)) => indexes.push(event.index()),
            Poll::Ready(None) => return (indexes, true),
            Poll::Pending => return (indexes, false),
        }
    }
}

#[test]
fn files_are_written_and_removed_as_in_etcd() {
    let mut fixture = fixture();
    let rule = |rule, write| Write { rule, ..write };
    assert_eq!(fixture.request(write("/a/b", "1")), "set /a/b=1 4-4");
    assert_eq!(fixture.request(write("/a/b", "2")), "set /a/b=2 5-5, was /a/b=1 4-4");
    let update = rule(Rule::Present, write("/a/b", "3"));
    assert_eq!(fixture.request(update), "update /a/b=3 5-6, was /a/b=2 5-5");
    let swap = |expected, value| rule(Rule::Same(expected), write("/a/b", value));
    let swapped = fixture.request(swap(same("3", 6), "4"));
    assert_eq!(swapped, "compareAndSwap /a/b=4 5-7, was /a/b=3 5-6");
    assert_eq!(fixture.request(swap(same("q", 0), "5")), "101 [q != 4] at 7");
    assert_eq!(fixture.request(swap(same("4", 6), "5")), "101 [6 != 7] at 7");
    assert_eq!(fixture.request(swap(same("q", 6), "5")), "101 [q != 4] [6 != 7] at 7");
    assert_eq!(fixture.request(rule(Rule::Absent, write("/a/b", "5"))), "105 /a/b at 7");
    assert_eq!(fixture.request(rule(Rule::Absent, write("/c", "5"))), "create /c=5 8-8");
    assert_eq!(fixture.request(rule(Rule::Present, write("/x/y", "5"))), "100 /x at 8");
    assert_eq!(fixture.request(write("/c/d/e", "5")), "104 /c at 8");
    assert_eq!(fixture.request(write("/", "5")), "107 / at 8");
    let in_order = rule(Rule::InOrder, write("/q", "5"));
    assert_eq!(fixture.request(in_order.clone()), "create /q/00000000000000000009=5 9-9");
    assert_eq!(fixture.request(rule(Rule::InOrder, write("/c", "5"))), "104 /c at 9");
    let expecting = |expected| Delete { expected: Some(expected), ..delete("/c") };
    assert_eq!(fixture.request(expecting(same("4", 0))), "101 [4 != 5] at 9");
    assert_eq!(fixture.request(expecting(same("5", 8))), "compareAndDelete /c 8-10, was /c=5 8-8");
    assert_eq!(fixture.request(delete("/a/b")), "delete /a/b 5-11, was /a/b=4 5-7");
    assert_eq!(fixture.request(delete("/a/b")), "100 /a/b at 11");
    assert_eq!(fixture.list("/", true), ["/a/ 4-4", "/q/ 9-9", "/q/00000000000000000009=5 9-9"]);
}

#[test]
fn directories_are_created_listed_and_removed_as_in_etcd() {
    let mut fixture = fixture();
    assert_eq!(fixture.request(directory("/d")), "set /d/ 4-4");
    assert_eq!(fixture.request(directory("/d")), "102 /d at 4");
    assert_eq!(fixture.request(write("/d", "x")), "102 /d at 4");
    let later = Moment(5).after(300);
    let timed = Write { rule: Rule::Present, expires: later, ..directory("/d") };
    assert_eq!(fixture.request(timed), "update /d/ 4-5 300 s, was /d/ 4-4");
    assert_eq!(fixture.list("/", true), ["/d/ 4-4 300 s"], "the stored index stays");
    assert_eq!(fixture.request(delete("/d")), "102 /d at 5");
    fixture.request(write("/d/_hidden/x", "1"));
    fixture.request(write("/d/e/f", "2"));
    assert_eq!(fixture.list("/", false), ["/d/ 4-4 300 s"]);
    assert_eq!(fixture.list("/d", false), ["/d/e/ 7-7"]);
    assert_eq!(fixture.list("/d", true), ["/d/e/ 7-7", "/d/e/f=2 7-7"]);
    assert_eq!(fixture.list("/d/_hidden", false), ["/d/_hidden/x=1 6-6"]);
    let empty = Delete { is_dir: true, ..delete("/d") };
    assert_eq!(fixture.request(empty), "108 /d at 7");
    let expecting = Delete { expected: Some(same("", 4)), is_recursive: true, ..delete("/d") };
    assert_eq!(fixture.request(expecting), "102 /d at 7");
    let all = Delete { is_recursive: true, ..delete("/d") };
    assert_eq!(fixture.request(all.clone()), "delete /d/ 4-8, was /d/ 4-4 300 s");
    assert_eq!(fixture.request(Delete { path: path("/"), ..all }), "107 / at 8");
    assert_eq!(fixture.list("/", true), Vec::<String>::new());
    assert_eq!(fixture.store.next_expiry(), None);
}

#[test]
fn a_refresh_keeps_the_value_and_notifies_no_watcher() {
    let mut fixture = fixture();
    fixture.request(write("/a", "1"));
    let mut watch = fixture.watch(WatchOptions::default()).unwrap();
    let refresh = Write { is_refresh: true, expires: Moment(5).after(9), ..write("/a", "") };
    let missing = Write { path: path("/b"), ..refresh.clone() };
    assert_eq!(fixture.request(missing), "100 /b at 4");
    assert_eq!(fixture.request(refresh.clone()), "set /a=1 5-5 9 s, was /a=1 4-4");
    let update = Write { rule: Rule::Present, ..refresh };
    assert_eq!(fixture.request(update), "update /a=1 5-6 9 s, was /a=1 5-5 9 s");
    assert_eq!(received(&mut watch), (vec![], false));
    let past = WatchOptions { path: path("/a"), from: 5, ..WatchOptions::default() };
    assert_eq!(received(&mut fixture.watch(past).unwrap()), (vec![], false));
}

#[test]
fn expired_nodes_are_removed_one_by_one_on_the_leaders_proposal() {
    let mut fixture = fixture();
    let (now, mut expiry) = (Moment(5), Expiry::default());
    let timed = |write, seconds| Write { expires: now.after(seconds), ..write };
    fixture.request(timed(directory("/d"), 3));
    fixture.request(timed(write("/d/inside", "1"), 4));
    fixture.request(timed(write("/later", "2"), 9));
    fixture.request(timed(write("/a", "3"), 2));
    assert!(expiry.take_due(&fixture.store, now).is_none());
    assert_eq!(expiry.pause(&fixture.store, now), Some(std::time::Duration::from_secs(1)));
    let then = now.after(5).unwrap();
    let Some(change) = expiry.take_due(&fixture.store, then) else { panic!("it is due") };
    assert!(expiry.take_due(&fixture.store, then).is_none(), "it was proposed a moment ago");
    let all = WatchOptions { is_recursive: true, is_stream: true, ..WatchOptions::default() };
    let mut watch = fixture.watch(all).unwrap();
    assert_eq!(fixture.at(change.at, change.operation.clone()).unwrap().index, 9);
    assert_eq!(received(&mut watch).0, [8, 9], "an event for each, none for what was inside");
    assert_eq!(fixture.list("/", true), ["/later=2 6-6 9 s"]);
    assert_eq!(fixture.at(then, Operation::Expire).unwrap(), Done { event: None, index: 9 });
}

#[test]
fn watchers_receive_matching_events() {
    let mut fixture = fixture();
    let at = |text, is_recursive| WatchOptions {
        path: path(text),
        is_recursive,
        is_stream: true,
        ..WatchOptions::default()
    };
    let watched = [
        (at("/", true), vec![4, 6, 7, 8, 9]),
        (at("/", false), vec![]),
        (at("/a", true), vec![4, 6, 8]),
        (at("/a", false), vec![8]),
        (at("/a/_x", true), vec![5, 8]),
        (at("/a/b/deeper", false), vec![8]),
        (at("/ab", true), vec![7, 9]),
        (WatchOptions { from: 7, ..at("/", true) }, vec![7, 8, 9]),
        (WatchOptions { is_stream: false, ..at("/a", true) }, vec![4]),
    ];
    let mut live: Vec<Watch> =
        watched.iter().map(|(options, _)| fixture.watch(options.clone()).unwrap()).collect();
    fixture.request(write("/a/b", "1"));
    fixture.request(write("/a/_x/y", "2"));
    fixture.request(write("/a/b", "3"));
    fixture.request(write("/ab", "4"));
    fixture.request(Delete { is_recursive: true, ..delete("/a") });
    fixture.request(delete("/ab"));
    for ((options, expected), live) in watched.iter().zip(&mut live) {
        let has_ended = !options.is_stream;
        assert_eq!(received(live), (expected.clone(), has_ended), "{options:?}");
        let past = WatchOptions { from: options.from.max(1), ..options.clone() };
        let found = received(&mut fixture.watch(past).unwrap());
        assert_eq!(found, (expected.clone(), has_ended), "from the history: {options:?}");
    }
    assert_eq!(fixture.store.view().watchers(), live.len() - 1);
    drop(live);
    assert_eq!(fixture.store.view().watchers(), 0);
}

#[test]
fn the_history_keeps_1000_events_and_slower_watchers_are_closed() {
    let mut fixture = fixture();
    let stream = WatchOptions { is_recursive: true, is_stream: true, ..WatchOptions::default() };
    let mut slow = fixture.watch(stream.clone()).unwrap();
    for number in 4..1_145 {
        fixture.request(write("/a", &number.to_string()));
    }
    let from = |from| WatchOptions { from, ..stream.clone() };
    let error = fixture.watch(from(144)).unwrap_err();
    assert_eq!((error.reason, error.index), (Reason::Cleared, 1_144));
    assert_eq!(error.cause, "the requested history has been cleared [145/144]");
    let (indexes, has_ended) = received(&mut fixture.watch(from(145)).unwrap());
    assert!(indexes.into_iter().eq(145..1_145) && !has_ended);
    assert_eq!(received(&mut slow), (vec![4], true), "the watcher has missed events");
    // Long values are evicted from the history sooner.
    for _ in 0..40 {
        fixture.request(write("/a", &"x".repeat(1 << 20)));
    }
    assert!(fixture.store.history_bytes <= HISTORY_BYTES_MAX);
    assert!(fixture.store.history.len() < 40, "{} events", fixture.store.history.len());
}

#[test]
fn watchers_are_closed_when_the_auth_state_changes() {
    let mut fixture = fixture();
    let begin = |fixture: &Fixture| {
        fixture.watch(WatchOptions { is_recursive: true, ..Default::default() })
    };
    let (mut notified_before, mut waiting) = (begin(&fixture).unwrap(), begin(&fixture).unwrap());
    fixture.request(write("/a", "1"));
    assert_eq!(received(&mut waiting), (vec![4], true));
    let (mut waiting, authorized_with) = (begin(&fixture).unwrap(), fixture.store.view().read());
    fixture.auth = Arc::new(enabled());
    let change = Change { at: Moment(5), operation: write("/a", "secret").into() };
    fixture.store.apply(&mut fixture.tree, &change).unwrap().unwrap();
    fixture.store.publish(&fixture.auth, true);
    assert_eq!(received(&mut notified_before), (vec![4], true), "the event was already buffered");
    assert_eq!(received(&mut waiting), (vec![], true));
    let past = WatchOptions { path: path("/a"), from: 5, ..WatchOptions::default() };
    let view = fixture.store.view();
    assert_eq!(received(&mut view.watch(past.clone(), &authorized_with).unwrap()), (vec![], true));
    assert_eq!(received(&mut view.watch(past, &view.read()).unwrap()), (vec![5], true));
}

/// The parts of the store that must survive a reload.
fn summary(store: &Store) -> String {
    let nodes: Vec<_> = store.state.nodes.below(&Path::default()).collect();
    let (index, hub) = (store.state.index, store.view.hub.lock());
    let (expiring, history, bytes) = (&store.expiring, &store.history, store.history_bytes);
    format!("{index} {} {nodes:?} {expiring:?} {history:?} {bytes} {hub:?}", store.cleared)
}

#[test]
fn the_loaded_store_matches_after_every_change() {
    let mut fixture = fixture();
    assert!(fixture.store.view().read().state.is_untouched());
    let operations: [Operation; 9] = [
        Write { expires: Some(Moment(9)), ..write("/a/b", "1") }.into(),
        write("/a/b", "2").into(),
        Write { rule: Rule::InOrder, ..write("/a", "3") }.into(),
        Write { is_refresh: true, expires: Some(Moment(7)), ..write("/a/b", "") }.into(),
        Write { rule: Rule::Present, expires: Some(Moment(9)), ..directory("/a") }.into(),
        Write { expires: Some(Moment(4)), ..write("/c", "4") }.into(),
        Operation::Expire,
        write("/d", &"x".repeat(10_000)).into(),
        Delete { is_recursive: true, ..delete("/a") }.into(),
    ];
    for operation in operations {
        let text = format!("{operation:?}");
        fixture.at(Moment(5), operation).unwrap();
        let loaded = Store::load(&fixture.tree, &fixture.auth).unwrap();
        assert_eq!(summary(&loaded), summary(&fixture.store), "{text}");
    }
    let mut rows = 0;
    let mut count = |_, _: &[u8]| {
        rows += 1;
        true
    };
    fixture.tree.scan_rows(V2, Key::MIN, &mut count).unwrap();
    assert_eq!(rows, 1 + 1 + 8, "the state, /d, and all events except the refresh");
}

#[test]
fn members_import_the_same_store_wherever_their_snapshots_end() {
    let operations: [Operation; 12] = [
        Write { expires: Some(Moment(9)), ..write("/a/b", "1") }.into(),
        write("/a/b", "2").into(),
        Write { rule: Rule::InOrder, ..write("/a", "3") }.into(),
        Write { rule: Rule::Present, expires: Some(Moment(9)), ..directory("/a") }.into(),
        Write { is_refresh: true, expires: Some(Moment(7)), ..write("/a/b", "") }.into(),
        Write { rule: Rule::Absent, ..write("/a/b", "refused") }.into(),
        write("/a/c/d", "4").into(),
        Write { expires: Some(Moment(4)), ..write("/e/f", "5") }.into(),
        Operation::Expire,
        Delete { is_recursive: true, ..delete("/a/c") }.into(),
        write("/a/c", "6").into(),
        delete("/a/b").into(),
    ];
    let mut source = fixture();
    for operation in operations.clone() {
        // One of the operations fails by design.
        let _ = source.at(Moment(5), operation);
    }
    let mut found = Vec::new();
    for cut in 0..=operations.len() {
        let change = |operation: &Operation| Change { at: Moment(5), operation: operation.clone() };
        let (mut import, mut target) = (V2Import::new(FIRST_INDEX), fixture());
        for operation in &operations[..cut] {
            import.change(&change(operation));
        }
        for (key, row) in import.rows() {
            target.tree.put_row(V2, key, &row).unwrap();
        }
        target.store = Store::load(&target.tree, &target.auth).unwrap();
        for operation in &operations[cut..] {
            let inherited = import.change(&change(operation)).map(Operation::Inherit);
            inherited.map(|inherited| target.at(Moment(5), inherited).unwrap());
        }
        target.store.finish_import(&mut target.tree).unwrap();
        target.store.publish(&target.auth, false);
        assert_eq!(target.list("/", true), source.list("/", true), "from {cut} on");
        let loaded = Store::load(&target.tree, &target.auth).unwrap();
        assert_eq!(summary(&loaded), summary(&target.store));
        found.push(summary(&target.store));
        let old = WatchOptions { from: 9, is_recursive: true, ..WatchOptions::default() };
        assert_eq!(target.watch(old).unwrap_err().reason, Reason::Cleared);
    }
    found.dedup();
    assert_eq!(found.len(), 1, "{found:#?}");
}

#[test]
fn a_change_has_no_effect_on_a_full_disk() {
    let mut fixture = fixture();
    fixture.request(write("/a", "1"));
    fixture.disk.set_capacity(fixture.disk.allocated());
    let mut failed = 0;
    for number in 0..100_000_u32 {
        let operation = write(&format!("/{number}"), &"x".repeat(900)).into();
        let change = Change { at: Moment(5), operation };
        let before = summary(&fixture.store);
        if let Err(fatal) = fixture.store.apply(&mut fixture.tree, &change) {
            assert!(fatal.is_full(), "{fatal}");
            assert_eq!(summary(&fixture.store), before);
            failed += 1;
            fixture.store.publish(&fixture.auth, false);
            let loaded = Store::load(&fixture.tree, &fixture.auth).unwrap();
            assert_eq!(loaded.state.index, fixture.store.state.index, "after a reload");
        }
        if failed == 3 {
            // A change that frees space still succeeds.
            assert_eq!(fixture.request(delete("/a")).split(' ').next(), Some("delete"));
            return;
        }
    }
    panic!("the disk was never full");
}

#[test]
fn changes_round_trip_through_an_entry() {
    let full = Write { is_refresh: true, expires: Some(Moment(0)), ..write("/a/b", "1") };
    let rules = [Rule::Any, Rule::Absent, Rule::Present, Rule::Same(same("1", 2)), Rule::InOrder];
    let writes = rules.map(|rule| Write { rule, ..full.clone() }.into());
    let others: [Operation; 6] = [
        directory("/").into(),
        Delete { is_dir: true, ..delete("/a") }.into(),
        Delete { is_recursive: true, ..delete("/a") }.into(),
        Delete { expected: Some(Expected::default()), ..delete("/a") }.into(),
        Operation::Expire,
        Operation::Inherit(Inherited {
            gone: vec![path("/a"), path("/b")],
            nodes: vec![Node::directory(path("/c"), 7)],
            index: 8,
        }),
    ];
    for operation in writes.into_iter().chain(others) {
        let command = Command::V2(Box::new(Change { at: Moment(7), operation }));
        let bytes = command.encode(RequestId(1), &Author::default());
        assert_eq!(crate::DecodedEntry::decode(&bytes).unwrap().command, command);
    }
}
