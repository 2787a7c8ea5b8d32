//! Writes and reads segments: sequences of records in one or more files.
//!
//! All files but the last are *parts*. The last file starts with a manifest, which lists the parts
//! and repeats the name. It is written last, so a segment appears atomically.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use revd_replica::journal::{MARK_INTERVAL_MS, Record};

use super::envelope;
use super::name::{Id, Segment, Stem};
use crate::{Archive, Error};

/// Limits the memory for segments that are read ahead, and the number of parts that are.
const READ_AHEAD_BYTES: u64 = 16 << 20;
const READ_AHEAD_PARTS: usize = 4;

#[derive(Clone, PartialEq, Message)]
struct Manifest {
    /// Puts the timeline, the position and the parent under the checksum.
    #[prost(string, tag = "1")]
    stem: String,
    /// The ids of the parts, concatenated.
    #[prost(bytes = "vec", tag = "2")]
    parts: Vec<u8>,
}

/// A segment that is being written. Dropping it tries to delete its parts.
pub(crate) struct SegmentWriter<'a> {
    archive: &'a Archive,
    timeline: &'a str,
    stem: Stem,
    part_bytes: usize,
    buffer: Vec<u8>,
    parts: Vec<Id>,
    bytes: u64,
}

impl<'a> SegmentWriter<'a> {
    pub(crate) fn new(
        archive: &'a Archive,
        timeline: &'a str,
        stem: Stem,
        part_bytes: usize,
    ) -> Self {
        Self {
            archive,
            timeline,
            stem,
            part_bytes,
            buffer: Vec::new(),
            parts: Vec::new(),
            bytes: 0,
        }
    }

    pub(crate) fn push(&mut self, record: &Record) -> Result<(), Error> {
        if self.buffer.len() >= self.part_bytes {
            let (file, id) = self.seal(&[]);
            self.parts.push(id);
            self.put(&self.stem.part_name(self.timeline, id), file)?;
        }
        record.encode(&mut self.buffer);
        Ok(())
    }

    /// The number and the size of the parts that are written.
    pub(crate) fn written(&self) -> (usize, u64) {
        (self.parts.len(), self.bytes)
    }

    pub(crate) fn finish(mut self) -> Result<Segment, Error> {
        // The parts stay from here on, because even a failed request may create the last file.
        let ids = std::mem::take(&mut self.parts);
        let parts = ids.iter().flat_map(|id| id.0).collect();
        let manifest = Manifest { stem: self.stem.name(self.timeline), parts };
        let (file, id) = self.seal(&manifest.encode_length_delimited_to_vec());
        let segment = Segment { stem: self.stem, id, parts: ids.len() as u32, bytes: self.bytes };
        self.put(&segment.name(self.timeline), file)?;
        Ok(segment)
    }

    fn seal(&mut self, manifest: &[u8]) -> (Bytes, Id) {
        let content = [manifest, &self.buffer];
        let (file, id) = envelope::seal(&self.archive.keys, self.archive.random(), &content);
        self.buffer.clear();
        self.bytes += file.len() as u64;
        (file, id)
    }

    fn put(&self, name: &str, file: Bytes) -> Result<(), Error> {
        self.archive.check_mounted()?;
        self.archive.put(name, file)
    }
}

impl Drop for SegmentWriter<'_> {
    fn drop(&mut self) {
        // Retention deletes what is left after an error.
        let mut names = self.parts.iter().map(|id| self.stem.part_name(self.timeline, *id));
        drop(names.try_for_each(|name| self.archive.store.delete(&name)));
    }
}

/// Receives a record and the name of its file.
type Visit<'a> = &'a mut dyn FnMut(Record, &str) -> Result<ControlFlow<()>, Error>;

impl Archive {
    /// Visits the records of these segments in order, until `visit` breaks.
    pub(crate) fn read(
        &self,
        timeline: &str,
        mut segments: &[Segment],
        visit: Visit<'_>,
    ) -> Result<(), Error> {
        while !segments.is_empty() {
            let mut bytes = 0;
            let fitting = segments.iter().take(self.store.concurrency()).take_while(|segment| {
                bytes += segment.bytes;
                bytes <= READ_AHEAD_BYTES
            });
            let batch;
            (batch, segments) = segments.split_at(fitting.count().max(1));
            let names: Vec<_> = batch.iter().map(|it| (it.name(timeline), it.id)).collect();
            for (segment, file) in batch.iter().zip(self.get_all(&names)) {
                if self.read_segment(timeline, segment, file?, visit)?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Verifies the last file of a segment.
    pub(crate) fn probe(&self, timeline: &str, segment: &Segment) -> Result<(), Error> {
        self.open_last(timeline, segment, self.get(&segment.name(timeline), segment.id)?).map(drop)
    }

    /// Whether a segment needs another key than the one that encrypts new files.
    pub(crate) fn needs_other_key(&self, timeline: &str, segment: &Segment) -> Result<bool, Error> {
        let Some(key) = self.keys.0.first() else { return Ok(false) };
        Ok(!envelope::is_encrypted_with(key, &self.get(&segment.name(timeline), segment.id)?))
    }

    /// Returns the parts, and the records that follow theirs.
    fn open_last(
        &self,
        timeline: &str,
        segment: &Segment,
        file: Bytes,
    ) -> Result<(Vec<Id>, Bytes), Error> {
        let name = segment.name(timeline);
        let mut content = envelope::open(&self.keys, &name, file)?;
        let manifest = Manifest::decode_length_delimited(&mut content).unwrap_or_default();
        let parts: Vec<_> = manifest.parts.as_chunks().0.iter().copied().map(Id).collect();
        if manifest.stem != segment.stem.name(timeline) || parts.len() != segment.parts as usize {
            return Err(Error::corrupt(&name, "it was written under another name"));
        }
        Ok((parts, content))
    }

    fn read_segment(
        &self,
        timeline: &str,
        segment: &Segment,
        file: Bytes,
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, Error> {
        let (parts, rest) = self.open_last(timeline, segment, file)?;
        // No record is later than the end of its segment. With marks that say so, a time selects
        // the same state after the segment has been merged.
        let mark_max = segment.stem.time.saturating_sub(MARK_INTERVAL_MS);
        let visit: Visit<'_> = &mut |record, file| match record {
            Record::Time(mark) => visit(Record::Time(mark.min(mark_max)), file),
            record => visit(record, file),
        };
        for ids in parts.chunks(self.store.concurrency().clamp(1, READ_AHEAD_PARTS)) {
            let names: Vec<_> =
                ids.iter().map(|id| (segment.stem.part_name(timeline, *id), *id)).collect();
            for ((name, _), file) in names.iter().zip(self.get_all(&names)) {
                if records(envelope::open(&self.keys, name, file?)?, name, visit)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        records(rest, &segment.name(timeline), visit)
    }
}

fn records(mut content: Bytes, name: &str, visit: Visit<'_>) -> Result<ControlFlow<()>, Error> {
    while !content.is_empty() {
        let record = Record::take(&mut content);
        let record = record.ok_or_else(|| Error::corrupt(name, "a record cannot be decoded"))?;
        if visit(record, name)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}
