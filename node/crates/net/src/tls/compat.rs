//! Former names of public items, kept so that existing code compiles.

#[doc(hidden)]
pub use super::{TlsContext as Side, TlsRole as Towards};

/// The former name of [`self_signed`](super::self_signed).
#[doc(hidden)]
pub mod self_made {
    pub use crate::tls::self_signed::*;
}
