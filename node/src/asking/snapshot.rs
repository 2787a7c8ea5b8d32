//! `revd snapshot`: the file gets its name only once it is complete and durable.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use revd_api::etcdserverpb::SnapshotRequest;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use sha2::{Digest, Sha256};
use tokio::signal::unix::{SignalKind, signal};
use tonic::metadata::MetadataValue;

use super::{Cluster, Failure, told};

/// The length of the hash at the end of a snapshot in etcd's format.
const HASH_BYTES: usize = 32;

/// The metadata key that requests revd's own format.
const OWN_FORM: &str = "revd-own-form";

/// `NAME.part`, which is removed when this is dropped.
struct PartialFile {
    path: PathBuf,
    file: File,
}

impl PartialFile {
    /// Only the owner can read the file. An existing one is replaced, not reused: it may have a
    /// wider mode, be open in another process, or be a symbolic link.
    fn create(target: &Path) -> io::Result<Self> {
        let mut path = target.as_os_str().to_owned();
        path.push(".part");
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { path: path.into(), file })
    }

    /// False once another command has begun to save under the same name.
    fn has_its_name(&self) -> bool {
        let inodes = self.file.metadata().ok().zip(self.path.symlink_metadata().ok());
        inodes.is_some_and(|(open, named)| open.ino() == named.ino())
    }

    fn rename(self, target: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        if !self.has_its_name() {
            return Err(io::Error::other("another command is saving under the same name"));
        }
        std::fs::rename(&self.path, target)?;
        let directory = target.parent().filter(|parent| !parent.as_os_str().is_empty());
        match File::open(directory.unwrap_or(Path::new("."))) {
            Ok(directory) => directory.sync_all(),
            // A directory for backups may be writable and not readable.
            Err(_) => Ok(()),
        }
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if self.has_its_name() {
            // The error that has led here matters more than this one.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

pub(super) async fn save(
    path: &Path,
    own_form: bool,
    cluster: &Cluster,
) -> Result<String, Failure> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let why: Failure = tokio::select! {
        saved = download(path, own_form, cluster) => match saved {
            Ok(()) => return Ok(format!("Snapshot saved at {}\n", path.display())),
            Err(why) => why,
        },
        _ = interrupt.recv() => "interrupted".into(),
        _ = terminate.recv() => "terminated".into(),
    };
    Err(format!("no snapshot was saved at {}: {why}", path.display()).into())
}

async fn download(path: &Path, own_form: bool, cluster: &Cluster) -> Result<(), Failure> {
    let connection = cluster.connect(cluster.endpoints.clone()).await?;
    let mut client = MaintenanceClient::new(connection).max_decoding_message_size(usize::MAX);
    let mut request = tonic::Request::new(SnapshotRequest {});
    if own_form {
        request.metadata_mut().insert(OWN_FORM, MetadataValue::from_static("true"));
    }
    let mut parts = client.snapshot(request).await.map_err(told)?.into_inner();
    let mut partial = PartialFile::create(path)?;
    let (mut hasher, mut tail) = (Sha256::new(), Vec::new());
    while let Some(part) = parts.message().await.map_err(told)? {
        partial.file.write_all(&part.blob)?;
        if !own_form {
            tail.extend_from_slice(&part.blob);
            hasher.update(tail.drain(..tail.len().saturating_sub(HASH_BYTES)));
        }
    }
    // The own format has a checksum in each chunk, which a restore verifies.
    if !own_form && hasher.finalize()[..] != tail {
        return Err("it does not match its SHA-256 hash; try again".into());
    }
    Ok(partial.rename(path)?)
}
