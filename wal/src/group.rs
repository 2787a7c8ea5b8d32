//! Group commit: concurrent appends are written as one batch.
//!
//! While a batch is being written, the next group forms. The first appender of a group is its
//! *leader* (unrelated to Raft), and waits for the writer lock. Later appenders are *followers*:
//! each adds its entries, with their hashes, and waits for the leader. Once it has the writer lock,
//! the leader takes the whole group, writes it as one batch, and reports the result to the
//! followers.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::append::{Digest, GroupBuffer};
use crate::error::Error;

/// The size limit of a group. A larger one would gain nothing, because the next group forms while
/// this one is written.
const GROUP_BYTES_MAX: u64 = 8 << 20;

/// Larger appends do not join a group. They are written in chunks that fit in the CPU cache.
const JOIN_BYTES_MAX: u64 = GROUP_BYTES_MAX / 3;

/// The open group, which appenders join.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    open: Mutex<Group>,
    /// Signals that the open group was taken and an empty one has replaced it.
    taken: Condvar,
    /// The bytes of memory that a group reserves at first use.
    capacity: usize,
}

/// Entries that become one batch, and the result that their appenders wait for.
#[derive(Debug, Default)]
struct Group {
    pending: GroupBuffer,
    completion: Arc<Completion>,
}

impl Group {
    fn has_space(&self, bytes: u64) -> bool {
        self.pending.count == 0 || self.pending.bytes() + bytes <= GROUP_BYTES_MAX
    }
}

/// The result of a group's write. The leader and all followers share it.
#[derive(Debug, Default)]
pub(crate) struct Completion {
    /// The index of the group's first entry once the group is durable, or the error. `None` until
    /// then.
    outcome: Mutex<Option<Result<u64, Error>>>,
    completed: Condvar,
}

impl Completion {
    /// Waits until the group is written. Returns the index of its first entry.
    pub(crate) fn wait(&self) -> Result<u64, Error> {
        let mut outcome = self.outcome.lock();
        loop {
            if let Some(outcome) = &*outcome {
                return outcome.clone();
            }
            self.completed.wait(&mut outcome);
        }
    }

    /// Reports the result to all followers.
    pub(crate) fn complete(&self, outcome: &Result<u64, Error>) {
        *self.outcome.lock() = Some(outcome.clone());
        self.completed.notify_all();
    }
}

/// The task of an appender that has joined a group.
#[derive(Debug)]
pub(crate) enum Role {
    /// Take the group, write it, and report the result. The leader's own entries are the first.
    Leader,
    /// Wait for the leader. The follower's own entries begin `position` entries after the first.
    Follower { completion: Arc<Completion>, position: u64 },
}

impl GroupCommit {
    /// Creates an empty group. Two buffers alternate, and each reserves `capacity` bytes on first
    /// use.
    pub(crate) fn new(capacity: usize) -> GroupCommit {
        GroupCommit { open: Mutex::default(), taken: Condvar::new(), capacity }
    }

    /// True if entries that make a batch of `bytes` may join a group.
    pub(crate) fn accepts(bytes: u64) -> bool {
        bytes <= JOIN_BYTES_MAX
    }

    /// Adds entries to the open group, or waits for the next one if it is too full. By themselves,
    /// the entries would make a batch of `bytes`.
    pub(crate) fn join<T: AsRef<[u8]>>(&self, entries: &[T], bytes: u64) -> Role {
        // Hashing under the lock would delay other appenders, and the leader that takes the group.
        let digests: Vec<_> = entries.iter().map(|entry| Digest::of(entry.as_ref())).collect();
        let mut group = self.open.lock();
        while !group.has_space(bytes) {
            self.taken.wait(&mut group);
            if group.has_space(bytes) {
                // Taking a group wakes only one waiting appender. The new group may have space for
                // another.
                self.taken.notify_one();
            }
        }
        let position = u64::from(group.pending.count);
        group.pending.extend(entries, &digests, bytes, self.capacity);
        if position == 0 {
            return Role::Leader;
        }
        Role::Follower { completion: Arc::clone(&group.completion), position }
    }

    /// Swaps the open group's buffer with `pending`, whose entries have been written. Only the
    /// leader calls this, and it must complete the returned value to wake the followers.
    pub(crate) fn take(&self, pending: &mut GroupBuffer) -> Arc<Completion> {
        pending.clear();
        let mut group = self.open.lock();
        std::mem::swap(&mut group.pending, pending);
        let completion = std::mem::take(&mut group.completion);
        drop(group);
        self.taken.notify_one();
        completion
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    const FOLLOWERS: u32 = 5;

    /// Waits until the open group has `count` entries.
    fn await_entries(group_commit: &GroupCommit, count: u32) {
        while group_commit.open.lock().pending.count < count {
            thread::yield_now();
        }
    }

    fn join(group_commit: &GroupCommit, entry: &[u8]) -> Role {
        group_commit.join(&[entry], entry.len() as u64 + 56)
    }

    /// Lets five followers join while the leader waits for the writer. Returns what each follower
    /// learns.
    fn run_group(outcome: Result<u64, Error>) -> Vec<String> {
        let group_commit = GroupCommit::new(0);
        assert!(matches!(join(&group_commit, b"first"), Role::Leader));
        thread::scope(|scope| {
            let follow = || match join(&group_commit, b"entry") {
                Role::Follower { completion, position } => {
                    format!("{:?}", completion.wait().map(|first| first + position))
                }
                Role::Leader => panic!("a second leader"),
            };
            let followers: Vec<_> = (1..=FOLLOWERS)
                .map(|count| {
                    let follower = scope.spawn(follow);
                    await_entries(&group_commit, 1 + count);
                    follower
                })
                .collect();
            let mut pending = GroupBuffer::default();
            let completion = group_commit.take(&mut pending);
            assert_eq!(pending.count, 1 + FOLLOWERS);
            assert_eq!(group_commit.open.lock().pending.count, 0);
            completion.complete(&outcome);
            followers.into_iter().map(|follower| follower.join().unwrap()).collect()
        })
    }

    #[test]
    fn a_group_is_written_together_and_each_appender_learns_its_index() {
        let completed = run_group(Ok(100));
        assert_eq!(completed, ["Ok(101)", "Ok(102)", "Ok(103)", "Ok(104)", "Ok(105)"]);
    }

    #[test]
    fn a_failed_write_fails_every_appender_of_the_group() {
        assert_eq!(run_group(Err(Error::Poisoned)), ["Err(Poisoned)"; FOLLOWERS as usize]);
    }

    #[test]
    fn entries_that_do_not_fit_wait_for_the_next_group() {
        let group_commit = GroupCommit::new(0);
        let large = vec![7; JOIN_BYTES_MAX as usize];
        assert!(matches!(join(&group_commit, b"first"), Role::Leader));
        for _ in 1..GROUP_BYTES_MAX / JOIN_BYTES_MAX {
            assert!(matches!(join(&group_commit, &large), Role::Follower { .. }));
        }
        thread::scope(|scope| {
            let waiting: Vec<_> =
                (0..2).map(|_| scope.spawn(|| join(&group_commit, &large))).collect();
            let mut pending = GroupBuffer::default();
            group_commit.take(&mut pending).complete(&Ok(1));
            assert_eq!(u64::from(pending.count), GROUP_BYTES_MAX / JOIN_BYTES_MAX);
            let leads = |role: &Role| matches!(role, Role::Leader);
            let roles: Vec<Role> =
                waiting.into_iter().map(|waiting| waiting.join().unwrap()).collect();
            assert_eq!(roles.iter().filter(|role| leads(role)).count(), 1);
        });
    }
}
