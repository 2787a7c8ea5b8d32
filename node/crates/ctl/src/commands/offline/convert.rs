//! Reduces every kind of input to a database in etcd's format.
//!
//! ```text
//! revd directory ── copy ────┐
//! etcd directory ── import ──┼─► a revd member in the ── apply the WAL, ─► etcd's format
//! revd snapshot ─── restore ─┘   scratch directory       then back up
//! ```
//!
//! These steps are the server's own code, so the result is what the member would serve. They write
//! only to the scratch directory.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_bolt::Database;
use revd_disk::{Disk, Real};
use revd_etcd::NewCluster;
use revd_replica::peer_recovery;
use revd_replica::recover::TREE_FILE;
use revd_replica::recovery::stopped::{self, Stopped};
use revd_replica::{Identity, Member};
use revd_wal::End;

use super::input::{Input, Kind, Work, reworded};
use crate::output::terminal::note;

const CHUNK_BYTES: usize = 1 << 20;

/// Nothing in the scratch directory has to survive a crash.
pub(super) fn scratch_disk() -> Arc<dyn Disk> {
    Arc::new(Real::without_sync())
}

impl Input {
    /// The input in etcd's format.
    pub(super) fn database(&self, scratch: &Path) -> Work<Database> {
        if matches!(self.kind, Kind::EtcdFile) {
            return Ok(Database::open_path(self.file())?);
        }
        database_of(&mut self.member(scratch)?, scratch)
    }

    /// The input as a member that has applied its whole log.
    pub(super) fn member(&self, scratch: &Path) -> Work<Stopped> {
        self.replay(&self.copy(scratch)?)
    }

    /// Creates the files of a revd member with the input's data, and returns their directory.
    pub(super) fn copy(&self, scratch: &Path) -> Work<PathBuf> {
        let (disk, copy) = (scratch_disk(), scratch.join("copy"));
        match &self.kind {
            Kind::RevdDirectory { state, wal } => copy_member(state, wal, &copy)?,
            Kind::EtcdDirectory(from) => drop(revd_etcd::import(&disk, from, &copy, &mut drop)?),
            Kind::OwnFile | Kind::EtcdFile => {
                let identity = Identity { cluster: 1, member: 1 };
                let founders = vec![Member { id: identity.member, ..Member::default() }];
                let cluster =
                    NewCluster { identity, founders, bump: Some(0), skip_hash_check: false };
                revd_etcd::restore(&disk, self.file(), &copy, cluster, &mut drop)?;
            }
        }
        Ok(copy)
    }

    /// Applies the log of the member that [`Self::copy`] has created.
    pub(super) fn replay(&self, copy: &Path) -> Work<Stopped> {
        let member =
            stopped::replay(scratch_disk(), copy).map_err(|e| self.in_original(copy, &e))?;
        if member.fell_back {
            note("Note: the last write to the database is torn or corrupt; the WAL replaces it.");
        }
        if member.machine.members().iter().len() > 1 {
            note(format_args!(
                "Note: {} is one of several members. Another member may have newer writes, and \
                 the last entries of its WAL, which are included, may not have been committed.",
                self.path.display()
            ));
        }
        Ok(member)
    }

    /// Describes an error with the paths that the operator knows, instead of those in the copy.
    pub(super) fn in_original(
        &self,
        copy: &Path,
        error: &revd_replica::OpenError,
    ) -> std::io::Error {
        let text = match &self.kind {
            Kind::RevdDirectory { state, .. } => {
                let original = format!("the temporary copy of {}", state.display());
                error.to_string().replace(&*copy.to_string_lossy(), &original)
            }
            _ => error.to_string(),
        };
        reworded(error, text)
    }
}

fn copy_member(state: &Path, wal: &Path, copy: &Path) -> Work {
    if peer_recovery::is_under_way(&Real::new(), state)? {
        return Err("the member is recovering lost data from its peers; use another member".into());
    }
    // Unlike opening the copy, this reports a torn end, and names the original files in errors.
    if let End::Torn { segment, .. } = revd_wal::inspect(&Real::new(), wal, &mut drop)? {
        note(format_args!(
            "Note: the last write to {} is incomplete and is left out. After a crash that is \
             normal, and the write was never acknowledged.",
            segment.display()
        ));
    }
    let segments = wal.read_dir().map_err(|error| format!("{}: {error}", wal.display()))?;
    let mut files = ["vote", TREE_FILE].map(|name| (state.join(name), copy.join(name))).to_vec();
    for segment in segments {
        let name = segment?.file_name();
        files.extend(
            wal.join(&name).is_file().then(|| (wal.join(&name), copy.join("wal").join(name))),
        );
    }
    std::fs::create_dir_all(copy.join("wal"))?;
    for (from, to) in files {
        // Unlike `fs::copy`, this does not pass on the mode of a read-only backup.
        let copied = File::open(&from)
            .and_then(|mut original| std::io::copy(&mut original, &mut File::create(&to)?));
        copied.map_err(|error| {
            reworded(&error, format!("cannot copy {} to {}: {error}", from.display(), to.display()))
        })?;
    }
    Ok(())
}

/// The member's data in etcd's format.
pub(super) fn database_of(member: &mut Stopped, scratch: &Path) -> Work<Database> {
    let path = scratch.join("db");
    write_snapshot(member, false, &mut File::create(&path)?)?;
    Ok(Database::open_path(path)?)
}

/// Writes the snapshot that the member would send.
pub(super) fn write_snapshot(member: &mut Stopped, own_form: bool, file: &mut impl Write) -> Work {
    let source = member.machine.backup()?.ok_or("the member cannot create a snapshot")?;
    let mut write = |chunk: Vec<u8>| {
        file.write_all(&chunk)
            .map_err(|error| reworded(&error, format!("cannot write the snapshot: {error}")))
    };
    if own_form {
        let mut stream = source.stream();
        while let Some(chunk) = stream.next_chunk(CHUNK_BYTES)? {
            write(chunk)?;
        }
    } else {
        let mut backup = source.measure()?;
        while let Some(chunk) = backup.next_chunk(CHUNK_BYTES)? {
            write(chunk)?;
        }
    }
    Ok(())
}
