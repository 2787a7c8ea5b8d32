//! Former names of public items, kept so that existing code compiles.

use crate::Tree;

impl Tree {
    /// The former name of [`Tree::recheck_space`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `recheck_space`")]
    pub fn look_for_room(&mut self) {
        self.recheck_space();
    }
}
