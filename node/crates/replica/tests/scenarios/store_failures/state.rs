//! A member's observable state as text, so that differences are readable.

use std::fmt::Debug;
use std::task::{Context, Poll, Waker};

use revd_mvcc::store::{FIRST_APPLICATION_TABLE, Key, Table};
use revd_mvcc::{Interval, Range, Watch};
use revd_replica::{ApplyResult, Machine, term_history, v2};

use super::kinds::NOW;

#[derive(Default)]
pub(super) struct State(Vec<(&'static str, String)>);

impl State {
    fn add(&mut self, part: &'static str, value: &dyn Debug) {
        self.0.push((part, format!("{value:?}")));
    }

    /// The state of the machine, and the result of its last batch.
    pub(super) fn of(machine: &Machine, mut result: ApplyResult) -> Self {
        let mut state = Self::default();
        state.add("members", machine.members());
        state.add("configuration", machine.configuration());
        state.add("alarms", &machine.alarms().collect::<Vec<_>>());
        state.add_keys(machine);
        state.add_auth(machine);
        state.add_v2(machine);
        result.stalled_by = None;
        state.add("result", &result);
        state.add("counters", &(machine.counted(), machine.v2().view().counts()));
        state.add("state hash", &(machine.applied(), machine.state_hash()));
        state
    }

    /// Like [`State::of`], plus the raw rows. These may differ before a checkpoint: a stalled
    /// command leaves rows that are ignored, and long auth rows are deferred.
    pub(super) fn stored(machine: &Machine) -> Self {
        machine.store().verify().unwrap();
        let mut state = Self::of(machine, ApplyResult::default());
        for table in FIRST_APPLICATION_TABLE..Table::COUNT {
            let mut add = |key, row: &[u8]| {
                // A member that stops with a full disk omits its last terms there.
                if (Table(table), key) != term_history::ROW {
                    state.add("rows", &(table, key, row.len(), crc32fast::hash(row)));
                }
                true
            };
            machine.store().scan_rows(Table(table), Key::MIN, &mut add).unwrap();
        }
        state
    }

    fn add_keys(&mut self, machine: &Machine) {
        let (store, view) = (machine.store(), machine.view());
        self.add("revisions", &(store.revision(), store.compacted(), store.is_compacting()));
        self.add("keys", &view.range(&Range::new(Interval::all())).unwrap());
        self.add("history", &view.hash_kv(0).unwrap());
        let keys = |id| view.lease_keys(id).unwrap();
        let leases = store.leases().map(|(id, lease)| (id, lease, view.lease(id), keys(id)));
        self.add("leases", &leases.collect::<Vec<_>>());
        let start_revision = view.revision().0;
        let watch = machine.hub().watch(Watch { start_revision, ..Watch::new(Interval::all()) });
        while let Poll::Ready(response) = watch.poll_next(Waker::noop()) {
            self.add("events", &response.unwrap().changes().collect::<Vec<_>>());
        }
    }

    fn add_auth(&mut self, machine: &Machine) {
        let auth = machine.permissions().auth();
        self.add("auth", &(auth.is_enabled(), auth.revision(), auth.secret().0, auth.token_keys()));
        for (name, user) in auth.users().map(|name| (name, auth.user(name).unwrap())) {
            self.add("users", &(name, &user.hash().0, user));
        }
        for name in auth.roles() {
            self.add("roles", &(name, auth.role(name).unwrap().permissions()));
        }
    }

    fn add_v2(&mut self, machine: &Machine) {
        let (store, shown) = (machine.v2(), machine.v2().view().read());
        self.add("v2 index", &(shown.state.index(), shown.auth.revision()));
        self.add("v2 nodes", &shown.state.list(&v2::Path::default(), true).collect::<Vec<_>>());
        self.add("v2 expiry", &v2::Expiry::default().pause(store, NOW));
        let from = shown.state.index().saturating_sub(3).max(1);
        let options =
            v2::WatchOptions { is_recursive: true, is_stream: true, from, ..Default::default() };
        let Ok(mut watch) = store.view().watch(options, &shown) else { return };
        while let Poll::Ready(Some(event)) = watch.poll_next(&Context::from_waker(Waker::noop())) {
            self.add("v2 events", &event);
        }
    }

    /// Compares two states. The error describes the first difference.
    pub(super) fn compare(&self, expected: &Self, when: &str) -> Result<(), String> {
        let end = ("length", String::new());
        let mut pairs = self.0.iter().chain([&end]).zip(expected.0.iter().chain([&end]));
        let Some(((part, found), (_, expected))) = pairs.find(|(a, b)| a != b) else {
            return Ok(());
        };
        let same = found.chars().zip(expected.chars()).take_while(|(a, b)| a == b).count();
        let [found, expected]: [String; 2] = [found, expected]
            .map(|text| text.chars().skip(same.saturating_sub(40)).take(120).collect());
        Err(format!("{when}: {part}: found `{found}`, expected `{expected}`"))
    }
}
