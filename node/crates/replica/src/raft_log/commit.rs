//! The commit file, which lets a restarted member apply its log before it hears from a leader.
//!
//! Raft does not need it, so a missing, old or corrupt file only makes serializable reads staler
//! until there is a quorum. For the only voter, it also tells a damaged last write in the WAL from
//! one that a crash has interrupted. It is in the WAL's directory, so that every release removes or
//! quarantines it together with the entries.
//!
//! `FORMAT.md` has the layout.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Error, File, Open};
use revd_raft::{Index, Position, Term};

use super::vote::Identity;

/// One member's commit file. It is created by the first write, and reopened after an error.
#[derive(Debug)]
pub struct CommitFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    file: Option<Arc<dyn File>>,
}

const FILE_NAME: &str = "commit";

/// Whether a log that ends at `last` lacks the entry that the commit file names. The terms come
/// first, because a forced cluster may have a shorter log than its former cluster.
pub(crate) fn is_missing(commit: Position, last: Position) -> bool {
    (commit.term, commit.index) > (last.term, last.index)
}

impl CommitFile {
    /// Refers to the file of the member in `dir`.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, identity: Identity) -> Self {
        Self { disk, dir: dir.join(super::store::FOLDER), identity, file: None }
    }

    pub(crate) fn read(&self) -> Option<Position> {
        read(&*self.disk, &self.dir, self.identity)
    }

    /// Stores the position of a committed entry, so that it survives a crash of the process.
    ///
    /// # Errors
    /// An I/O error. The member can continue.
    pub fn write(&mut self, position: Position) -> Result<(), Error> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                let how = Open::either(Access::Buffered);
                let file = self.disk.open(&self.dir.join(FILE_NAME), how)?;
                self.disk.sync_dir(&self.dir)?;
                file
            }
        };
        file.write_at(&encode(position, self.identity), 0)?;
        self.file = Some(file);
        Ok(())
    }

    /// Makes the last write survive a power failure too.
    ///
    /// # Errors
    /// As [`CommitFile::write`].
    pub fn sync(&mut self) -> Result<(), Error> {
        let synced = self.file.as_ref().map_or(Ok(()), |file| file.sync_data());
        synced.inspect_err(|_| self.file = None)
    }
}

/// Reads the file in the directory `wal`.
pub(crate) fn read(disk: &dyn Disk, wal: &Path, identity: Identity) -> Option<Position> {
    let file = disk.open(&wal.join(FILE_NAME), Open::existing(Access::Read)).ok()?;
    let mut bytes = [0; 20];
    file.read_exact_at(&mut bytes, 0).ok()?;
    let [index, term] = [0, 1].map(|field| u64::from_le_bytes(bytes.as_chunks().0[field]));
    let position = Position::new(Index(index), Term(term));
    (encode(position, identity) == bytes).then_some(position)
}

fn encode(Position { index, term }: Position, identity: Identity) -> Vec<u8> {
    let fields = [index.0, term.0].map(u64::to_le_bytes).concat();
    let checksum = crc32fast::hash(&[&identity.owner()[..], &fields].concat());
    [&fields[..], &checksum.to_le_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use revd_disk::Sim;

    use super::*;

    #[test]
    fn only_an_intact_file_of_this_member_is_used() {
        let disk = Sim::new(1);
        disk.create_dir(Path::new("/d/wal")).unwrap();
        let of = |member| {
            CommitFile::new(
                Arc::new(disk.clone()),
                Path::new("/d"),
                Identity { cluster: 1, member },
            )
        };
        let (mut file, position) = (of(2), Position::new(Index(70), Term(3)));
        assert_eq!(file.read(), None);
        file.write(position).unwrap();
        file.sync().unwrap();
        disk.crash(1);
        assert_eq!((of(2).read(), of(3).read()), (Some(position), None));
        disk.damage(Path::new("/d/wal/commit"), 0, 1).unwrap();
        assert_eq!(of(2).read(), None);
    }
}
