//! A cluster follows another one, which makes random changes: afterwards both have the same
//! revisions, history, leases, users and hashes.

use std::path::Path;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use revd_api::etcdserverpb::WatchResponse;
use revd_disk::{Access, Disk, Open, Sim};
use revd_etcd::Error;
use revd_etcd::follow::{Follower, Next, Snapshot, account_steps};
use revd_mvcc::{
    DeleteRange, LeaseId, Op, Put, Range, Txn, View, Watch, WatchOptions, WatchStream,
};
use revd_raft::{Config, Input, NodeId};
use revd_replica::auth::{Change, PasswordHash};
use revd_replica::{
    Answer, Author, Caller, Command, Decoded, Follow, Identity, JobDone, Member, Rejected,
    RequestId, Retention, Settings, entry, recover,
};
use revd_sim::Chance;

const SNAPSHOT: &str = "snapshot";

/// A cluster of one member.
struct Cluster {
    disk: Arc<dyn Disk>,
    member: recover::Opened,
    requests: u64,
}

impl Cluster {
    fn new() -> Self {
        let disk: Arc<dyn Disk> = Arc::new(Sim::new(1));
        let identity = Identity { cluster: 7, member: 1 };
        let settings = Settings {
            identity,
            founders: vec![Member { id: 1, ..Member::default() }],
            raft: Config::new(NodeId(1)),
            log: revd_wal::Options::default(),
            store: revd_mvcc::Options::new(identity.owner()),
            retention: Retention { decode_again: true, ..Retention::default() },
            seed: 1,
        };
        let member = recover::open(Arc::clone(&disk), Path::new("data"), settings).unwrap();
        let mut cluster = Self { disk, member, requests: 0 };
        cluster.member.consensus.step(Input::Campaign).unwrap();
        cluster.turn();
        cluster
    }

    fn view(&self) -> View {
        self.member.machine.view()
    }

    fn carry_out(&mut self, command: Command) -> Result<Answer, Rejected> {
        self.requests += 1;
        let (request, author) = (RequestId(self.requests), Author::from(&Caller::Internal));
        let bytes = entry::encode(&command, request, &author);
        let decoded = Decoded { request, author, command };
        self.member.consensus.propose(bytes, decoded).unwrap();
        self.turn().pop().expect("an answer")
    }

    fn turn(&mut self) -> Vec<Result<Answer, Rejected>> {
        let recover::Opened { consensus, machine, .. } = &mut self.member;
        let mut answers = Vec::new();
        loop {
            let output = consensus.take();
            let idle = output.persist.is_none() && output.committed.is_empty();
            if let Some(persist) = output.persist {
                consensus.done(persist.run().unwrap()).unwrap();
            }
            if !output.committed.is_empty() {
                let application = machine.apply(output.committed).unwrap();
                consensus.applied(machine.applied().index, application.reconfigured).unwrap();
                answers.extend(application.answers.into_iter().map(|(_, a)| a.map(|a| a.answer)));
            }
            if idle {
                return answers;
            }
        }
    }

    /// Removes all compacted history.
    fn sweep(&mut self) {
        while let Some(job) = self.member.machine.sweep().unwrap() {
            let JobDone::Tree(done) = job.run().unwrap() else { unreachable!("a sweep's") };
            self.member.machine.done(done).unwrap();
        }
    }

    /// What etcd's `Snapshot` call sends.
    fn snapshot(&mut self) -> Snapshot {
        let mut backup = self.member.machine.backup().unwrap().unwrap().measure().unwrap();
        let file = self.disk.open(Path::new(SNAPSHOT), Open::either(Access::Buffered)).unwrap();
        file.truncate(0).unwrap();
        let mut at = 0;
        while let Some(chunk) = backup.next_chunk(64 << 10).unwrap() {
            file.write_at(&chunk, at).unwrap();
            at += chunk.len() as u64;
        }
        Snapshot::open(&self.disk, Path::new(SNAPSHOT)).unwrap()
    }

    fn watch(&self, start_revision: i64) -> WatchStream {
        let mut options = WatchOptions::default();
        (options.chunk_revisions, options.fragment_bytes) = (5, 200_000);
        let stream = self.member.machine.hub().stream(options);
        let (key, range_end) = ("\0".into(), "\0".into());
        stream.create(Watch { key, range_end, start_revision, fragment: true, ..Watch::default() });
        stream
    }
}

fn response(stream: &WatchStream) -> Option<WatchResponse> {
    // The stream reads a bounded part of the history each time.
    (0..50).find_map(|_| match stream.poll_next(Waker::noop()) {
        Poll::Ready(response) => {
            let response = response.unwrap();
            Some(WatchResponse {
                header: None,
                watch_id: response.watch_id,
                created: response.created,
                canceled: response.canceled,
                compact_revision: response.compact_revision,
                cancel_reason: response.cancel_reason.into_owned(),
                fragment: response.fragment,
                events: response.events,
            })
        }
        Poll::Pending => None,
    })
}

/// A random change of the source.
fn step(chance: &mut Chance) -> Command {
    let key = |chance: &mut Chance| Bytes::from(format!("key {:02}", chance.below(30)));
    let put = |chance: &mut Chance| {
        let len = match chance.below(60) {
            0 => 1_300_000,
            1..4 => 400_000,
            _ => chance.below(50) as usize,
        };
        let (key, lease) = (key(chance), chance.pick(&[0, 0, 1, 2, -3]));
        Put { key, value: vec![b'v'; len].into(), lease, ..Put::default() }
    };
    let (from, range_end) = (key(chance), key(chance));
    let delete = DeleteRange { key: from, range_end, prev_kv: false };
    match chance.below(20) {
        0..10 => Command::Put(put(chance)),
        10..12 => Command::DeleteRange(delete),
        12..15 => {
            let mut success = vec![Op::DeleteRange(delete)];
            success.extend((0..chance.below(9)).map(|_| Op::Put(put(chance))));
            Command::Txn(Txn { success, ..Txn::default() })
        }
        15..18 => Command::LeaseGrant { id: chance.pick(&[1, 2, -3]), ttl: chance.pick(&[5, 60]) },
        18 => Command::LeaseRevoke { id: chance.pick(&[1, 2, -3]) },
        _ => {
            let name = format!("user {}", chance.below(3));
            let (hash, no_password) = (PasswordHash("hash".to_owned()), chance.permille(300));
            Command::Auth(match chance.permille(500) {
                true => Change::AddUser { name, hash, no_password },
                false => Change::DeleteUser { name },
            })
        }
    }
}

struct Pair {
    source: Cluster,
    copy: Cluster,
    /// How many parts of long revisions there were.
    parts: u64,
}

impl Pair {
    fn propose(&mut self, step: Follow) {
        self.parts += u64::from(matches!(&step, Follow::Batch(batch) if batch.is_part));
        let done = self.copy.carry_out(Command::Follow(Box::new(step.clone())));
        assert!(done.is_ok(), "{done:?} at {}: {step:?}", self.copy.view().revision());
    }

    fn load(&mut self) -> Follower {
        let snapshot = self.source.snapshot();
        let (view, auth) = (self.copy.view(), self.copy.member.machine.rights().auth());
        let mut follower = Follower::new(&view);
        let propose = &mut |step| {
            self.propose(step);
            Ok(())
        };
        follower.load(&snapshot, (&view, &auth), propose).unwrap();
        follower
    }

    fn carry_out(&mut self, follower: &mut Follower) {
        while let Some(next) = follower.next_step() {
            match next {
                Next::Propose(step) => self.propose(step),
                Next::Ask(id) => {
                    let lease = self.source.view().lease(LeaseId(id));
                    follower.lease(id, lease.map(|lease| lease.ttl));
                }
            }
        }
    }

    /// Takes everything that the watch has.
    fn relay(
        &mut self,
        follower: &mut Follower,
        stream: &WatchStream,
        chance: &mut Chance,
    ) -> Result<(), Error> {
        while let Some(response) = response(stream) {
            follower.watched(&response)?;
            if follower.is_waiting() || chance.permille(500) {
                self.carry_out(follower);
            }
        }
        self.carry_out(follower);
        Ok(())
    }

    /// Takes the leases of the source, perhaps without their times.
    fn list(&mut self, follower: &mut Follower, has_times: bool) {
        let source = self.source.view();
        let ttl = |id| source.lease(id).map(|lease| lease.ttl).filter(|_| has_times);
        let leases = source.lease_ids().into_iter().map(|id| (id.0, ttl(id))).collect();
        follower.listed(&leases, &self.copy.view());
    }

    /// Takes what no watch tells, and ends.
    fn end(&mut self, follower: &mut Follower) {
        self.list(follower, true);
        follower.compacted(self.source.view().compacted());
        self.carry_out(follower);
        let (there, auth) = (self.source.snapshot(), self.copy.member.machine.rights().auth());
        let steps = account_steps(&auth, &there.accounts().unwrap());
        steps.into_iter().for_each(|step| self.propose(step));
        self.propose(Follow::End);
    }

    fn assert_same(&self) {
        let (copy, source) = (self.copy.view(), self.source.view());
        assert_eq!((copy.revision(), copy.compacted()), (source.revision(), source.compacted()));
        assert_eq!(copy.hash_kv(0).unwrap(), source.hash_kv(0).unwrap());
        for revision in source.compacted().max(1)..=source.revision().0 {
            let (key, range_end) = ("\0".into(), "\0".into());
            let range = Range { key, range_end, revision, ..Range::default() };
            let is_same = copy.range(&range).unwrap().kvs == source.range(&range).unwrap().kvs;
            assert!(is_same, "at {revision} of {}", source.revision());
        }
        assert_eq!(copy.lease_ids(), source.lease_ids());
        for id in source.lease_ids() {
            assert_eq!(copy.lease(id), source.lease(id), "lease {id}");
            assert_eq!(copy.lease_keys(id).unwrap(), source.lease_keys(id).unwrap(), "lease {id}");
        }
        let users = |cluster: &Cluster| {
            let auth = cluster.member.machine.rights().auth();
            let users = auth
                .users()
                .map(|name| (name.to_owned(), auth.user(name).unwrap().has_no_password()));
            users.collect::<Vec<_>>()
        };
        assert_eq!(users(&self.copy), users(&self.source));
        self.copy.member.machine.store().verify().unwrap();
    }
}

#[test]
fn a_cluster_that_has_followed_has_the_same_history() {
    let (mut behind, mut parts) = (0, 0);
    for seed in 0..60 {
        let chance = &mut Chance::new(seed);
        let mut pair = Pair { source: Cluster::new(), copy: Cluster::new(), parts: 0 };
        pair.propose(Follow::Begin { source: "source".to_owned() });
        let put = Command::Put(Put { key: "key".into(), ..Put::default() });
        assert_eq!(pair.copy.carry_out(put).unwrap_err(), Rejected::Following);
        (0..chance.below(60)).for_each(|_| drop(pair.source.carry_out(step(chance))));
        let mut follower = pair.load();
        let mut stream = pair.source.watch(follower.watch_from());
        for _ in 0..8 {
            for _ in 0..chance.below(20) {
                drop(pair.source.carry_out(step(chance)));
            }
            if chance.permille(300) {
                let revision = pair.source.view().revision().0 - chance.below(9) as i64;
                drop(pair.source.carry_out(Command::Compact { revision, physical: false }));
                pair.source.sweep();
            }
            if chance.permille(300) {
                // Another leader goes on.
                follower = Follower::new(&pair.copy.view());
                stream = pair.source.watch(follower.watch_from());
            }
            match pair.relay(&mut follower, &stream, chance) {
                Ok(()) => {}
                Err(Error::Behind { .. }) => {
                    behind += 1;
                    follower = pair.load();
                    stream = pair.source.watch(follower.watch_from());
                }
                Err(error) => panic!("seed {seed}: {error}"),
            }
            pair.list(&mut follower, chance.permille(500));
            follower.compacted(pair.source.view().compacted());
        }
        pair.relay(&mut follower, &stream, chance).unwrap();
        pair.end(&mut follower);
        pair.assert_same();
        let late = Follow::Batch(revd_replica::follow::Batch::default());
        let late = pair.copy.carry_out(Command::Follow(Box::new(late)));
        assert_eq!(late.unwrap_err(), Rejected::NotFollowing);
        let put = Command::Put(Put { key: "key".into(), ..Put::default() });
        pair.copy.carry_out(put).unwrap();
        parts += pair.parts;
    }
    assert!(behind > 0 && parts > 0, "{behind} times behind, {parts} parts");
}
