//! The format that FORMAT.md specifies: the marker, names, the envelope of a file, and segments.

mod envelope;
mod files;
mod keys;
mod marker;
mod name;
mod segment;
mod v2;

pub(crate) use files::Cache;
pub use keys::Keys;
pub(crate) use name::{Id, Kind, Name, Segment, Stem, cluster_of, timeline_name};
pub(crate) use segment::SegmentWriter;
