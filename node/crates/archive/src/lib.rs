//! Continuous backup and point-in-time recovery. FORMAT.md specifies the files.
//!
//! An [`Archive`] holds one [`Timeline`] for each cluster that has written to its location. A
//! timeline consists of immutable *segments*: a hash chain of changes, and *bases*, each with the
//! complete state at one point of that chain.
//!
//! ```text
//!  a member's journal ──► Archiver ──► Store ──► Timeline ──► keys, leases and users at a Position
//!                            └──► Job ───┘          └───────► changes between two revisions
//!                         (bases, merging, retention)
//! ```
//!
//! All calls block. The crate knows nothing about gRPC, flags or the clock.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod error;
mod format;
mod read;
mod store;
mod target;
mod write;

use std::fmt;
use std::sync::{Arc, Mutex};

pub use error::Error;
pub use format::Keys;
pub use read::{Moment, Position, Span, Timeline, Verification};
pub use revd_mvcc::store::Change;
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
    on_transfer: Arc<dyn Fn(u64) + Send + Sync>,
    cache: Option<Arc<Mutex<format::Cache>>>,
}

impl Archive {
    /// Reads the key file and prepares the store, without contacting it.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid URL, key file or credentials.
    pub fn open(location: &Location) -> Result<Self, Error> {
        Self::open_with(location, None)
    }

    /// Like [`Archive::open`], for work that must not start over, such as a restore: each request
    /// is retried for up to 5 minutes instead of a second. `on_retry` gets the reason, at most
    /// every 5 s.
    ///
    /// # Errors
    /// As [`Archive::open`].
    pub fn open_for_restore(
        location: &Location,
        on_retry: impl Fn(&str) + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Self::open_with(location, Some(Arc::new(on_retry)))
    }

    fn open_with(location: &Location, on_retry: Option<store::OnRetry>) -> Result<Self, Error> {
        let keys = location.key_file.as_deref().map(Keys::read).transpose()?;
        Ok(Self::new(location.open(on_retry)?, keys.unwrap_or_default()))
    }

    /// Uses any store. With [`Keys::default`], files are not encrypted.
    pub fn new(store: Arc<dyn Store>, keys: Keys) -> Self {
        let random = |bytes: &mut [u8]| {
            getrandom::fill(bytes).expect("the operating system provides random numbers");
        };
        Self {
            store,
            keys: Arc::new(keys),
            random: Arc::new(random),
            on_transfer: Arc::new(drop),
            cache: None,
        }
    }

    /// Calls `on_transfer` with the size of each file that is read or written.
    #[must_use]
    pub fn with_progress(self, on_transfer: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self { on_transfer: Arc::new(on_transfer), ..self }
    }

    /// Replaces the source of salts, for simulations. A repeated salt breaks the encryption.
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
