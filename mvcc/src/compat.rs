//! Former names of public items, kept so that existing code compiles.

use revd_btree::Growth;

use crate::{Fatal, RemainingRecords, Store};

/// The former name of [`RemainingRecords`].
#[deprecated(note = "renamed to `RemainingRecords`")]
pub type Rest = RemainingRecords;

impl Store {
    /// The former name of [`Store::has_space`].
    ///
    /// # Errors
    /// As [`Store::has_space`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_space`")]
    pub fn has_room(&mut self, growth: Growth) -> Result<bool, Fatal> {
        self.has_space(growth)
    }

    /// The former name of [`Store::recheck_space`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `recheck_space`")]
    pub fn look_for_room(&mut self) {
        self.recheck_space();
    }
}
