//! Continuous backup and point-in-time recovery. FORMAT.md specifies the files.
//!
//! An [`Archive`] holds one [`Timeline`] for each cluster that has written to its location. A
//! timeline consists of immutable *segments*: a hash chain of changes, and *bases*, each with the
//! complete state at one point of that chain.
//!
//! ```text
//!  a member's journal ──► Archiver ──► Store ──► Timeline ──► keys, leases and users at a Position
//!                            └──► Job ───┘          └───────► changes between two revisions
//!                         (bases, retention)
//! ```
//!
//! All calls block. The crate knows nothing about gRPC, flags or the clock.

mod error;
mod format;
mod read;
mod store;
mod target;
mod write;

use std::fmt;
use std::sync::Arc;

pub use error::Error;
pub use format::Keys;
pub use read::{Moment, Position, Span, Timeline, Verification};
pub use revd_mvcc::Change;
pub use revd_replica::journal::Tables;
pub use store::{Directory, Location, Store};
pub use target::{Target, Time, parse_duration};
pub use write::{Archiver, Cluster, Event, Job, JobDone, Now, Options, Status};

type Random = dyn Fn(&mut [u8]) + Send + Sync;

/// A store, and the keys for its files. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn Store>,
    keys: Arc<Keys>,
    random: Arc<Random>,
}

impl Archive {
    /// Reads the key file and prepares the store, without contacting it.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid URL, key file or credentials.
    pub fn open(location: &Location) -> Result<Self, Error> {
        let keys = location.key_file.as_deref().map(Keys::read).transpose()?;
        Ok(Self::new(location.open()?, keys.unwrap_or_default()))
    }

    /// Uses any store. With [`Keys::default`], files are not encrypted.
    pub fn new(store: Arc<dyn Store>, keys: Keys) -> Self {
        let random = |bytes: &mut [u8]| {
            getrandom::fill(bytes).expect("the operating system provides random numbers");
        };
        Self { store, keys: Arc::new(keys), random: Arc::new(random) }
    }

    /// Replaces the source of salts, for simulations. A repeated salt breaks the encryption.
    #[doc(hidden)]
    #[must_use]
    pub fn with_random(self, random: impl Fn(&mut [u8]) + Send + Sync + 'static) -> Self {
        Self { random: Arc::new(random), ..self }
    }

    fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        (self.random)(&mut bytes);
        bytes
    }
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.store.url())
    }
}

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
