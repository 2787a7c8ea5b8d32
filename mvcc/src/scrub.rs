//! Scrubbing: rereads the whole store in the background to detect corruption on disk.

use revd_btree::{ScrubPosition, ScrubProgress};

use crate::error::Fatal;
use crate::view::View;

/// One bounded step of a scrub, which any thread may run. It rereads part of the store from disk
/// and verifies the checksums, including those of large values.
#[derive(Debug)]
#[must_use = "nothing is read until the job is run"]
pub struct ScrubJob {
    view: View,
    at: ScrubPosition,
    max_bytes: u64,
}

impl ScrubJob {
    /// Creates the step that starts at `at` and reads about `max_bytes`.
    pub fn new(view: View, at: ScrubPosition, max_bytes: u64) -> Self {
        Self { view, at, max_bytes }
    }

    /// Runs the step, and returns where the next one starts.
    ///
    /// # Errors
    /// [`Fatal`]: the store must no longer be used. If [`Fatal::is_corruption`] is true, it
    /// contains a [`revd_btree::Error::Corrupt`] with file, offset and structure.
    pub fn run(self) -> Result<ScrubProgress, Fatal> {
        Ok(self.view.pin().scrub(self.at, self.max_bytes)?)
    }
}
