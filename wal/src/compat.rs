//! Former names of public items, kept so that existing code compiles.

use crate::{Error, VerifyReport, Wal};

#[doc(hidden)]
#[deprecated(note = "renamed to `VerifyReport`")]
pub type Verified = VerifyReport;

impl Wal {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `maintain`")]
    pub fn upkeep(&self) -> Result<bool, Error> {
        self.maintain()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `release_segments_before`")]
    pub fn release_prefix(&self, before: u64) -> Result<(), Error> {
        self.release_segments_before(before)
    }
}
