//! The simulated watch clients. They start at the current or an old revision, read fast or slowly,
//! and resume at another member if theirs is down. Every event is compared with the model.
//!
//! Events must arrive in order, exactly once, with all events of a revision together. A progress
//! notification means that no event up to its revision is still to come. A watch may be cancelled
//! only by a compaction of revisions that it still needs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Poll, Wake, Waker};

use bytes::Bytes;
use prost::Message;
use revd_api::mvccpb;
use revd_mvcc::store::{NO_WATCHER, WatchOptions, WatchResponse, WatchStream};
use revd_mvcc::{KeyValue, Watch};
use revd_sim::{Chance, Checked, Life, Time, ensure};

use crate::event::{Event, MS, SECOND};
use crate::oracle::Model;
use crate::oracle::done::record;
use crate::plan::Plan;
use crate::publish_probe::PublishProbe;
use crate::totals::Totals;
use crate::world::{World, by};

/// After the cluster is healed, a client polls its stream up to this many times in a row.
const HEALED_POLLS: usize = 1_000;

/// A client with one stream and several watches.
pub(crate) struct Watcher {
    targets: Vec<Target>,
    stream: Option<(Life, WatchStream)>,
    task: Arc<Task>,
    options: WatchOptions,
    /// The interval between two reads, and the number of responses to read each time.
    pace: Time,
    takes: usize,
}

/// The task that reads a stream. The stream wakes it.
#[derive(Debug, Default)]
struct Task {
    /// Whether there may be a response.
    is_woken: AtomicBool,
    /// Only in a run with users.
    probe: Option<PublishProbe>,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Relaxed);
        if let Some(probe) = &self.probe {
            probe.look();
        }
    }
}

/// One watch, and its progress.
struct Target {
    key: Bytes,
    end: Bytes,
    prev_kv: bool,
    fragment: bool,
    no_put: bool,
    no_delete: bool,
    /// The first revision whose events have not arrived. `None` until a watch that starts now has
    /// been created.
    next: Option<i64>,
    /// The first parts of a response that arrives in fragments.
    parts: Vec<Bytes>,
}

impl Watcher {
    pub(crate) fn new(plan: &Plan, rng: &mut Chance) -> Watcher {
        let targets = (0..rng.between(1, 3)).map(|_| Target::new(plan, rng)).collect();
        let tiny = rng.permille(400);
        let mut options = WatchOptions::default();
        if tiny {
            options.queue_responses = rng.between(1, 4) as usize;
            options.queue_bytes = 4_000;
            options.chunk_revisions = rng.between(1, 20) as usize;
            options.chunk_bytes = 3_000;
            options.chunk_records = rng.between(1, 20) as usize;
            options.fragment_bytes = 1_000;
        }
        let pace = rng.pick(&[10 * MS, 100 * MS, SECOND, 3 * SECOND]);
        let takes = rng.pick(&[3, 1_000]);
        Watcher { targets, stream: None, task: Arc::default(), options, pace, takes }
    }

    /// Whether all watches have received all events for their keys up to a revision.
    pub(crate) fn has_seen(&self, revision: i64, model: &Model) -> bool {
        let has_all = |target: &Target| target.expected(revision, model).next().is_none();
        self.targets.iter().all(|target| target.next.is_some() && has_all(target))
    }

    /// The index of the member to which this client is connected.
    pub(crate) fn member_idx(&self) -> Option<usize> {
        self.stream.as_ref().map(|(life, _)| life.member)
    }

    /// The member to which this client is connected, and the progress of its watches.
    pub(crate) fn diagnostics(&self) -> (Option<usize>, Vec<Option<i64>>) {
        let member = self.member_idx().map(|idx| idx + 1);
        (member, self.targets.iter().map(|target| target.next).collect())
    }

    /// Opens a stream at a member, and resumes all watches.
    fn connect(&mut self, life: Life, stream: WatchStream) {
        for (number, target) in self.targets.iter_mut().enumerate() {
            target.parts.clear();
            stream.create(Watch {
                key: target.key.clone(),
                range_end: target.end.clone(),
                start_revision: target.next.unwrap_or(0),
                watch_id: number as i64 + 1,
                prev_kv: target.prev_kv,
                fragment: target.fragment,
                progress_notify: true,
                no_put: target.no_put,
                no_delete: target.no_delete,
            });
        }
        self.stream = Some((life, stream));
    }

    /// Handles one response. Returns true if the stream cannot be used any more.
    fn take(
        &mut self,
        response: WatchResponse,
        model: &Model,
        totals: &mut Totals,
    ) -> Checked<bool> {
        ensure!(
            response.revision <= model.revision,
            "a watch gets an event of revision {}, committed is {}",
            response.revision,
            model.revision
        );
        if response.watch_id == NO_WATCHER {
            ensure!(!response.created, "a watch is rejected: {}", response.cancel_reason);
            totals.watch_progress += 1;
            for target in &mut self.targets {
                target.progress(response.revision, model)?;
            }
            return Ok(false);
        }
        let target = &mut self.targets[response.watch_id as usize - 1];
        if response.created {
            target.next.get_or_insert(response.revision + 1);
            return Ok(false);
        }
        if response.canceled {
            totals.watch_compacted += 1;
            target.compacted(response.compact_revision, model)?;
            return Ok(true);
        }
        if response.events.is_empty() {
            totals.watch_progress += 1;
            target.progress(response.revision, model)?;
            return Ok(false);
        }
        totals.watch_events += response.events.len() as u64;
        target.parts.extend(response.events);
        if !response.fragment {
            target.events(response.revision, model)?;
        }
        Ok(false)
    }
}

impl Target {
    fn new(plan: &Plan, rng: &mut Chance) -> Target {
        let key = |rng: &mut Chance| Bytes::from(format!("key {:02}", rng.below(plan.keys)));
        let (key, end) = match rng.below(3) {
            0 => (key(rng), Bytes::new()),
            1 => (Bytes::from("key"), key(rng)),
            _ => ("\0".into(), "\0".into()),
        };
        let end = if key == "key" && end <= key { "\0".into() } else { end };
        let filter = rng.below(10);
        Target {
            key,
            end,
            prev_kv: rng.permille(300),
            fragment: rng.permille(300),
            no_put: filter == 0,
            no_delete: filter == 1,
            next: rng.permille(500).then_some(2),
            parts: Vec::new(),
        }
    }

    /// The events that this watch must receive, up to a revision.
    fn expected<'a>(&'a self, to: i64, model: &'a Model) -> impl Iterator<Item = &'a KeyValue> {
        let from = self.next.unwrap_or(i64::MAX);
        let wanted = |event: &&KeyValue| {
            if event.version > 0 { !self.no_put } else { !self.no_delete }
        };
        model.events((&self.key, &self.end), from, to).filter(wanted)
    }

    fn progress(&mut self, revision: i64, model: &Model) -> Checked {
        let missing = self.expected(revision, model).next();
        ensure!(
            missing.is_none() && self.parts.is_empty(),
            "a watch is told that it has all events up to {revision}, but lacks {missing:?}"
        );
        self.next = self.next.map(|next| next.max(revision + 1));
        Ok(())
    }

    fn compacted(&mut self, floor: i64, model: &Model) -> Checked {
        let next = self.next.unwrap_or(i64::MAX);
        ensure!(
            next < floor && floor <= model.compacted,
            "a watch that needs {next} is ended by a compaction of {floor}, the floor is {}",
            model.compacted
        );
        self.next = Some(floor);
        Ok(())
    }

    fn events(&mut self, revision: i64, model: &Model) -> Checked {
        let parts = std::mem::take(&mut self.parts);
        let decode = |bytes| mvccpb::Event::decode(bytes).expect("events decode");
        let mut last = 0;
        let mut events = Vec::new();
        for event in parts.into_iter().map(decode) {
            let is_put = event.r#type == 0;
            let kv = record(event.kv.unwrap_or_default());
            last = kv.mod_revision;
            ensure!(is_put == (kv.version > 0), "a watch gets an invalid event {kv:?}");
            events.push((kv, event.prev_kv.map(record)));
        }
        ensure!(revision >= last, "a watch gets revision {last} in a response at {revision}");
        let expected: Vec<&KeyValue> = self.expected(revision, model).collect();
        ensure!(
            expected
                .iter()
                .map(|kv| &kv.mod_revision)
                .eq(events.iter().map(|(kv, _)| &kv.mod_revision))
                && expected.iter().zip(&events).all(|(expected, (kv, _))| *expected == kv),
            "a watch that needs {:?} gets {events:?}, it should be {expected:?}",
            self.next
        );
        for (kv, previous) in &events {
            let before = model.before(kv).filter(|_| self.prev_kv);
            let gone = kv.mod_revision <= model.compacted && previous.is_none();
            ensure!(
                gone || previous.as_ref() == before,
                "a watch is told that {kv:?} replaced {previous:?}, it was {before:?}"
            );
        }
        // Many clients resume after the header's revision, and not after the last event.
        self.next = Some(revision + 1);
        Ok(())
    }
}

impl World {
    /// A watching client reads its stream.
    pub(crate) fn watch(&mut self, number: usize) -> Checked {
        let pace = if self.healing { 20 * MS } else { self.watchers[number].pace };
        let time = self.time + 1 + self.rng.below(2 * pace);
        self.queue.push(time, Event::Watch(number));
        let watcher = &mut self.watchers[number];
        let is_there = watcher.stream.as_ref().is_some_and(|(life, _)| {
            let member = &self.members[life.member];
            member.is_up() && member.life == *life
        });
        if !is_there || (!self.healing && self.rng.permille(10)) {
            self.connect(number);
        }
        let watcher = &mut self.watchers[number];
        let Some((life, stream)) = &watcher.stream else { return Ok(()) };
        let idx = life.member;
        if self.members[idx].paused_until > self.time {
            return Ok(());
        }
        // While there are faults, a client reads little, at random times. After healing it behaves
        // like a server task: it sleeps until the stream wakes it, and then drains the stream.
        let task = watcher.task.clone();
        let sleeps = || self.healing && !task.is_woken.load(Relaxed);
        if sleeps() {
            return Ok(());
        }
        match self.rng.below(20) {
            0 => stream.request_progress(),
            1 => stream.notify_progress(),
            _ => {}
        }
        let waker = Waker::from(task.clone());
        let most = if self.healing { HEALED_POLLS } else { watcher.takes };
        for _ in 0..most {
            let Some((_, stream)) = &watcher.stream else { break };
            if sleeps() {
                break;
            }
            task.is_woken.store(false, Relaxed);
            let response = match stream.poll_next(&waker) {
                Poll::Pending if self.healing => continue,
                Poll::Pending => break,
                Poll::Ready(Ok(response)) => response,
                Poll::Ready(Err(_)) => {
                    watcher.stream = None;
                    break;
                }
            };
            // There may be more.
            task.is_woken.store(true, Relaxed);
            let ended = watcher.take(response, &self.oracle.model, &mut self.totals);
            if ended.map_err(by(idx))? {
                watcher.stream = None;
            }
        }
        task.probe.as_ref().map_or(Ok(()), |probe| self.check_probe(idx, probe))
    }

    /// Connects to a random running member.
    fn connect(&mut self, number: usize) {
        let idx = self.rng.place(self.members.len());
        let member = &self.members[idx];
        let watcher = &mut self.watchers[number];
        watcher.stream = None;
        if !member.is_up() || member.paused_until > self.time {
            return;
        }
        let has_begun = watcher.targets.iter().all(|target| target.next.is_some());
        self.totals.watch_resumed += u64::from(has_begun);
        let machine = &member.process().machine;
        let probe = self.plan.has_users.then(|| PublishProbe::new(machine));
        watcher.task = Arc::new(Task { is_woken: AtomicBool::new(true), probe });
        let stream = machine.hub().stream(watcher.options.clone());
        watcher.connect(member.life, stream);
    }
}
