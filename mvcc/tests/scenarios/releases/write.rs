//! Writes a `Db` and a Raft member. `tools/record-release` builds this file against a release, so
//! it uses only what 0.1.3 has.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use revd_mvcc::db::{Db, Options, Retention};
use revd_raft::NodeId;
use revd_raft::storage::{Driver, StateMachine};

/// The concatenation of all commands.
pub(super) struct Text(Vec<u8>);

impl StateMachine for Text {
    type Response = Vec<u8>;

    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.0.extend(command);
        self.0.clone()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.0 = snapshot.to_vec();
        Ok(())
    }
}

pub(super) fn open_db(dir: &Path) -> Db {
    Db::open_with(dir.join("db"), Options::default().retention(Retention::Manual)).unwrap()
}

/// Opens the member, appends a command, and returns the resulting text.
pub(super) fn append(dir: &Path, command: &'static str) -> Vec<u8> {
    let mut member = Driver::open(dir.join("raft"), NodeId(1), [NodeId(1)], Text(vec![])).unwrap();
    let mut request = None;
    loop {
        request = request.or_else(|| member.propose(command).ok());
        member.tick();
        for (_, outcome) in member.run(|_, _| {}).unwrap() {
            if let revd_raft::storage::Outcome::Applied(text) = outcome {
                return text;
            }
        }
    }
}

/// Returns the store open, so that its last writes are only in the WAL.
pub(super) fn write(dir: &Path) -> Db {
    let db = open_db(dir);
    for value in ["first", "second", "third"] {
        db.put("k", value).unwrap();
    }
    db.compact(3).unwrap();
    db.put("large", "v".repeat(100_000)).unwrap();
    db.put("deleted", "v").unwrap();
    // A lease that outlives the fixture, even where it expires while the store is closed.
    let lease = db.grant_lease(Duration::from_secs(4_000_000_000)).unwrap();
    db.put_with_lease("leased", "v", lease).unwrap();
    drop(db);

    let db = open_db(dir);
    db.delete("deleted").unwrap();
    db.put("k", "fourth").unwrap();
    for command in ["a", "b"] {
        append(dir, command);
    }
    db
}
