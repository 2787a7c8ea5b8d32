//! `snapshot save`, from a running member or from a stopped data directory.

use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use revd_files::Writer;

use super::convert::write_snapshot;
use super::destination::{check_outside, check_replaceable, cleanup_interruption, create_output};
use super::download::confirm_current;
use super::input::{Input, Work, with_spinner};
use super::{WalDir, download_snapshot, only_path, retention};
use crate::connect::Target;
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, note, progress};

/// How long a member may take to confirm that it is current. An election takes less.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// Save a snapshot of one running member, or of a stopped data directory
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  revctl snapshot save backup.db\n  \
                        revctl snapshot save --data-dir /var/lib/etcd backup.db")]
pub(crate) struct Save {
    /// The file to write, or - for standard output. .gz and .zst select compression
    #[arg(value_name = "FILE")]
    paths: Vec<PathBuf>,
    /// Use revd's own format. It is smaller, but etcd cannot read it
    #[arg(long)]
    own_form: bool,
    /// Treat FILE as a directory: name the snapshot by its time, and keep only the newest N
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// Read this data directory of a stopped revd or etcd, instead of connecting to a member
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    wal: WalDir,
}

impl Save {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let path = only_path("snapshot save", &self.paths)?;
        if self.keep.is_some() && revd_files::is_stream(path) {
            return Err(Failure::bad_arguments("--keep needs a directory"));
        }
        if self.data_dir.is_none() && self.wal.wal_dir.is_some() {
            return Err(Failure::bad_arguments("--wal-dir needs --data-dir"));
        }
        let limit = context.globals.command_timeout;
        let (saved, freshness) = match &self.data_dir {
            Some(data_dir) => {
                let destination = self.destination(path, true);
                let converted = self.convert(data_dir, &destination).await;
                (converted.map(|()| (destination, String::new())), Ok(()))
            }
            None => {
                let target = context.target().await?.with_local_login(true);
                let mut freshness = Ok(());
                (self.download(&target, path, limit, &mut freshness).await, freshness)
            }
        };
        let (mut saved, version) = saved.map_err(|failure| {
            let message = format!("no snapshot was saved at {}: {failure}", path.display());
            Failure::new(code::INTERRUPTED, message)
        })?;
        if self.keep.is_none() && saved != path && freshness.is_ok() {
            replace(path, &saved)?;
            saved = path.to_owned();
        }
        if revd_files::is_standard_output(&saved) {
            note("Snapshot written to standard output");
        } else {
            context.out.write(b"Snapshot saved at ")?;
            context.out.write(saved.as_os_str().as_encoded_bytes())?;
            context.out.write(b"\n")?;
            if !version.is_empty() {
                context.out.line(format_args!("Server version {version}"))?;
            }
        }
        self.keep.map_or(Ok(()), |keep| prune(&saved, keep))?;
        let Err(why) = freshness else { return Ok(()) };
        let stale = format!(
            "the snapshot may lack acknowledged writes, because the member cannot confirm that it \
             is current ({why})"
        );
        if saved != path {
            return Err(Failure::error(format!("{stale}; it has replaced no other snapshot")));
        }
        note(format_args!("Warning: {stale}"));
        Ok(())
    }

    /// Where to write. That is not an existing file, which may have to be kept.
    fn destination(&self, path: &Path, is_confirmed: bool) -> PathBuf {
        match self.keep {
            Some(_) => retention::new_path(path, is_confirmed),
            None if revd_files::is_stream(path) || !is_snapshot_file(path) => path.to_owned(),
            None => retention::labelled(path, if is_confirmed { "new" } else { "unconfirmed" }),
        }
    }

    /// Returns the file and the server's version. `freshness` gets the reason if the member's state
    /// may be stale.
    async fn download(
        &self,
        target: &Target,
        path: &Path,
        limit: Option<Duration>,
        freshness: &mut Result<(), String>,
    ) -> Outcome<(PathBuf, String)> {
        if target.endpoints.len() != 1 {
            return Err(Failure::error(
                "a snapshot is of one member; set --endpoints to one URL, or ETCDCTL_ENDPOINTS if \
                 you use that",
            ));
        }
        let interrupted = cleanup_interruption(path)?;
        let download = async {
            let connection = target.connect(&target.endpoints).await?;
            let wait = limit.map_or(CONFIRM_TIMEOUT, |limit| CONFIRM_TIMEOUT.min(limit / 2));
            *freshness = confirm_current(connection.clone(), wait).await;
            let path = self.destination(path, freshness.is_ok());
            // The size of revd's own format is not known in advance.
            let bar = progress("Saving", Unit::Bytes, (!self.own_form).then_some(0));
            let saved = download_snapshot(connection, &path, self.own_form, |part| {
                bar.inc(part.blob.len() as u64);
                bar.set_length(bar.position().saturating_add(part.remaining_bytes));
            });
            let version = saved.await.map_err(|error| match error.downcast::<tonic::Status>() {
                Ok(status) => Failure::from(*status),
                Err(other) => Failure::from_error(&*other),
            })?;
            Ok((path, version))
        };
        tokio::select! {
            saved = download => saved,
            () = interrupted => Err(Failure::error("interrupted")),
            () = tokio::time::sleep(limit.unwrap_or_default()), if limit.is_some() => {
                Err(Failure::error("the download timed out; raise or omit --command-timeout"))
            }
        }
    }

    async fn convert(&self, data_dir: &Path, path: &Path) -> Outcome {
        let input = Input::open(data_dir, self.wal.access(Duration::ZERO)).await?;
        if !input.is_directory() {
            return Err(Failure::error(format!("{} is not a directory", data_dir.display())));
        }
        check_outside(path, data_dir, self.wal.wal_dir.as_deref()).map_err(Failure::error)?;
        let (scratch, own_form) = (input.scratch()?, self.own_form);
        let output = create_output(path).and_then(Writer::binary).map_err(Failure::error)?;
        // After a signal the thread continues, so this function must be able to drop the file.
        let output = SharedOutput(Arc::new(Mutex::new(Some(output))));
        let mut shared = output.clone();
        let write = input.read(&scratch, move |input, scratch| {
            // A full destination must not be reported as a full scratch directory.
            Ok(write_snapshot(&mut input.member(scratch)?, own_form, &mut shared))
        });
        let written = with_spinner("Saving", write).await;
        // The thread may be blocked on a pipe, which leaves nothing to remove.
        let output = (written.is_ok() || !revd_files::is_stream(path)).then(|| output.take());
        written?.map_err(|error| Failure::from_error(&*error))?;
        output.flatten().map_or(Ok(()), Writer::finish).map_err(Failure::error)
    }
}

/// Whether `path` may be an earlier snapshot. Writing to any other name reports why that fails.
fn is_snapshot_file(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.is_file() && it.len() > 0) && check_replaceable(path).is_ok()
}

/// Renames `new` to `path`. A snapshot there that may have other writes gets another name.
fn replace(path: &Path, new: &Path) -> Outcome {
    let replace = || -> Work {
        retention::keep_if_needed(path, retention::revision(path)?, retention::revision(new)?)?;
        std::fs::rename(new, path)?;
        Ok(std::fs::File::open(Path::new(".").join(path.parent().unwrap_or(path)))?.sync_all()?)
    };
    replace().map_err(|error| {
        let (path, new) = (path.display(), new.display());
        Failure::error(format!("the snapshot is at {new}, and cannot replace {path}: {error}"))
    })
}

fn prune(saved: &Path, keep: NonZeroUsize) -> Outcome {
    let failed = |error| Failure::error(format!("cannot delete older snapshots: {error}"));
    let kept = retention::prune(saved, keep).map_err(failed)?;
    let Some(newest) = kept.iter().max() else { return Ok(()) };
    Err(Failure::error(format!(
        "the cluster may have lost writes: earlier snapshots ({}) have a higher revision than the \
         new one. They are kept until you delete them, the newest as {}",
        kept.len(),
        newest.display()
    )))
}

#[derive(Clone)]
struct SharedOutput(Arc<Mutex<Option<Writer>>>);

impl SharedOutput {
    fn take(&self) -> Option<Writer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Write for SharedOutput {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let mut output = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        output.as_mut().ok_or(std::io::ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
