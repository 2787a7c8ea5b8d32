//! etcdutl's `defrag` and `migrate`, which concern etcd's database file. revd has no such file.

use std::io::Write;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use revd_bolt::{Database, Layout};
use revd_etcd::numbers;
use revd_files::PartialFile;

use super::input::{Access, ETCD_DATABASE, Input, Kind, Work, in_background, with_spinner};
use crate::commands::cluster::arguments::reject_surplus;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;

const WRITE_BYTES: usize = 1 << 20;

/// bbolt's limits.
const KEY_BYTES_MAX: usize = 32_768;
const VALUE_BYTES_MAX: usize = (1 << 31) - 2;

/// Remove the free pages from a stopped etcd's database. revd needs no defragmentation
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  etcdutl defrag --data-dir /var/lib/etcd")]
pub(super) struct Defrag {
    /// The data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[arg(hide = true)]
    surplus: Vec<PathBuf>,
}

/// Check that a stopped etcd's database has a storage version. Changing it needs etcd's own etcdutl
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  etcdutl migrate --data-dir /var/lib/etcd --target-version 3.7"
)]
pub(super) struct Migrate {
    /// The data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The storage version; 3.5 or later
    #[arg(long, value_name = "X.Y")]
    target_version: String,
    /// Has no effect
    #[arg(long = "force")]
    _force: bool,
}

/// Locks a data directory. Returns whether it is etcd's.
async fn open(data_dir: &Path, access: Access<'_>) -> Outcome<(Input, bool)> {
    let input = Input::open(data_dir, access).await?;
    if !input.is_directory() {
        return Err(Failure::error(format!("{} is not a directory", data_dir.display())));
    }
    let is_etcd = matches!(input.kind, Kind::EtcdDirectory(_));
    Ok((input, is_etcd))
}

impl Defrag {
    pub(super) async fn run(self, timeout: Duration) -> Outcome {
        reject_surplus(&self.surplus)?;
        let access = Access { timeout, is_exclusive: true, ..Access::default() };
        let (_locked, is_etcd) = open(&self.data_dir, access).await?;
        if !is_etcd {
            let name = self.data_dir.display();
            note(format_args!(
                "{name} is unchanged: revd returns free space while it runs. To erase \
                 compacted values, run `revctl defrag` at the running member."
            ));
            return Ok(());
        }
        let path = self.data_dir.join(ETCD_DATABASE);
        let defragmented = with_spinner("Defragmenting", defragment(&path)).await;
        defragmented
            .map_err(|why| Failure::error(format!("cannot defragment {}: {why}", path.display())))
    }
}

/// Replaces the database by a verified copy of its records.
async fn defragment(path: &Path) -> Work {
    if cfg!(target_endian = "big") {
        return Err("this machine is big-endian; use etcd's own etcdutl".into());
    }
    let (source, original) = (Database::open_path(path)?, path.metadata()?);
    let partial = PartialFile::create(path)?;
    // An etcd that opens the new file must wait until this command has ended.
    partial.file().try_lock()?;
    // root often runs this command for an etcd that runs as another user.
    fchown(partial.file(), Some(original.uid()), Some(original.gid()))?;
    partial.file().set_permissions(original.permissions())?;
    let (mut file, copy) = (partial.file().try_clone()?, PartialFile::path_for(path));
    let work = move || -> Work {
        copy_records(&source, &mut file)?;
        match numbers::status(&Database::open_path(copy)?)?.hash == numbers::status(&source)?.hash {
            true => Ok(()),
            false => Err("the copy differs from the original, which is unchanged".into()),
        }
    };
    in_background(work).await??;
    Ok(partial.rename()?)
}

fn copy_records(source: &Database, file: &mut std::fs::File) -> Work {
    let check = |key: &[u8], value_len: usize| {
        let is_valid = (1..=KEY_BYTES_MAX).contains(&key.len()) && value_len <= VALUE_BYTES_MAX;
        if is_valid { Ok(()) } else { Err("it is corrupt: a record has an invalid length") }
    };
    let (buckets, mut layout) = (source.buckets()?, Layout::new());
    for bucket in &buckets {
        check(bucket.name(), 0)?;
        layout.bucket(bucket.name());
        for record in bucket.records() {
            let record = record?;
            check(&record.key, record.value.len())?;
            layout.record(&record.key, record.value.len());
        }
    }
    let mut writer = layout.finish();
    // Only a snapshot ends with a hash.
    let len = writer.len() - revd_bolt::HASH as u64;
    for bucket in &buckets {
        writer.bucket(bucket.name());
        for record in bucket.records() {
            let record = record?;
            writer.record(&record.key, &record.value);
            if writer.ready() >= WRITE_BYTES {
                file.write_all(&writer.take())?;
            }
        }
    }
    writer.finish();
    file.write_all(&writer.take())?;
    Ok(file.set_len(len)?)
}

impl Migrate {
    pub(super) async fn run(self, timeout: Duration) -> Outcome {
        let (target, name) = (&self.target_version, self.data_dir.display());
        let version = target.split_once('.').and_then(|(x, y)| x.parse().ok().zip(y.parse().ok()));
        let Some((major, minor)) = version.filter(|version: &(u32, u32)| *version >= (3, 5)) else {
            let message = format!("--target-version is {target:?}; use X.Y, from 3.5 on");
            return Err(Failure::bad_arguments(message));
        };
        let (_locked, is_etcd) =
            open(&self.data_dir, Access { timeout, ..Access::default() }).await?;
        if !is_etcd {
            let word = revd_net::fields::shell::shell_path(&self.data_dir);
            return Err(Failure::error(format!(
                "{name} belongs to revd, which upgrades its files when it starts; to move the data \
                 to etcd, run `revctl snapshot save --data-dir {word} FILE` and restore FILE with \
                 etcd's own etcdutl"
            )));
        }
        let path = self.data_dir.join(ETCD_DATABASE);
        let found = schema_version(&path)
            .map_err(|error| Failure::error(format!("cannot read {}: {error}", path.display())))?;
        if found != format!("{major}.{minor}.0") {
            return Err(Failure::error(format!(
                "{name} has storage version {found}, which revctl cannot change; use etcd's own \
                 etcdutl, or start revd, which imports every version from 3.4 to 3.7"
            )));
        }
        note(format_args!("{name} already has storage version {target}."));
        Ok(())
    }
}

fn schema_version(path: &Path) -> Work<String> {
    let file = Database::open_path(path)?;
    let has = |name| numbers::meta(&file, name).map(|value| value.is_some());
    Ok(match numbers::storage_version(&file)? {
        version if !version.is_empty() => version,
        _ if has("term")? && has("confState")? => "3.5.0".to_owned(),
        _ => "3.4.0".to_owned(),
    })
}
