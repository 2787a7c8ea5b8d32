//! The format that FORMAT.md specifies: names, the envelope of a file, and segments.

mod envelope;
mod keys;
mod name;
mod segment;

pub use keys::Keys;
pub(crate) use name::{Id, Kind, Name, Segment, Stem, cluster_of, timeline_name};
pub(crate) use segment::SegmentWriter;
