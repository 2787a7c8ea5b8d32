//! What happens beside a member's event loop: evictions from the page cache, the reads that undo
//! them, and writes of the commit file.

use std::path::Path;
use std::sync::Arc;

use revd_replica::raft_log::commit::CommitFile;
use revd_replica::recovery::recover::TREE_FILE;
use revd_replica::{Fatal, Now};

use crate::lasting::Lasting;
use crate::member::DIR;
use crate::world::World;

impl World {
    pub(crate) fn tick_storage(&mut self, idx: usize, now: Now) -> Result<(), Fatal> {
        let (member, dir) = (&mut self.members[idx], Path::new(DIR));
        // The disk may be failing, and a member continues without either of these.
        if self.rng.permille(20) {
            let _ = member.disk.evict(&dir.join(TREE_FILE));
        }
        if self.rng.permille(20) {
            let mut file = CommitFile::new(Arc::new(member.disk.clone()), dir, member.identity());
            let _ = file.write(member.driver().machine.applied());
        }
        if member.lasting == Some(Lasting::HungDisk) {
            return Ok(());
        }
        let driver = member.driver_mut();
        let Some(job) = driver.machine.prefetch() else { return Ok(()) };
        self.totals.prefetches += 1;
        driver.machine.prefetched(job.run());
        driver.apply(Vec::new(), now)
    }
}
