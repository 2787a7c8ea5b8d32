//! Converts a data directory to the current layout at startup: imports an etcd member's data, or
//! upgrades the flat layout of an earlier release.

#![expect(clippy::result_large_err, reason = "`StartError` is public, and a start fails once")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use revd_etcd::{Directory, ImportReport, Progress};
use revd_member::peer::Origin;
use revd_net::fields::took;
use revd_replica::OpenError;
use revd_replica::raft_log::vote::VoteFile;
use revd_replica::recovery::import;

use super::blocking;
use super::error::StartError;
use super::ports::Ports;
use crate::bootstrap::{Contents, DataDir, DirectoryError, Layout};
use crate::config::Config;

/// How often the progress of an import is logged.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Converts the directory if needed. Returns the directory with the member's files, or `None` if
/// there is no member yet.
///
/// # Errors
/// [`StartError`]
pub(super) async fn convert(
    config: &Config,
    directory: &DataDir,
    ports: &Ports,
) -> Result<Option<PathBuf>, StartError> {
    let (layout, contents) = (directory.layout().clone(), directory.contents());
    match contents {
        Contents::Empty => return Ok(None),
        // Fail before the import, after which etcd could no longer start on this directory.
        Contents::Etcd if config.follow.is_some() => {
            return Err(StartError::FollowWithOwnData { path: layout.root().to_owned() });
        }
        Contents::Etcd => ports.set_startup_step("importing the data of an etcd member"),
        _ if config.discovery.is_some() => {
            tracing::warn!("ignoring discovery: the member is already initialized");
        }
        _ => {}
    }
    let etcd = Directory::new(layout.root(), config.wal_dir.as_deref());
    let etcd = etcd.with_max_learners(config.reloadable.max_learners);
    let converted = blocking::run_to_completion(move || {
        let _etcd_lock = layout.lock_etcd()?;
        match contents {
            Contents::Etcd => import(&layout, &etcd)?,
            Contents::Flat => check_etcd_files_are_unchanged(&layout, &etcd)?,
            _ => {}
        }
        Ok(Some(layout.resume(contents)?))
    });
    converted.await?
}

fn import(layout: &Layout, etcd: &Directory) -> Result<(), StartError> {
    let started = Instant::now();
    tracing::info!(
        "data-dir" = %layout.root().display(),
        "found the data of an etcd member; importing it"
    );
    let failed = |error| StartError::Etcd { path: layout.root().to_owned(), error };
    let staging = layout.begin_import(true)?;
    let imported = copy(layout, etcd, &staging).map_err(failed)?;
    let origin = imported_origin(layout, &staging).map_err(|error| failed(error.into()))?;
    layout.commit_import(origin)?;
    let ImportReport { identity, applied, last, has_v2_keys, .. } = imported;
    tracing::info!(
        "local-member-id" = %format_args!("{:x}", identity.member),
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "applied-index" = applied,
        "last-index" = last,
        took = took(started.elapsed()),
        "imported the data of the etcd member"
    );
    tracing::info!("etcd's files are kept in member/etcd-before-revd for `revd revert-to-etcd`");
    if has_v2_keys {
        tracing::info!("imported v2 keys; set --enable-v2 to serve them");
    }
    Ok(())
}

fn copy(layout: &Layout, etcd: &Directory, to: &Path) -> Result<ImportReport, revd_etcd::Error> {
    let mut next = Instant::now() + PROGRESS_INTERVAL;
    revd_etcd::import(layout.disk(), etcd, to, &mut |progress| {
        if Instant::now() < next {
            return;
        }
        next = Instant::now() + PROGRESS_INTERVAL;
        match progress {
            Progress::Records(records) => tracing::info!(records, "importing the key history"),
            Progress::Entries(entries) => tracing::info!(entries, "importing the WAL"),
        }
    })
}

fn imported_origin(layout: &Layout, staging: &Path) -> Result<Origin, OpenError> {
    if has_seen_election(layout, staging)? {
        return Ok(Origin::Etcd);
    }
    import::fingerprint(layout.disk().clone(), staging).map(Origin::Snapshot)
}

/// Whether the member in `dir` has left the term in which a restore leaves it.
pub(super) fn has_seen_election(layout: &Layout, dir: &Path) -> Result<bool, OpenError> {
    let term = VoteFile::open(&**layout.disk(), dir)?.state().term;
    Ok(term.0 > 1)
}

/// In the flat layout, etcd's files stay in `member` after the import. Moving them aside must not
/// hide that etcd has run on them since, or that the operator has restored a snapshot there.
fn check_etcd_files_are_unchanged(layout: &Layout, etcd: &Directory) -> Result<(), StartError> {
    let path = layout.root().to_owned();
    let failed = |error| StartError::Etcd { path: path.clone(), error };
    if !layout.has_etcd_database().map_err(|error| failed(error.into()))? {
        return Ok(());
    }
    let has_unused_wal = layout.has_unused_etcd_wal().map_err(|error| failed(error.into()))?;
    if is_restored_again(&path, has_unused_wal) {
        return Err(DirectoryError::RestoredAfterImport(path).into());
    }
    match revd_etcd::has_changed_since_import(layout.disk(), etcd, &path).map_err(failed)? {
        true => Err(StartError::EtcdWentOn { path }),
        false => Ok(()),
    }
}

/// Whether a snapshot was restored into `member` after the import. The import marker records only
/// where etcd's WAL ended, which misses two cases: every restore ends at the same position in term
/// 1, and with `--wal-dir` the restored WAL is not the one that is read. Only the database's
/// modification time reveals those.
fn is_restored_again(root: &Path, has_unused_wal: bool) -> bool {
    let (mark, database) = (root.join(revd_etcd::MARK), root.join("member/snap/db"));
    let modified = |path: &Path| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    let is_term_1 = std::fs::read_to_string(&mark).is_ok_and(|text| text.ends_with(" term 1\n"));
    (is_term_1 || has_unused_wal) && modified(&database) > modified(&mark)
}
