//! Live migration from a source cluster that makes random changes. Afterwards, both clusters must
//! have the same revisions, history, leases, users and hashes.

use std::path::Path;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use revd_api::etcdserverpb::WatchResponse;
use revd_disk::{Access, Disk, Open, Sim};
use revd_etcd::Error;
use revd_etcd::follow::{Next, Replicator, Snapshot, account_steps};
use revd_mvcc::store::{Op, WatchOptions, WatchStream};
use revd_mvcc::{DeleteRange, LeaseId, Put, Range, Txn, View, Watch};
use revd_replica::auth::{Change, PasswordHash};
use revd_replica::{Caller, Command, Follow, Rejected, Response};
use revd_sim::Chance;

use crate::support::{self, Process};

const SNAPSHOT: &str = "snapshot";

/// A cluster of one member.
struct Cluster {
    disk: Arc<dyn Disk>,
    member: Process,
}

impl Cluster {
    fn new() -> Self {
        let (disk, mut settings) = (Sim::new(1), support::settings(1, 1));
        settings.retention.decode_again = true;
        Self { member: Process::start(&disk, settings, support::config()), disk: Arc::new(disk) }
    }

    fn view(&self) -> View {
        self.member.machine.view()
    }

    fn execute(&mut self, command: Command) -> Result<Response, Rejected> {
        self.member.execute(&Caller::Internal, command).map(|applied| applied.response)
    }

    /// Removes all compacted history.
    fn sweep(&mut self) {
        self.member.checkpoint().unwrap();
    }

    /// A snapshot as etcd's `Snapshot` call would send it.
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
fn step(rng: &mut Chance) -> Command {
    let key = |rng: &mut Chance| Bytes::from(format!("key {:02}", rng.below(30)));
    let put = |rng: &mut Chance| {
        let len = match rng.below(60) {
            0 => 1_300_000,
            1..4 => 400_000,
            _ => rng.below(50) as usize,
        };
        let (key, lease) = (key(rng), rng.pick(&[0, 0, 1, 2, -3]));
        Put { key, value: vec![b'v'; len].into(), lease, ..Put::default() }
    };
    let (from, range_end) = (key(rng), key(rng));
    let delete = DeleteRange { key: from, range_end, prev_kv: false };
    match rng.below(20) {
        0..10 => Command::Put(put(rng)),
        10..12 => Command::DeleteRange(delete),
        12..15 => {
            let mut success = vec![Op::DeleteRange(delete)];
            success.extend((0..rng.below(9)).map(|_| Op::Put(put(rng))));
            Command::Txn(Txn { success, ..Txn::default() })
        }
        15..18 => Command::LeaseGrant { id: rng.pick(&[1, 2, -3]), ttl: rng.pick(&[5, 60]) },
        18 => Command::LeaseRevoke { id: rng.pick(&[1, 2, -3]) },
        _ => {
            let name = format!("user {}", rng.below(3));
            let (hash, no_password) = (PasswordHash("hash".to_owned()), rng.permille(300));
            Command::Auth(match rng.permille(500) {
                true => Change::AddUser { name, hash, no_password },
                false => Change::DeleteUser { name },
            })
        }
    }
}

struct Pair {
    source: Cluster,
    copy: Cluster,
    /// The number of batches that held part of a large revision.
    parts: u64,
}

impl Pair {
    fn propose(&mut self, step: Follow) {
        self.parts += u64::from(matches!(&step, Follow::Batch(batch) if batch.is_part));
        let done = self.copy.execute(Command::Migration(Box::new(step.clone())));
        assert!(done.is_ok(), "{done:?} at {}: {step:?}", self.copy.view().revision());
    }

    fn load(&mut self) -> Replicator {
        let snapshot = self.source.snapshot();
        let (view, auth) = (self.copy.view(), self.copy.member.machine.permissions().auth());
        let mut replicator = Replicator::new(&view);
        let propose = &mut |step| {
            self.propose(step);
            Ok(())
        };
        replicator.load(&snapshot, (&view, &auth), propose).unwrap();
        replicator
    }

    fn execute(&mut self, replicator: &mut Replicator) {
        while let Some(next) = replicator.next_step() {
            match next {
                Next::Propose(step) => self.propose(step),
                Next::Ask(id) => {
                    let lease = self.source.view().lease(LeaseId(id));
                    replicator.lease(id, lease.map(|lease| lease.ttl));
                }
            }
        }
    }

    /// Passes all available watch responses to the replicator.
    fn relay(
        &mut self,
        replicator: &mut Replicator,
        stream: &WatchStream,
        rng: &mut Chance,
    ) -> Result<(), Error> {
        while let Some(response) = response(stream) {
            replicator.watched(&response)?;
            if replicator.is_waiting() || rng.permille(500) {
                self.execute(replicator);
            }
        }
        self.execute(replicator);
        Ok(())
    }

    /// Passes the source's leases to the replicator, with or without their TTLs.
    fn list(&mut self, replicator: &mut Replicator, has_times: bool) {
        let source = self.source.view();
        let ttl = |id| source.lease(id).map(|lease| lease.ttl).filter(|_| has_times);
        let leases = source.lease_ids().into_iter().map(|id| (id.0, ttl(id))).collect();
        replicator.listed(&leases, &self.copy.view());
    }

    /// Copies the state that a watch does not deliver, and ends the migration.
    fn end(&mut self, replicator: &mut Replicator) {
        self.list(replicator, true);
        replicator.compacted(self.source.view().compacted());
        self.execute(replicator);
        let (snapshot, auth) =
            (self.source.snapshot(), self.copy.member.machine.permissions().auth());
        let steps = account_steps(&auth, &snapshot.accounts().unwrap());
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
            let auth = cluster.member.machine.permissions().auth();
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
fn live_migration_reproduces_the_history_of_the_source() {
    let (mut behind, mut parts) = (0, 0);
    for seed in 0..60 {
        let rng = &mut Chance::new(seed);
        let mut pair = Pair { source: Cluster::new(), copy: Cluster::new(), parts: 0 };
        pair.propose(Follow::Begin { source: "source".to_owned() });
        let put = Command::Put(Put { key: "key".into(), ..Put::default() });
        assert_eq!(pair.copy.execute(put).unwrap_err(), Rejected::Following);
        (0..rng.below(60)).for_each(|_| drop(pair.source.execute(step(rng))));
        let mut replicator = pair.load();
        let mut stream = pair.source.watch(replicator.watch_from());
        for _ in 0..8 {
            for _ in 0..rng.below(20) {
                drop(pair.source.execute(step(rng)));
            }
            if rng.permille(300) {
                let revision = pair.source.view().revision().0 - rng.below(9) as i64;
                drop(pair.source.execute(Command::Compact { revision, physical: false }));
                pair.source.sweep();
            }
            if rng.permille(300) {
                // A new leader resumes the migration.
                replicator = Replicator::new(&pair.copy.view());
                stream = pair.source.watch(replicator.watch_from());
            }
            match pair.relay(&mut replicator, &stream, rng) {
                Ok(()) => {}
                Err(Error::Behind { .. }) => {
                    behind += 1;
                    replicator = pair.load();
                    stream = pair.source.watch(replicator.watch_from());
                }
                Err(error) => panic!("seed {seed}: {error}"),
            }
            pair.list(&mut replicator, rng.permille(500));
            replicator.compacted(pair.source.view().compacted());
        }
        pair.relay(&mut replicator, &stream, rng).unwrap();
        pair.end(&mut replicator);
        pair.assert_same();
        let late = Follow::Batch(revd_replica::migration::step::Batch::default());
        let late = pair.copy.execute(Command::Migration(Box::new(late)));
        assert_eq!(late.unwrap_err(), Rejected::NotFollowing);
        let put = Command::Put(Put { key: "key".into(), ..Put::default() });
        pair.copy.execute(put).unwrap();
        parts += pair.parts;
    }
    assert!(behind > 0 && parts > 0, "{behind} times behind, {parts} parts");
}
