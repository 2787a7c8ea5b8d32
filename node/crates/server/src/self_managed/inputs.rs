//! Reads the size, the secret and the snapshot. They may change while the process runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::hmac::{HMAC_SHA256, Key};
use revd_net::task::spawn_blocking;
use revd_replica::self_managed::Process;
use zeroize::Zeroizing;

use super::Participant;
use crate::archive::{Plan, Restored, Seed};
use crate::config::{ClusterSize, SelfManaged};

/// What the founders restore.
pub(crate) enum RestoreSource {
    File(PathBuf),
    Archive(Arc<Plan>),
}

/// A source, and the fingerprint by which the founders agree on it.
pub(super) struct Backup {
    pub(super) source: RestoreSource,
    pub(super) fingerprint: u64,
}

/// What one founder would restore.
#[derive(Default)]
pub(super) struct Choice {
    pub(super) backup: Option<Backup>,
    /// See [`Process::snapshot_rank`].
    pub(super) rank: Option<(i64, u64)>,
}

impl Backup {
    fn archived(plan: Arc<Plan>) -> Self {
        let Restored { timeline, moment, start_revision } = &plan.outcome;
        let numbers = [moment.revision, moment.time.unix_ms() as i64, *start_revision];
        let fingerprint =
            hash(&[numbers.map(i64::to_le_bytes).as_flattened(), timeline.as_bytes()]);
        Self { source: RestoreSource::Archive(plan), fingerprint }
    }
}

pub(super) fn hash(parts: &[&[u8]]) -> u64 {
    let mut hash = Context::new(&SHA256);
    parts.iter().for_each(|part| hash.update(part));
    u64::from_le_bytes(*hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Reads a file with a size or a password. `flag` is the setting that names it.
///
/// # Errors
/// A message for the operator, if the file cannot be read, is empty or is too long.
pub(crate) fn read_text(flag: &str, path: &Path) -> Result<Zeroizing<Vec<u8>>, String> {
    non_empty(flag, path, revd_net::secret::read_password(path).map(|it| Zeroizing::new(it.into())))
}

fn read_secret(flag: &str, path: &Path) -> Result<Zeroizing<Vec<u8>>, String> {
    non_empty(flag, path, revd_net::secret::read(path))
}

fn non_empty(
    flag: &str,
    path: &Path,
    content: std::io::Result<Zeroizing<Vec<u8>>>,
) -> Result<Zeroizing<Vec<u8>>, String> {
    let failed =
        |why: &dyn std::fmt::Display| format!("cannot use {flag} {}: {why}", path.display());
    let content = content.map_err(|error| failed(&error))?;
    if content.is_empty() { Err(failed(&"it is empty")) } else { Ok(content) }
}

pub(crate) fn read_size(settings: &SelfManaged) -> Result<u32, String> {
    let path = match &settings.size {
        ClusterSize::Fixed(size) => return Ok(*size),
        ClusterSize::File(path) => path,
    };
    let bytes = read_text("--cluster-size-file", path)?;
    // The content is not quoted, in case the operator has mixed up this file and the secret.
    let size = std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok());
    let size = size.ok_or_else(|| "it must contain only a number, such as 3".to_owned());
    size.and_then(|size| settings.check_size(size))
        .map_err(|why| format!("cannot use --cluster-size-file {}: {why}", path.display()))
}

/// With mutual TLS, the secret may be empty.
fn read_cluster_secret(settings: &SelfManaged) -> Result<Zeroizing<Vec<u8>>, String> {
    let secret = settings.secret_file.as_ref().map(|it| read_secret("--cluster-secret-file", it));
    Ok(secret.transpose()?.unwrap_or_default())
}

impl Participant {
    /// Runs `read` on a blocking thread, because the files may be on a network file system.
    async fn read<T: Send + 'static>(&self, read: fn(&SelfManaged) -> T) -> T {
        let this = self.clone();
        let task = spawn_blocking(move || read(&this.0.settings));
        match task.await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and drops this task next.
            Err(_) => std::future::pending().await,
        }
    }

    /// Reads the size and the secret again, and returns the current settings.
    ///
    /// # Errors
    /// A message for the operator. The process then stops responding, so that its peers do not take
    /// its last size for agreement.
    pub(super) async fn refresh(&self) -> Result<Process, String> {
        let (size, secret) = self.read(|it| (read_size(it), read_cluster_secret(it))).await;
        secret.iter().for_each(|secret| self.0.deployment.set_secret(secret));
        let mut state = self.0.state.lock();
        state.key = None;
        (state.process.size, state.key) = (size?, Some(Key::new(HMAC_SHA256, &secret?)));
        Ok(state.process.clone())
    }

    /// The snapshot or archived state that this process would restore now as a founder.
    pub(super) async fn snapshot(&self) -> Result<Choice, String> {
        let (settings, config) = (&self.0.settings, &self.0.config);
        let (choice, seed) = match &settings.restore_point {
            Some(point) => {
                let plan = self.0.archive.lock().await.plan(point, config).await;
                let failed =
                    |why| format!("cannot use the archive in --cluster-restore-from: {why}");
                let plan = plan.map_err(failed)?;
                let moment = plan.as_ref().map(|plan| plan.outcome.moment);
                let rank = moment.map(|it| (it.revision, it.time.unix_ms())).unwrap_or_default();
                // The plan for the newest state has been compared with the own archive.
                let is_checked = Plan::is_newest(point) || point.timeline.is_some();
                let seed = (!is_checked).then_some(Seed::Chosen(rank.0));
                let rank = Plan::is_newest(point).then_some(rank);
                (Choice { backup: plan.map(Backup::archived), rank }, seed)
            }
            None => {
                let choice = self.read(find_snapshot).await?;
                let seed = match (&choice.backup, choice.rank) {
                    _ if config.archive.is_none() => None,
                    (None, _) => Some(Seed::Empty),
                    (_, Some((revision, _))) => Some(Seed::Newest(revision)),
                    (_, None) => Some(Seed::Chosen(self.read(snapshot_revision).await?)),
                };
                (choice, seed)
            }
        };
        if let Some(seed) = seed {
            self.0.archive.lock().await.check_seed(seed, config).await?;
        }
        Ok(choice)
    }
}

fn find_snapshot(settings: &SelfManaged) -> Result<Choice, String> {
    let Some(from) = &settings.restore_from else { return Ok(Choice::default()) };
    super::snapshots::find(from, settings.restore_bump_revision).map_err(|it| unreadable(from, &it))
}

fn snapshot_revision(settings: &SelfManaged) -> Result<i64, String> {
    let file = settings.restore_from.as_deref().expect("a snapshot was found");
    super::snapshots::rank(file).map(|rank| rank.0).map_err(|error| unreadable(file, &*error))
}

fn unreadable(from: &Path, error: &dyn std::error::Error) -> String {
    format!("cannot read --cluster-restore-from {}: {error}", from.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_without_what_editors_add() {
        let dir = tempfile::tempdir().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(dir.path().join("f"), bytes).unwrap();
            read_secret("--f", &dir.path().join("f")).map(|secret| secret.to_vec())
        };
        assert_eq!(read(b"\xef\xbb\xbf a\xff \r\n\n").unwrap(), b" a\xff ");
        assert!(read(b"\n").unwrap_err().ends_with("it is empty"));
    }
}
