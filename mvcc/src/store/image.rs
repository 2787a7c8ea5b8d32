//! Plans the jobs that write an [image](crate::image) of the index.

use revd_btree::Key;

use super::Store;
use super::tables::{IMAGE_ROW, META};
use crate::error::Fatal;
use crate::image::{Action, Contents, ImageJob, ImageTime};

impl Store {
    /// Returns a job that writes an *image* of the key index next to the store's file, if one is
    /// due. [`Store::open`] then reads only that, and what has changed since. An image is valid
    /// from the next checkpoint on, so call this before each one. There is no job while another is
    /// in flight, or while records are unpublished.
    ///
    /// `free_bytes` is the free space on the disk. If that is short, the job removes the image.
    /// `token` must return a new random number, which tells this image from all others.
    ///
    /// # Errors
    /// After a [`Fatal`] the store must no longer be used.
    pub fn plan_image(
        &mut self,
        time: ImageTime,
        free_bytes: u64,
        token: impl FnOnce() -> u64,
    ) -> Result<Option<ImageJob>, Fatal> {
        self.poison_on_error(|store| {
            let records = store.compaction.sizes.records();
            Ok(match store.image.due(time, records, store.bytes_in_use(), free_bytes) {
                Some(Action::Write) if store.pending.is_empty() => {
                    store.copy_for_image(token())?.map(|it| store.image.start(Some(it)))
                }
                Some(Action::Remove) => Some(store.image.start(None)),
                Some(Action::Write) | None => None,
            })
        })
    }

    fn copy_for_image(&mut self, token: u64) -> Result<Option<Contents>, Fatal> {
        match self.tree.put_row(META, IMAGE_ROW, &token.to_le_bytes()) {
            Err(revd_btree::Error::Full { .. }) => return Ok(None),
            put => put?,
        }
        let mut compaction = Vec::new();
        self.compaction.encode(&mut compaction);
        Ok(Some(Contents {
            token,
            has_checksums: self.options.records_hashes,
            end: self.tree.last_key().and_then(Key::next).unwrap_or(Key::MIN),
            compaction,
            pin: self.view.pin_owned(),
            keys: self.keys(),
            records: self.compaction.sizes.records(),
            numbers: self.numbers.clone(),
        }))
    }
}
