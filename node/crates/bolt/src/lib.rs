//! Reads and writes etcd's bbolt files: `member/snap/db` in a data directory, and the output of
//! `etcdctl snapshot save`. A bbolt file is a B+tree of pages, in which named buckets hold records
//! in key order.
//!
//! [`Database`] reads such a file bucket by bucket. It validates every length and page number, so a
//! corrupt file yields an error or records, but never a crash or an endless loop.
//!
//! [`Layout`] and [`Writer`] write a file as a stream, in two passes over the same records. The
//! first pass needs only the keys and the lengths of the values, and determines the file size and
//! all page numbers. The second pass produces the bytes in order.
//!
//! ```
//! use revd_bolt::Layout;
//!
//! let records = [("apple", "red"), ("pear", "green")];
//! let mut layout = Layout::new();
//! layout.bucket(b"fruit");
//! records.iter().for_each(|(key, value)| layout.record(key.as_bytes(), value.len()));
//!
//! let mut writer = layout.finish();
//! let len = writer.len();
//! writer.bucket(b"fruit");
//! records.iter().for_each(|(key, value)| writer.record(key.as_bytes(), value.as_bytes()));
//! writer.finish();
//! assert_eq!(writer.take().len() as u64, len);
//! ```

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod error;
mod layout;
mod meta;
mod page;
mod read;
mod write;

pub use error::Error;
pub use layout::Layout;
pub use read::{Bucket, Database, Record, Records};
pub use write::Writer;
/// Re-exports of the dependencies that appear in this crate's API.
pub use {bytes::Bytes, revd_disk as disk};

/// The length in bytes of the SHA-256 hash at the end of a snapshot.
pub const HASH: usize = 32;
