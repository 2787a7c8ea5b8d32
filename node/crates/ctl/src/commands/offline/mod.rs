//! Snapshots, and the commands that work on files instead of a running cluster. They include all
//! commands of `etcdutl`.
//!
//! `input` recognizes and locks a snapshot or data directory of revd or etcd, `convert` reduces it
//! to a database in etcd's format, and `database` computes the results from that.

mod convert;
mod destination;
mod download;
mod input;
mod inspect;
mod key_history;
mod maintenance;
mod restore;
mod retention;
mod salvage;
mod save;
mod status;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};

pub(crate) use self::destination::{cleanup_interruption, create_output};
use self::download::download_snapshot;
use self::input::Access;
pub(crate) use self::key_history::KeyHistory;
use crate::context::{Context, ServerCommands};
use crate::failure::{Failure, Outcome};
use crate::output::{Format, Output};
use crate::syntax::duration;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Save, examine and restore snapshots
    #[command(subcommand, after_help = "Examples:\n  revctl snapshot save backup.db")]
    Snapshot(Snapshot),
    Hashkv(status::Hashkv),
    Inspect(inspect::Inspect),
    Salvage(salvage::Salvage),
}

#[derive(clap::Subcommand)]
pub(crate) enum Snapshot {
    // etcdctl 3.7 has no `status`, so that this prefix is unambiguous there.
    #[command(alias = "s")]
    Save(save::Save),
    #[command(flatten)]
    File(SnapshotFile),
}

/// The `snapshot` commands that etcdutl has too.
#[derive(clap::Subcommand)]
pub(crate) enum SnapshotFile {
    Status(status::Status),
    Restore(restore::Restore),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        let timeout = Duration::ZERO;
        match self {
            Self::Snapshot(Snapshot::Save(save)) => save.run(context).await,
            Self::Snapshot(Snapshot::File(SnapshotFile::Status(status))) => {
                status.run(&mut context.out, timeout).await
            }
            Self::Snapshot(Snapshot::File(SnapshotFile::Restore(restore))) => {
                restore.run(context.server, timeout).await
            }
            Self::Hashkv(hashkv) => hashkv.run(&mut context.out, timeout).await,
            Self::Salvage(salvage) => salvage.run(&mut context.out).await,
            Self::Inspect(inspect) => inspect.run(&mut context.out).await,
        }
    }
}

#[derive(clap::Args)]
struct WalDir {
    /// The WAL directory, if the member ran with --wal-dir
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
}

impl WalDir {
    fn access(&self, timeout: Duration) -> Access<'_> {
        Access { wal_dir: self.wal_dir.as_deref(), timeout, is_exclusive: false }
    }
}

fn only_path<'a>(command: &str, paths: &'a [PathBuf]) -> Outcome<&'a Path> {
    match paths {
        [path] => Ok(path),
        _ => Err(Failure::bad_arguments(format!("{command} takes one path, not {}", paths.len()))),
    }
}

/// Work on the snapshots and stopped data directories of revd and etcd
#[derive(clap::Parser)]
#[command(name = "etcdutl")]
struct Etcdutl {
    #[command(subcommand)]
    command: EtcdutlCommand,
    /// Output format: simple, json, fields or table
    #[arg(short, long, global = true, value_name = "FORMAT", default_value = "simple")]
    write_out: String,
    /// How long to wait for a server to release the files; 0 for no limit
    #[arg(long, global = true, value_parser = duration, default_value = "10s")]
    timeout: Duration,
}

#[derive(clap::Subcommand)]
enum EtcdutlCommand {
    /// Examine and restore snapshots
    #[command(subcommand, after_help = "Examples:\n  etcdutl snapshot status backup.db")]
    Snapshot(SnapshotFile),
    Hashkv(status::Hashkv),
    Defrag(maintenance::Defrag),
    Migrate(maintenance::Migrate),
}

/// The command tree of `etcdutl`, which has its own global flags and reads no variables.
pub(crate) fn etcdutl_tree() -> clap::Command {
    Etcdutl::command()
}

/// Runs the command of [`etcdutl_tree`] that `matches` selects.
pub(crate) async fn run_etcdutl(matches: &clap::ArgMatches, server: ServerCommands) -> Outcome {
    let Etcdutl { command, write_out, timeout } =
        Etcdutl::from_arg_matches(matches).map_err(Failure::error)?;
    let timeout = if timeout.is_zero() { Duration::MAX } else { timeout };
    // Only the commands that print something reject an unknown format.
    let out = Format::parse(&write_out).map(|format| Output::new(format, false));
    match command {
        EtcdutlCommand::Snapshot(SnapshotFile::Status(status)) => {
            let out = &mut out?;
            status.run(out, timeout).await.and(out.flush())
        }
        EtcdutlCommand::Hashkv(hashkv) => {
            let out = &mut out?;
            hashkv.run(out, timeout).await.and(out.flush())
        }
        EtcdutlCommand::Snapshot(SnapshotFile::Restore(restore)) => {
            restore.run(server, timeout).await
        }
        EtcdutlCommand::Defrag(defrag) => defrag.run(timeout).await,
        EtcdutlCommand::Migrate(migrate) => migrate.run(timeout).await,
    }
}
