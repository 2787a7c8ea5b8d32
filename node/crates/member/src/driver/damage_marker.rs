//! An empty file that exists while the database has known damage. After a restart the member would
//! otherwise report itself intact until a read or the daily scrub reaches that place.

use std::fs;
use std::path::{Path, PathBuf};

/// Earlier releases ignore hidden files.
const FILE_NAME: &str = ".damage-found";

pub(super) struct DamageMarker(PathBuf);

impl DamageMarker {
    pub(super) fn new(dir: &Path) -> Self {
        Self(dir.join(FILE_NAME))
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.exists()
    }

    /// The file only makes the next scrub start earlier, so a failure is ignored.
    pub(super) fn set(&self, is_damaged: bool) {
        let _ = if is_damaged { fs::write(&self.0, "") } else { fs::remove_file(&self.0) };
    }
}
