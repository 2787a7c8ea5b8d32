//! `snapshot status` and `hashkv`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use revd_bolt::Database;
use revd_etcd::numbers::{self, KeyHash};
use serde_json::json;

use super::input::{Access, Input, Kind, Work, with_spinner};
use super::{WalDir, only_path};
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::output::{Format, Output, text};

/// Print the hash, revision, number of keys and size of a snapshot or a stopped data directory
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  revctl snapshot status backup.db -w table\n  \
                        revctl snapshot status /var/lib/etcd")]
pub(crate) struct Status {
    /// The snapshot or data directory
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    wal: WalDir,
}

/// Print the hash of the key history in a snapshot or a stopped data directory
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  revctl hashkv backup.db\n  \
                        revctl hashkv /var/lib/etcd --rev 1200")]
pub(crate) struct Hashkv {
    /// The snapshot or data directory
    path: PathBuf,
    /// The last revision to hash; 0 for the latest
    #[arg(long, default_value_t = 0)]
    rev: i64,
    #[command(flatten)]
    wal: WalDir,
}

impl Status {
    pub(super) async fn run(self, out: &mut Output, timeout: Duration) -> Outcome {
        let path = only_path("snapshot status", &self.paths)?;
        let compute = |file: &Database| {
            Ok((numbers::status(file)?, file.size(), numbers::storage_version(file)?))
        };
        let ((status, size, version), verified) =
            read(path, self.wal.access(timeout), compute).await?;
        let numbers::Status { hash, revision, live_keys: keys, .. } = status;
        match out.format {
            Format::Simple | Format::Table => {
                let header = ["hash", "revision", "total keys", "total size", "version"];
                let numbers = [format!("{hash:x}"), revision.to_string(), keys.to_string()];
                out.rows(&header, &[[&numbers[..], &[text::size(size), version]].concat()])?;
            }
            Format::Json => out.json(&json!({
                "hash": hash, "revision": revision, "totalKey": keys, "totalSize": size,
                "version": version,
            }))?,
            Format::Fields => {
                out.field("Hash", hash)?;
                out.field("Revision", revision)?;
                out.field("Keys", keys)?;
                out.field("Size", size)?;
                out.field("Version", version)?;
            }
            Format::Protobuf => return Err(out.unsupported()),
        }
        verified
    }
}

impl Hashkv {
    pub(super) async fn run(self, out: &mut Output, timeout: Duration) -> Outcome {
        let requested = self.rev;
        let compute = move |file: &Database| numbers::hash_keys(file, requested);
        let (KeyHash { hash, revision, compacted }, verified) =
            read(&self.path, self.wal.access(timeout), compute).await?;
        match out.format {
            Format::Simple | Format::Table => {
                let row = vec![hash.to_string(), revision.to_string(), compacted.to_string()];
                out.rows(&["hash", "hash revision", "compact revision"], &[row])?;
            }
            Format::Json => out.json(&json!({
                "hash": hash, "hashRevision": revision, "compactRevision": compacted,
            }))?,
            Format::Fields => {
                out.field("Hash", hash)?;
                out.field("Hash revision", revision)?;
                out.field("Compact revision", compacted)?;
            }
            Format::Protobuf => return Err(out.unsupported()),
        }
        verified
    }
}

/// Computes a result from the input in etcd's format. Also returns whether the input passed its
/// hash check, because the result is worth printing even if it did not.
async fn read<T: Send + 'static>(
    path: &Path,
    access: Access<'_>,
    compute: impl FnOnce(&Database) -> Work<T> + Send + 'static,
) -> Outcome<(T, Outcome)> {
    let input = Input::open(path, access).await?;
    let scratch = input.scratch()?;
    let work = |input: &Input, scratch: &Path| {
        let database = input.database(scratch)?;
        let result = compute(&database)?;
        let verified = match input.kind {
            Kind::EtcdFile => verify_file(input, &database).map(drop),
            _ => Ok(()),
        };
        let corrupt = |error| Failure::error(format!("{}: {error}", input.path.display()));
        Ok((result, verified.map_err(corrupt)))
    };
    with_spinner("Reading", input.read(&scratch, work)).await
}

/// Verifies a file against its trailing hash. Returns false, with a note, if it has none.
pub(super) fn verify_file(input: &Input, database: &Database) -> Work<bool> {
    match database.verify() {
        Ok(()) => Ok(true),
        // A database consists of whole pages, so any other length is a truncated hash.
        Err(revd_bolt::Error::NoHash) if !input.file().metadata()?.len().is_multiple_of(512) => {
            Err("its hash is truncated; copy it again".into())
        }
        Err(revd_bolt::Error::NoHash) => {
            note_missing_hash(&input.path);
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn note_missing_hash(path: &Path) {
    note(format_args!(
        "Note: {} has no hash that could verify it. If it is etcd's database file, it lacks the \
         writes that are only in the WAL; name the data directory to include them.",
        path.display()
    ));
}
