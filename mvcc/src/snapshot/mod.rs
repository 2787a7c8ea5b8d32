//! Snapshots: a store as a resumable stream of chunks. [`Export`] produces the stream, and
//! [`Import`] consumes it.
//!
//! The stream contains what a replica needs, and nothing that depends on the exporter's file
//! layout. First come the leases and the application's own table rows. Then comes the history: all
//! records (versions of keys) above the compact revision, and the newest record of each key at or
//! below that revision. Records are in revision order, which is also the key order of the store's
//! B+tree. Two replicas with the same state therefore produce the same stream, however far each has
//! got with writing checkpoints and removing compacted records. An import only appends to its
//! B+tree. FORMAT.md specifies the encoding.
//!
//! An export pins its state of the B+tree, so compaction continues meanwhile
//! ([`Store::export`](crate::Store::export)).

mod bulk_loader;
mod cell;
mod chunk;
mod error;
mod export;
mod import;
mod io;
mod pins;
mod position;
pub(crate) mod salvage;
mod staging;
#[cfg(test)]
mod tests;
mod walk;

pub use bulk_loader::{BulkLoader, CompactionProgress};
pub use chunk::{SNAPSHOT_HEADER_BYTES, snapshot_chunk_len, snapshot_revision};
pub use error::{ChunkError, ExportError, ImportError};
pub use export::{EditRow, Export};
pub use import::{Import, ImportedSnapshot};
pub(crate) use pins::{ExportGuard, ExportPins};
pub use position::SnapshotPosition;
pub use walk::Version;

/// Extends the stream hash with one cell. The previous hash is the seed, so the result does not
/// depend on how the stream is divided into chunks.
fn extend_hash(hash: u64, bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(bytes, hash)
}
