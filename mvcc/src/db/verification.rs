//! Reads the leaves in the background that opening has skipped, because it had an image of the
//! index. Damage there would otherwise stay unknown until a read needs it.

use std::time::{Duration, Instant};

use revd_btree::Key;

use super::error::Result;
use super::shared::Shared;

/// With the delay, that is 8 MiB/s.
const STEP_BYTES: usize = 2 << 20;
const STEP_DELAY: Duration = Duration::from_millis(250);

pub(super) struct Verification {
    from: Key,
    last_revision: u64,
    pub(super) step_at: Instant,
}

impl Verification {
    pub(super) fn new(shared: &Shared) -> Option<Self> {
        let has_image = shared.between_writes(|writer| Ok(writer.store.has_image())).ok()?;
        let (last_revision, now) = (shared.view.revision().0 as u64, Instant::now());
        has_image.then_some(Self { from: Key::MIN, last_revision, step_at: now + STEP_DELAY })
    }

    /// Takes a step if one is due, and returns what is left. Damage fails the store.
    pub(super) fn advance(self, shared: &Shared) -> Result<Option<Self>> {
        if Instant::now() < self.step_at {
            return Ok(Some(self));
        }
        let (pin, mut bytes) = (shared.view.pin(), 0);
        for stored in pin.history(self.from) {
            let record = match stored {
                Ok(record) if record.key.main > self.last_revision => break,
                Ok(record) => record,
                Err(error) => return shared.between_writes(|it| it.run(|_| Err(error.into()))),
            };
            if bytes >= STEP_BYTES {
                return Ok(Some(Self {
                    from: record.key,
                    step_at: Instant::now() + STEP_DELAY,
                    ..self
                }));
            }
            bytes += record.head.len() + if record.is_inline() { record.value_len() } else { 0 };
        }
        Ok(None)
    }
}
