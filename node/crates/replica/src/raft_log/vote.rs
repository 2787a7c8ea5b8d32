//! The vote file: a member's identity, its current term, and its vote in that term.
//!
//! A vote must never be lost, so the file is small, holds two copies, and is written in place.
//!
//! `FORMAT.md` has the layout.
//!
//! A change writes copy 1, syncs, writes copy 2, and syncs again. Only then is it acknowledged.
//! Opening uses the valid copy with the higher sequence. There are two reasons why only one copy
//! may be valid, and both are safe:
//!
//! - Power failed while the other copy was being written. Then either the change was never
//!   acknowledged, or the valid copy has it.
//! - The other copy was corrupted later. Then the valid copy has the same record.
//!
//! If neither copy is valid, the member could vote twice in one term, so it must rejoin the cluster
//! under a new id.
//!
//! Both copies hold the same record to guard against bit rot. If changes alternated between the two
//! blocks, a corrupt newest record would look like a torn write. The older record would then be
//! used, and a vote would be forgotten.
//!
//! The identity's checksum has the same offset in every format. If it does not match, the identity
//! is corrupt, whatever its format field says, and is restored from one of its copies. Opening a
//! file that has no copies of the identity adds them.
//!
//! The bytes read at open may not be on disk yet: the page cache also returns what an earlier
//! process wrote but could not sync. Opening therefore rewrites both copies before the member
//! relies on the record, starting with the copy that the record was not taken from.
//!
//! The vote file is created under a temporary name and then renamed. Bootstrap creates it last, so
//! a directory with a vote file is complete.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, BLOCK, Buffer, Disk, File, Open};
use revd_raft::{HardState, NodeId, Term};

use crate::error::OpenError;
use crate::planted::{Bug, planted};

/// The name of the vote file in the data directory.
pub const FILE_NAME: &str = "vote";

const MAGIC: &[u8; 8] = b"revdvote";
const FORMAT: u32 = 1;
const IDENTITY_BYTES: usize = 28;
const RECORD_BYTES: usize = 32;
/// The offset of the identity's copy in a record's block.
const IDENTITY_COPY_OFFSET: usize = 2_048;
/// The length of the file. Any other length means corruption.
const FILE_BYTES: usize = 3 * BLOCK;

/// The cluster and the member that own a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster id, fixed at bootstrap.
    pub cluster: u64,
    /// The member id, fixed when the member was added.
    pub member: u64,
}

impl Identity {
    /// The owner id that is written into the WAL and the tree, so that files of different members
    /// are never mixed up.
    pub fn owner(self) -> [u8; 16] {
        let mut owner = [0; 16];
        owner[..8].copy_from_slice(&self.cluster.to_le_bytes());
        owner[8..].copy_from_slice(&self.member.to_le_bytes());
        owner
    }
}

/// The open vote file.
#[derive(Debug)]
pub struct VoteFile {
    file: Arc<dyn File>,
    identity: Identity,
    sequence: u64,
    state: HardState,
}

impl VoteFile {
    /// Creates the file. On return, it is durable under its final name.
    ///
    /// # Errors
    /// An I/O error.
    pub fn create(
        disk: &dyn Disk,
        dir: &Path,
        identity: Identity,
        state: HardState,
    ) -> Result<Self, OpenError> {
        let temporary = dir.join("vote.new");
        if disk.exists(&temporary)? {
            disk.remove(&temporary)?;
        }
        let file = disk.open(&temporary, Open::new_file(Access::Direct))?;
        let mut vote = Self { file, identity, sequence: 0, state };
        vote.write_block(0, &identity_block(identity))?;
        vote.store(state)?;
        vote.file.sync_data()?;
        disk.rename(&temporary, &dir.join(FILE_NAME))?;
        disk.sync_dir(dir)?;
        Ok(vote)
    }

    /// Opens the file, reads the term and vote, and rewrites them to make sure that they are
    /// durable.
    ///
    /// # Errors
    /// [`OpenError::Corrupt`] if all copies of the identity, or both copies of the record, are
    /// corrupt; or an I/O error.
    pub fn open(disk: &dyn Disk, dir: &Path) -> Result<Self, OpenError> {
        let path = dir.join(FILE_NAME);
        let file = disk.open(&path, Open::existing(Access::Direct))?;
        let Contents { identity, is_identity_intact, sequence, state, newest } =
            Contents::read(&*file, &path)?;
        let mut vote = Self { file, identity, sequence, state };
        vote.write(state, [3 - newest, newest])?;
        if !is_identity_intact {
            vote.write_block(0, &identity_block(identity))?;
        }
        Ok(vote)
    }

    /// Reads the identity and writes nothing, so the member may be running.
    ///
    /// # Errors
    /// As [`VoteFile::open`].
    pub fn read_identity(disk: &dyn Disk, dir: &Path) -> Result<Identity, OpenError> {
        let path = dir.join(FILE_NAME);
        Ok(Contents::read(&*disk.open(&path, Open::read())?, &path)?.identity)
    }

    /// The identity of the member.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The term and vote that were stored last.
    pub fn state(&self) -> HardState {
        self.state
    }

    /// Persists a new term or vote.
    ///
    /// # Errors
    /// An I/O error. The change is then not acknowledged, and the member must stop.
    pub fn store(&mut self, state: HardState) -> Result<(), revd_disk::Error> {
        assert!(
            state.term >= self.state.term,
            "the term must not decrease: new term {}, stored term {}",
            state.term.0,
            self.state.term.0
        );
        if state.vote.is_none() || !planted(Bug::ForgetVote) {
            self.write(state, [1, 2])?;
        }
        self.state = state;
        Ok(())
    }

    /// Writes both copies of the record in the given order.
    fn write(&mut self, state: HardState, order: [usize; 2]) -> Result<(), revd_disk::Error> {
        self.sequence += 1;
        let mut block = record_block(self.sequence, state, self.identity.member);
        let identity = &identity_block(self.identity)[..IDENTITY_BYTES + 4];
        block[IDENTITY_COPY_OFFSET..][..identity.len()].copy_from_slice(identity);
        order.into_iter().try_for_each(|copy| self.write_block(copy, &block))
    }

    /// Writes one block. When this returns, the block is durable.
    fn write_block(&self, number: usize, bytes: &[u8; BLOCK]) -> Result<(), revd_disk::Error> {
        let mut block = Buffer::with_capacity(BLOCK);
        block.extend_from_slice(bytes);
        self.file.write_at(&block, (number * BLOCK) as u64)?;
        if !self.file.is_direct() {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

/// What the valid copies in a vote file hold.
struct Contents {
    identity: Identity,
    /// False if the identity was taken from one of its copies.
    is_identity_intact: bool,
    sequence: u64,
    state: HardState,
    /// The block from which the record was taken.
    newest: usize,
}

impl Contents {
    fn read(file: &dyn File, path: &Path) -> Result<Self, OpenError> {
        let mut bytes = Buffer::zeroed(FILE_BYTES);
        if file.len()? != FILE_BYTES as u64 {
            return Err(corrupt(path, "the file has the wrong length"));
        }
        file.read_exact_at(&mut bytes, 0)?;
        let copies = [0, BLOCK + IDENTITY_COPY_OFFSET, 2 * BLOCK + IDENTITY_COPY_OFFSET];
        let intact =
            copies.into_iter().find(|&at| has_valid_checksum(&bytes[at..], IDENTITY_BYTES));
        let identity = read_identity(path, &bytes[intact.unwrap_or(0)..])?;
        let newest = [1, 2]
            .into_iter()
            .filter_map(|n| Some((read_record(&bytes[n * BLOCK..], identity.member)?, n)))
            .max_by_key(|((sequence, _), _)| *sequence);
        let Some(((sequence, state), newest)) = newest else {
            return Err(corrupt(
                path,
                "neither copy of the vote is valid; this member must join again under a new id",
            ));
        };
        Ok(Self { identity, is_identity_intact: intact == Some(0), sequence, state, newest })
    }
}

fn identity_block(identity: Identity) -> [u8; BLOCK] {
    let mut block = [0; BLOCK];
    block[..8].copy_from_slice(MAGIC);
    block[8..12].copy_from_slice(&FORMAT.to_le_bytes());
    block[12..20].copy_from_slice(&identity.cluster.to_le_bytes());
    block[20..28].copy_from_slice(&identity.member.to_le_bytes());
    write_checksum(&mut block, IDENTITY_BYTES);
    block
}

fn record_block(sequence: u64, state: HardState, member: u64) -> [u8; BLOCK] {
    let mut block = [0; BLOCK];
    block[..8].copy_from_slice(&sequence.to_le_bytes());
    block[8..16].copy_from_slice(&state.term.0.to_le_bytes());
    block[16..24].copy_from_slice(&state.vote.map_or(0, |id| id.0).to_le_bytes());
    block[24..32].copy_from_slice(&member.to_le_bytes());
    write_checksum(&mut block, RECORD_BYTES);
    block
}

fn write_checksum(block: &mut [u8], length: usize) {
    let sum = crc32fast::hash(&block[..length]);
    block[length..length + 4].copy_from_slice(&sum.to_le_bytes());
}

fn has_valid_checksum(block: &[u8], length: usize) -> bool {
    block[length..length + 4] == crc32fast::hash(&block[..length]).to_le_bytes()
}

fn read_identity(path: &Path, block: &[u8]) -> Result<Identity, OpenError> {
    if &block[..8] != MAGIC {
        return Err(corrupt(path, "it is not a vote file"));
    }
    if !has_valid_checksum(block, IDENTITY_BYTES) {
        return Err(corrupt(path, "the identity checksum does not match"));
    }
    let format = u32::from_le_bytes(block[8..12].try_into().expect("the slice is 4 bytes long"));
    if format != FORMAT {
        return Err(OpenError::Format { path: path.to_owned(), found: format, known: FORMAT });
    }
    Ok(Identity { cluster: read_u64(block, 12), member: read_u64(block, 20) })
}

/// The record in this copy, if the copy is intact and belongs to this member.
fn read_record(block: &[u8], member: u64) -> Option<(u64, HardState)> {
    if !has_valid_checksum(block, RECORD_BYTES) || read_u64(block, 24) != member {
        return None;
    }
    let vote = Some(read_u64(block, 16)).filter(|&id| id != 0).map(NodeId);
    Some((read_u64(block, 0), HardState { term: Term(read_u64(block, 8)), vote }))
}

fn read_u64(block: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(block[at..at + 8].try_into().expect("the slice is 8 bytes long"))
}

fn corrupt(path: &Path, what: &str) -> OpenError {
    OpenError::Corrupt { path: PathBuf::from(path), what: what.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use revd_disk::{Effect, Fault, Operation, Sim};

    const IDENTITY: Identity = Identity { cluster: 7, member: 9 };

    fn state(term: u64, vote: u64) -> HardState {
        HardState { term: Term(term), vote: Some(vote).filter(|&v| v != 0).map(NodeId) }
    }

    fn fresh() -> Sim {
        let disk = Sim::new(1);
        disk.create_dir(Path::new("d")).unwrap();
        VoteFile::create(&disk, Path::new("d"), IDENTITY, state(1, 0)).unwrap();
        disk
    }

    #[test]
    fn the_stored_state_survives_reopening() {
        let disk = fresh();
        let mut vote = VoteFile::open(&disk, Path::new("d")).unwrap();
        assert_eq!((vote.identity(), vote.state()), (IDENTITY, state(1, 0)));
        vote.store(state(2, 9)).unwrap();
        vote.store(state(5, 0)).unwrap();
        drop(vote);
        assert_eq!(VoteFile::open(&disk, Path::new("d")).unwrap().state(), state(5, 0));
    }

    #[test]
    fn any_single_bit_flip_is_harmless() {
        let disk = fresh();
        VoteFile::open(&disk, Path::new("d")).unwrap().store(state(2, 9)).unwrap();
        let path = Path::new("d/vote");
        let raw = disk.open(path, Open::existing(Access::Buffered));
        let raw = raw.unwrap();
        let mut errors = 0;
        for offset in (0..64).chain(4096..4160).chain(8192..8256) {
            for bit in 0..8 {
                // Each open rewrites the copies, so read the byte again.
                let mut byte = [0];
                raw.read_exact_at(&mut byte, offset).unwrap();
                raw.write_at(&[byte[0] ^ (1 << bit)], offset).unwrap();
                match VoteFile::open(&disk, Path::new("d")) {
                    Ok(vote) => assert_eq!(vote.state(), state(2, 9), "bit {bit} of {offset}"),
                    Err(_) => errors += 1,
                }
                raw.write_at(&byte, offset).unwrap();
            }
        }
        assert_eq!(errors, 0, "every field has a redundant copy");
    }

    /// A vote file in the earlier layout, without copies of the identity.
    fn without_copies_of_the_identity() -> Sim {
        let disk = fresh();
        let raw = disk.open(Path::new("d/vote"), Open::existing(Access::Buffered)).unwrap();
        for block in [1, 2] {
            raw.write_at(&[0; IDENTITY_BYTES + 4], (block * BLOCK + IDENTITY_COPY_OFFSET) as u64)
                .unwrap();
        }
        disk
    }

    #[test]
    fn a_corrupt_identity_is_restored_from_its_copies() {
        for is_old in [false, true] {
            let disk = if is_old { without_copies_of_the_identity() } else { fresh() };
            if is_old {
                VoteFile::open(&disk, Path::new("d")).unwrap();
            }
            let raw = disk.open(Path::new("d/vote"), Open::existing(Access::Buffered)).unwrap();
            // The format field now names another format.
            raw.write_at(&[0x80], 9).unwrap();
            assert_eq!(VoteFile::open(&disk, Path::new("d")).unwrap().identity(), IDENTITY);
            let mut block = [0; BLOCK];
            raw.read_exact_at(&mut block, 0).unwrap();
            assert_eq!(block, identity_block(IDENTITY), "the identity is rewritten");
        }
        let disk = without_copies_of_the_identity();
        let raw = disk.open(Path::new("d/vote"), Open::existing(Access::Buffered)).unwrap();
        raw.write_at(&[0x80], 9).unwrap();
        let error = VoteFile::open(&disk, Path::new("d")).unwrap_err();
        assert!(matches!(error, OpenError::Corrupt { .. }), "{error}");
    }

    #[test]
    fn a_newer_format_is_not_reported_as_corruption() {
        let disk = fresh();
        let mut block = identity_block(IDENTITY);
        block[8] = 2;
        write_checksum(&mut block, IDENTITY_BYTES);
        let raw = disk.open(Path::new("d/vote"), Open::existing(Access::Buffered)).unwrap();
        raw.write_at(&block, 0).unwrap();
        let error = VoteFile::open(&disk, Path::new("d")).unwrap_err();
        assert!(matches!(error, OpenError::Format { found: 2, .. }), "{error}");
    }

    #[test]
    fn opening_fails_if_both_copies_are_corrupt() {
        let disk = fresh();
        let open = Open::existing(Access::Buffered);
        let raw = disk.open(Path::new("d/vote"), open).unwrap();
        raw.write_at(&[0xff], 4096).unwrap();
        assert!(VoteFile::open(&disk, Path::new("d")).is_ok(), "opening repairs the copy");
        raw.write_at(&[0xff], 8192).unwrap();
        assert!(VoteFile::open(&disk, Path::new("d")).is_ok());
        raw.write_at(&[0xff], 4096).unwrap();
        raw.write_at(&[0xff], 8192).unwrap();
        let error = VoteFile::open(&disk, Path::new("d")).unwrap_err();
        assert!(error.to_string().contains("join again"), "{error}");
    }

    #[test]
    fn a_crash_leaves_the_old_vote_or_the_new() {
        for point in 0..40 {
            for subset in 0..8 {
                let disk = fresh();
                let mut vote = VoteFile::open(&disk, Path::new("d")).unwrap();
                vote.store(state(2, 9)).unwrap();
                disk.crash_at(disk.operations() + point);
                let acknowledged = vote.store(state(3, 4)).is_ok();
                drop(vote);
                disk.recover(subset);
                let found = VoteFile::open(&disk, Path::new("d")).unwrap().state();
                let allowed = found == state(3, 4) || (!acknowledged && found == state(2, 9));
                assert!(allowed, "point {point}, subset {subset}: {found:?}");
            }
        }
    }
    #[test]
    fn the_state_read_at_open_survives_a_power_loss() {
        for subset in 0..16 {
            let disk = fresh();
            disk.refuse_direct();
            let mut vote = VoteFile::open(&disk, Path::new("d")).unwrap();
            disk.inject(Fault::new(Operation::Sync, Effect::Io));
            assert!(vote.store(state(2, 9)).is_err());
            // The process exits without a sync. The next process still sees its writes in the page
            // cache.
            drop(vote);
            disk.kill();
            let read = VoteFile::open(&disk, Path::new("d")).unwrap().state();
            disk.crash(subset);
            let found = VoteFile::open(&disk, Path::new("d")).unwrap().state();
            assert_eq!(found, read, "subset {subset}");
        }
    }
}
