//! Restores a snapshot in revd's native format: a file that contains the same byte stream that a
//! leader sends to a follower as a Raft snapshot.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, File, Open};
use revd_mvcc::store::{
    ChunkError, ImportError, SNAPSHOT_HEADER_BYTES, snapshot_chunk_len, snapshot_revision,
};
use revd_replica::{Beginning, NewMember, OpenError};

use crate::{Error, NewCluster, RestoreHandle, position};

/// The first bytes of a native snapshot.
const MAGIC: &[u8] = b"revdsnap";

pub(crate) fn is_native(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    let mut found = [0; MAGIC.len()];
    let read = disk.open(path, Open::read())?.read_at(&mut found, 0)?;
    Ok(found[..read] == *MAGIC)
}

/// Reads the chunk at this offset. The caller verifies it, and finds out if it is truncated.
fn read_chunk(file: &dyn File, at: u64) -> Result<Vec<u8>, OpenError> {
    let mut header = [0; SNAPSHOT_HEADER_BYTES];
    let read = file.read_at(&mut header, at)?;
    let needed = snapshot_chunk_len(&header[..read]).map_err(ImportError::from)?;
    let mut chunk = vec![0; needed.min(file.len()?.saturating_sub(at) as usize)];
    file.read_exact_at(&mut chunk, at)?;
    Ok(chunk)
}

pub(crate) fn revision(disk: &dyn Disk, snapshot: &Path) -> Result<i64, Error> {
    let first = read_chunk(&*disk.open(snapshot, Open::read())?, 0)?;
    let corrupt =
        |error: ChunkError| Error::Snapshot { path: snapshot.into(), error: error.into() };
    snapshot_revision(&first).map_err(corrupt)
}

pub(crate) fn restore(
    disk: &Arc<dyn Disk>,
    snapshot: &Path,
    dir: &Path,
    cluster: NewCluster,
    handle: &RestoreHandle,
) -> Result<(), Error> {
    let (file, mut at) = (disk.open(snapshot, Open::read())?, 0);
    let len = file.len()?;
    let mut next = || -> Result<Option<Vec<u8>>, OpenError> {
        if at == len {
            return Ok(None);
        }
        let chunk = read_chunk(&*file, at)?;
        at += chunk.len() as u64;
        // A cancellation ends the input early, and is reported below.
        Ok(handle.advance(chunk.len()).is_ok().then_some(chunk))
    };
    let begun = NewMember::begin_with(Arc::clone(disk), dir, cluster.identity, &mut next);
    handle.advance(0)?;
    let (mut member, mut compactions) = begun.map_err(|error| match error {
        OpenError::Fill(
            error @ (ImportError::Chunk(_)
            | ImportError::Record { .. }
            | ImportError::Unfinished { .. }),
        ) => Error::Snapshot { path: snapshot.to_owned(), error },
        other => other.into(),
    })?;
    if let Some(bump) = cluster.bump.filter(|bump| *bump > 0) {
        let last = member.keys().revision().max(compactions.scheduled.unwrap_or(0));
        compactions.scheduled = Some(last.saturating_add_unsigned(bump));
    }
    let (applied, members) = (position(1, 1), cluster.founders);
    let steps_back = cluster.bump.is_none();
    let beginning = Beginning { applied, members, compactions, steps_back, ..Beginning::default() };
    Ok(member.log(beginning)?.finish(revd_raft::HardState::default())?)
}
