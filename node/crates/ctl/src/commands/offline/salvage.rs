//! `salvage`: copies all that is intact in a damaged data directory to a new one.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use revd_disk::{Disk, Real};
use revd_replica::peer_recovery;
use revd_replica::raft_log::{store, vote};
use revd_replica::recover::TREE_FILE;
use revd_replica::{Salvaged, quarantined_files, salvage, table_contents};

use super::WalDir;
use super::input::{Input, Kind, Work, in_background, with_spinner};
use crate::failure::{Failure, Outcome};
use crate::output::{Format, Output};

/// Copy all that is intact in a stopped member's damaged data directory, and list what is lost
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  revctl salvage /var/lib/etcd /var/lib/etcd.salvaged")]
pub(crate) struct Salvage {
    /// The damaged data directory, which is not changed
    #[arg(value_name = "DATA-DIR")]
    from: PathBuf,
    /// A new or empty directory for the copy
    #[arg(value_name = "NEW-DIR")]
    to: PathBuf,
    /// Accept a member that has peers; the copy removes them from its cluster
    #[arg(long)]
    force_new_cluster: bool,
    #[command(flatten)]
    wal: WalDir,
}

impl Salvage {
    pub(super) async fn run(self, out: &mut Output) -> Outcome {
        if !matches!(out.format, Format::Simple) {
            return Err(out.unsupported());
        }
        let Self { from, to, force_new_cluster, wal } = self;
        let input = Input::open(&from, wal.access(Duration::ZERO)).await?;
        let failed = |why: &dyn std::fmt::Display| {
            Failure::error(format!("cannot salvage {} to {}: {why}", from.display(), to.display()))
        };
        let Kind::RevdDirectory { state, wal } = input.kind.clone() else {
            return Err(failed(&"it is not a data directory of revd"));
        };
        let staging = staging_in(&to).map_err(|why| failed(&why))?;
        let dir = staging.path().to_owned();
        let copied =
            with_spinner("Copying", in_background(move || copy(&state, &wal, &dir))).await?;
        let (salvaged, copy) = copied.map_err(|why| failed(&why))?;
        // Only the replay of the WAL shows who the members are.
        if salvaged.removed > 0 && !force_new_cluster {
            return Err(failed(
                &"the member has peers. If any are intact, use the one with the newest data. \
                  Otherwise stop all of them, and add --force-new-cluster",
            ));
        }
        install(&copy, &to).map_err(|why| failed(&why))?;
        print(out, &salvaged, &to)
    }
}

/// It is inside `to`, because that may be a mount point.
fn staging_in(to: &Path) -> Work<tempfile::TempDir> {
    let disk = Real::new();
    disk.create_dir(to)?;
    match disk.list(to)?.iter().find(|name| *name != "lost+found" && !name.starts_with('.')) {
        Some(name) => Err(format!("the destination is not empty ({name}); name another").into()),
        None => Ok(tempfile::Builder::new().prefix(".salvage-").tempdir_in(to)?),
    }
}

/// Returns the subdirectory of `staging` that has the copy.
fn copy(state: &Path, wal: &Path, staging: &Path) -> Work<(Salvaged, PathBuf)> {
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    let vote = fs::read(state.join(vote::FILE_NAME)).unwrap_or_default();
    let copy = |tree: &Path, wal: &Path, name: &str| -> Work<(Salvaged, PathBuf)> {
        let to = staging.join(name);
        disk.create_dir(&to)?;
        revd_disk::replace_file(&*disk, &to.join(vote::FILE_NAME), &vote)?;
        Ok((salvage(&disk, tree, wal, &to)?, to))
    };
    let current = copy(&state.join(TREE_FILE), wal, "current");
    if !peer_recovery::is_under_way(&*disk, state)? {
        return current;
    }
    // The files that it has set aside may have more than it has received from its peers since.
    let aside = staging.join("aside");
    fs::create_dir(&aside)?;
    for (name, path) in quarantined_files(&*disk, state, wal)? {
        std::os::unix::fs::symlink(disk.absolute(&path)?, aside.join(name))?;
    }
    let trees = [aside.join(TREE_FILE), state.join(TREE_FILE)];
    let former = copy(trees.iter().find(|it| it.exists()).unwrap_or(&trees[1]), &aside, "former");
    let revision = former.as_ref().map_or(0, |it| it.0.revision);
    let has_more = |it: &(Salvaged, PathBuf)| it.0.revision >= revision && it.0.keys > 0;
    let (mut salvaged, dir) = current.ok().filter(has_more).map_or(former, Ok)?;
    salvaged.losses.after_revision = Some(salvaged.revision);
    Ok((salvaged, dir))
}

/// The vote file comes last, because it marks a member as complete.
fn install(staging: &Path, to: &Path) -> std::io::Result<()> {
    for name in [store::FOLDER, TREE_FILE, revd_replica::identity::FILE_NAME, vote::FILE_NAME] {
        fs::rename(staging.join(name), to.join(name))?;
        File::open(to)?.sync_all()?;
    }
    Ok(())
}

fn print(out: &mut Output, salvaged: &Salvaged, to: &Path) -> Outcome {
    let Salvaged { losses, revision, keys, replayed_after, .. } = salvaged;
    losses.to_string().lines().try_for_each(|line| out.line(line))?;
    for table in &losses.tables {
        out.line(format_args!("Lost: a part of {}.", table_contents(*table)))?;
    }
    if losses.is_empty() {
        out.line("Nothing is lost.")?;
    } else if revision > replayed_after {
        out.line(format_args!(
            "The writes after revision {replayed_after} were applied again. Those that depend on \
             lost data may now have another result or revision."
        ))?;
    }
    out.line(format_args!(
        "Salvaged {keys} keys at revision {revision}. Start the member with --data-dir {} and \
         no --wal-dir, and restart the clients that cache keys.",
        revd_net::fields::shell::shell_path(to)
    ))
}
