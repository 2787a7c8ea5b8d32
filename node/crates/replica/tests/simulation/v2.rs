//! Simulated clients of the v2 API, and the checks of a member's v2 store.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use revd_replica::v2::{
    Change, Delete, Expected, Operation, Path, Rule, State, Store, WatchOptions, Write,
};
use revd_replica::{Command, v2};
use revd_sim::{Checked, Time, ensure};

use crate::event::{MS, SECOND};
use crate::oracle::{ModelEvent, ModelNode, V2};
use crate::world::World;

const PATHS: [&str; 12] = [
    "/",
    "/a",
    "/a/b",
    "/a/b/c",
    "/a/_hidden",
    "/a/_hidden/x",
    "/a-b",
    "/d",
    "/d/e",
    "/d/f",
    "/g",
    "/g/h/i",
];

impl World {
    /// Whether the next call goes to the v2 API.
    pub(crate) fn uses_v2(&mut self) -> bool {
        self.plan.has_v2 && self.rng.permille(250)
    }

    /// A random v2 change, as this member would propose it.
    pub(crate) fn change_of_v2(&mut self, idx: usize) -> Command {
        let path = Path::read(self.rng.pick(&PATHS).as_bytes());
        let operation = if self.rng.permille(300) {
            let expected = self.rng.permille(300).then(|| self.expected(&path));
            let (is_dir, is_recursive) = (self.rng.permille(500), self.rng.permille(300));
            Operation::Delete(Delete { path, is_dir, is_recursive, expected })
        } else {
            self.write_of_v2(idx, path)
        };
        Command::V2(Box::new(Change { at: self.members[idx].wall_clock(self.time), operation }))
    }

    fn write_of_v2(&mut self, idx: usize, path: Path) -> Operation {
        let rule = match self.rng.below(10) {
            0..6 => Rule::Any,
            6 => Rule::Absent,
            7 => Rule::Present,
            8 => Rule::InOrder,
            _ => Rule::Same(self.expected(&path)),
        };
        let is_refresh = self.rng.permille(150);
        let is_dir = !is_refresh && self.rng.permille(150);
        let length = if self.rng.permille(50) { 9_000 } else { self.rng.below(30) };
        let has_value = !(is_refresh || is_dir);
        let value = if has_value { "v".repeat(length as usize) } else { String::new() };
        let seconds = self.rng.pick(&[None, None, Some(0), Some(1), Some(5)]);
        let expires =
            seconds.and_then(|seconds| self.members[idx].wall_clock(self.time).after(seconds));
        Operation::Write(Write { path, value: value.into(), is_dir, expires, is_refresh, rule })
    }

    /// A precondition for a file, which may or may not match.
    fn expected(&mut self, path: &Path) -> Expected {
        let path = String::from_utf8_lossy(path.as_bytes()).into_owned();
        let (value, index) =
            self.oracle.model.v2.nodes.get(&path).map_or_else(Default::default, ModelNode::facts);
        match self.rng.below(4) {
            0 => Expected { value: value.into(), index },
            1 => Expected { value: Bytes::new(), index },
            2 => Expected { value: value.into(), index: 0 },
            _ => Expected { value: "other".into(), index: index + 1 },
        }
    }
}

/// Compares a member's event history, as a watcher receives it, with the model.
pub(crate) fn compare_events(store: &Store, model: &V2) -> Checked {
    let shown = store.view().read();
    let index = shown.state.index();
    ensure!(index <= model.index, "is at v2 index {index}, but {} is the last", model.index);
    // A member retains at least this many events, or all of them.
    let from = index.saturating_sub(200).max(1);
    let (is_recursive, is_stream) = (true, true);
    let options = WatchOptions { path: Path::default(), is_recursive, from, is_stream };
    let watch = store.view().watch(options, &shown);
    ensure!(watch.is_ok(), "has lost its v2 history from {from} on, at {index}");
    let Ok(mut watch) = watch else { return Ok(()) };
    let mut told = Vec::new();
    while let Poll::Ready(Some(event)) = watch.poll_next(&Context::from_waker(Waker::noop())) {
        told.push(ModelEvent::of(&event));
    }
    let is_seen =
        |event: &&ModelEvent| (from..=index).contains(&event.index()) && !event.is_hidden();
    let expected: Vec<ModelEvent> = model.events.iter().filter(is_seen).cloned().collect();
    ensure!(told == expected, "reports the v2 events {told:?}, it should be {expected:?}");
    Ok(())
}

/// Compares the nodes of a member that has applied everything.
pub(crate) fn compare_nodes(state: &Arc<State>, model: &V2) -> Checked {
    let index = state.index();
    ensure!(index == model.index, "is at v2 index {index}, it should be {}", model.index);
    for (path, expected) in &model.nodes {
        let found = state.find(&Path::read(path.as_bytes())).map(|node| ModelNode::of(node));
        ensure!(found.as_ref() == Ok(expected), "has at {path} {found:?}, not {expected:?}");
    }
    let is_shown = |path: &&String| !path.contains("/_");
    let (found, expected) =
        (state.list(&Path::default(), true).count(), model.nodes.keys().filter(is_shown).count());
    ensure!(found == expected, "lists {found} v2 nodes, it should be {expected}");
    Ok(())
}

/// Checks that no node expires early.
pub(crate) fn check_expiry(change: &v2::Change, now: Time) -> Checked {
    let is_early = change.operation == Operation::Expire && change.at.0 > now + SECOND;
    ensure!(!is_early, "expires v2 nodes {} ms early", (change.at.0 - now) / MS);
    Ok(())
}
