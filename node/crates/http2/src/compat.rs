//! Aliases that keep the names of earlier releases compiling.

pub use crate::StreamIdHasher as Spread;
use crate::{Connection, Field, Head};

impl<H: Head> Connection<H> {
    /// The former name of [`Self::send_response`].
    #[deprecated(note = "renamed to `send_response`")]
    #[doc(hidden)]
    pub fn answer(&mut self, call: u32, status: u16, fields: &[Field<'_>], ends: bool) -> bool {
        self.send_response(call, status, fields, ends)
    }

    /// The former name of [`Self::graceful_shutdown`].
    #[deprecated(note = "renamed to `graceful_shutdown`")]
    #[doc(hidden)]
    pub fn leave(&mut self) {
        self.graceful_shutdown();
    }

    /// The former name of [`Self::is_shutdown_acknowledged`].
    #[deprecated(note = "renamed to `is_shutdown_acknowledged`")]
    #[doc(hidden)]
    pub const fn has_left(&self) -> bool {
        self.is_shutdown_acknowledged()
    }

    /// The former name of [`Self::take_has_responded`].
    #[deprecated(note = "renamed to `take_has_responded`")]
    #[doc(hidden)]
    pub const fn take_answered(&mut self) -> bool {
        self.take_has_responded()
    }

    /// The former name of [`Self::is_backpressured`].
    #[deprecated(note = "renamed to `is_backpressured`")]
    #[doc(hidden)]
    #[must_use]
    pub fn is_held_back(&self) -> bool {
        self.is_backpressured()
    }
}

impl<'a> Field<'a> {
    /// The former name of [`Self::indexed`].
    #[deprecated(note = "renamed to `indexed`")]
    #[doc(hidden)]
    #[must_use]
    pub fn usual(name: &'a str, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self::indexed(name, value)
    }
}
