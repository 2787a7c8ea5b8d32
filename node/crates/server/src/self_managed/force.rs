//! Passes an operator's request for a new cluster to one running, self-managed member.
//!
//! A flag would not do: all members have the same flags, and keep them across restarts. So the
//! request is an empty file in the data directory, which only the directory's owner can create. The
//! member removes it when it takes the request, and writes its response to a second file.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::Participant;
use crate::bootstrap::{FORCE_REQUEST, FORCE_RESPONSE};

/// How long the member may take to notice the request, and then to restart.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const DONE: &str = "done";

pub(super) const HAS_LEADER: &str = "the cluster has a leader, so it has not lost its quorum";

/// Why no new cluster was forced, or why that is not certain.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForceError {
    /// The request cannot be written to the data directory.
    #[error("cannot write to data directory {}: {source}", path.display())]
    Directory {
        /// The data directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// No member has taken the request.
    #[error(
        "no member with --cluster-peers is running on data directory {}, and nothing was changed. \
         Start that member first; any other member takes --force-new-cluster at its start",
        .0.display()
    )]
    NotRunning(PathBuf),
    /// The member has rejected the request, or has failed to carry it out.
    #[error("{0}")]
    Rejected(String),
    /// The member has taken the request, but has not responded.
    #[error("the member has taken the request, but has not responded; see its log")]
    NoResponse,
}

/// Makes the self-managed member that is running on `data_dir` the only member of its cluster,
/// after that cluster has lost its quorum. Blocks until the member has done so. The other members
/// then set their data aside and join again, so writes that only they have are lost.
///
/// # Errors
/// [`ForceError`].
pub fn force_new_cluster(data_dir: &Path) -> Result<(), ForceError> {
    let (request, response) = (data_dir.join(FORCE_REQUEST), data_dir.join(FORCE_RESPONSE));
    let failed = |source| ForceError::Directory { path: data_dir.to_owned(), source };
    if !data_dir.join("lock").try_exists().map_err(failed)? {
        return Err(ForceError::NotRunning(data_dir.to_owned()));
    }
    // On a full disk, the member could neither force a cluster nor say so.
    let has_space = std::fs::write(&response, "\n");
    // This also removes an earlier response.
    let _ = std::fs::remove_file(&response);
    has_space.map_err(failed)?;
    std::fs::write(&request, "").map_err(failed)?;
    // Whoever removes the file decides whether the request is taken or withdrawn.
    if wait(REQUEST_TIMEOUT, || (!request.exists()).then_some(())).is_none()
        && std::fs::remove_file(&request).is_ok()
    {
        return Err(ForceError::NotRunning(data_dir.to_owned()));
    }
    let read = || std::fs::read_to_string(&response).ok().filter(|text| text.ends_with('\n'));
    let text = wait(RESPONSE_TIMEOUT, read).ok_or(ForceError::NoResponse)?;
    // The next request removes it otherwise.
    let _ = std::fs::remove_file(&response);
    match text.trim_end() {
        DONE => Ok(()),
        why => Err(ForceError::Rejected(why.to_owned())),
    }
}

fn wait<T>(timeout: Duration, poll: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match poll() {
            None if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
            outcome => return outcome,
        }
    }
}

impl Participant {
    /// Whether there was a request. The caller must respond to it.
    pub(super) fn take_force_request(&self) -> bool {
        std::fs::remove_file(self.0.config.data_dir.join(FORCE_REQUEST)).is_ok()
    }

    /// Rejects the request, if there is one.
    pub(crate) fn reject_force(&self, why: &str) {
        if self.take_force_request() {
            self.respond_to_force(Err(why));
        }
    }

    pub(crate) fn respond_to_force(&self, outcome: Result<(), &str>) {
        if let Err(error) = outcome {
            tracing::warn!(error, "did not force a new cluster");
        }
        let text = format!("{}\n", outcome.err().unwrap_or(DONE));
        if let Err(error) = std::fs::write(self.0.config.data_dir.join(FORCE_RESPONSE), text) {
            tracing::warn!(error = %error, "cannot respond to `revd force-new-cluster`");
        }
    }
}
