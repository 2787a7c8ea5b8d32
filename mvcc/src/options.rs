//! The settings of a store.

/// Settings of a [`Store`](crate::Store). Those of a `Db` are `db::Options`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreOptions {
    /// The store ID. Opening a file that was created with another ID fails.
    pub owner: [u8; 16],
    /// Address space to reserve for the tree, which limits the size of its file. Unused address
    /// space costs nothing. Default: 64 GiB.
    pub map_bytes: u64,
    /// The size limit of the disk space that is reserved for deletions, sweeps and checkpoints; see
    /// [`revd_btree::Options::reserve_bytes`]. Up to this limit, the reserve suffices to delete all
    /// keys at once, at about 25 bytes more than each key. Default: 64 MiB.
    pub reserve_bytes: u64,
    /// The maximum bytes that one sweep job reads, which bounds its duration. Default: 1 MiB, a few
    /// milliseconds of disk time.
    pub sweep_bytes: usize,
    /// The maximum number of revisions per sweep job, though a job may exceed it by up to 32 KiB
    /// of records. Default: unlimited, so only `sweep_bytes` applies.
    pub sweep_revisions: u64,
    /// About how many deleted keys the writer removes from the index per sweep job, or a quarter of
    /// the old versions. Writes wait meanwhile. Default: 1000, which takes well under 1 ms.
    pub sweep_keys: usize,
    /// The number of bytes that an import buffers in memory before making its progress durable.
    /// Default: 16 MiB.
    pub import_bytes: usize,
    /// Called while [`Store::open`](crate::Store::open) builds the index, with the number of
    /// records read and their total. Default: does nothing.
    pub open_progress: fn(u64, u64),
    /// The bytes of records between two calls of `open_progress`. Default: 512 MiB.
    pub open_progress_bytes: usize,
    /// Opens the previous checkpoint if the newest one is corrupt, for an application that can
    /// replay the difference; see [`revd_btree::Options::allows_fallback`]. Default: false.
    pub allows_fallback: bool,
    /// Whether each compaction records its `HashKV`, which takes a pass of its own.
    pub(crate) records_hashes: bool,
    /// Whether counts at recent revisions are fast, which takes a log of created and deleted keys.
    pub(crate) counts_recent_revisions: bool,
    /// Whether the application cancels the readers that keep space on a full disk. If not, sweeps
    /// leave half of the reserve for deletions.
    pub(crate) cancels_readers: bool,
    /// Whether opening may load an image of the index, instead of reading every leaf.
    pub(crate) loads_image: bool,
    /// For revd's tests: an image of the index is due after few writes, and opening panics if a
    /// loaded index differs from a rebuilt one.
    #[doc(hidden)]
    pub tests_images: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            owner: [0; 16],
            map_bytes: 64 << 30,
            reserve_bytes: 64 << 20,
            sweep_bytes: 1 << 20,
            sweep_revisions: u64::MAX,
            sweep_keys: 1000,
            import_bytes: 16 << 20,
            open_progress: |_, _| {},
            open_progress_bytes: 512 << 20,
            allows_fallback: false,
            records_hashes: true,
            counts_recent_revisions: true,
            cancels_readers: true,
            loads_image: true,
            tests_images: false,
        }
    }
}

impl StoreOptions {
    /// The default settings for the store with this ID.
    #[must_use]
    pub fn new(store_id: [u8; 16]) -> Self {
        Self { owner: store_id, ..Self::default() }
    }

    pub(crate) fn tree(&self) -> revd_btree::Options {
        let mut options = revd_btree::Options::new(self.owner);
        options.map_bytes = self.map_bytes;
        options.reserve_bytes = self.reserve_bytes;
        options.allows_fallback = self.allows_fallback;
        options
    }
}
