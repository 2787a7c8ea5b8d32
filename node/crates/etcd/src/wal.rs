//! Reads the WAL of a stopped etcd member.
//!
//! The WAL is a sequence of files. Each consists of frames: a length, a record, and zero padding to
//! a multiple of 8 bytes. Each record's CRC continues from that of the previous record. A torn
//! write at the end of the last file was never acknowledged, and is ignored.

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_disk::{Disk, File, Open};
use revd_raft::{HardState, NodeId, Position, Term};
use revd_replica::Identity;

use crate::{Error, INDEX_MAX, position};

/// The size of the read buffer.
const READ_BYTES: usize = 1 << 20;

/// A disk writes a sector atomically.
const SECTOR_BYTES: usize = 512;

/// The low 56 bits of a frame's first word are the record's length. The highest bit is set if there
/// is padding, and bits 56 to 58 are the padding's length.
const LENGTH_MASK: u64 = (1 << 56) - 1;
const PADDING_FLAG: u64 = 1 << 63;

/// A WAL record.
#[derive(Debug)]
pub(super) enum Record {
    /// The member and cluster IDs.
    Identity(Identity),
    Entry(Entry),
    /// The term and vote, and the commit index.
    State(HardState, u64),
    /// A snapshot was taken at this entry.
    Snapshot(Position),
}

/// A Raft log entry (`raftpb.Entry`).
#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    /// 0 for a normal entry, or [`Entry::CONF_CHANGE`].
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

impl Entry {
    /// The type of a configuration change entry.
    pub(super) const CONF_CHANGE: i32 = 1;

    pub(super) fn position(&self) -> Position {
        position(self.index, self.term)
    }
}

#[derive(Clone, PartialEq, Message)]
struct Frame {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(uint64, tag = "2")]
    cluster: u64,
}

#[derive(Clone, PartialEq, Message)]
struct State {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    vote: u64,
    #[prost(uint64, tag = "3")]
    commit: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

/// The files of a WAL, in order.
#[derive(Debug)]
pub(super) struct Wal {
    disk: Arc<dyn Disk>,
    files: Vec<PathBuf>,
}

impl Wal {
    pub(super) fn find(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, Error> {
        let mut names = if disk.exists(dir)? { disk.list(dir)? } else { Vec::new() };
        names.retain(|name| sequence_number(name).is_some());
        names.sort();
        if names.is_empty() {
            return Err(Error::NoLog(dir.to_owned()));
        }
        let gap = names
            .iter()
            .zip(&names[1..])
            .find(|(a, b)| sequence_number(a).and_then(|n| n.checked_add(1)) != sequence_number(b));
        if let Some((before, _)) = gap {
            let what = "the next WAL file is missing".to_owned();
            return Err(Error::Damaged { path: dir.join(before), what });
        }
        Ok(Self { disk, files: names.iter().map(|name| dir.join(name)).collect() })
    }

    /// Calls `visit` for each record, in order.
    pub(super) fn read(
        &self,
        visit: &mut dyn FnMut(Record) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.read_files(&self.files, visit)
    }

    /// The position of the WAL's last entry or snapshot. This usually reads only the last file.
    pub(super) fn end(&self) -> Result<Position, Error> {
        // A newly started file has no entry yet, so earlier files may be needed.
        let mut end = Position::default();
        for from in (0..self.files.len()).rev() {
            self.read_files(&self.files[from..], &mut |record| {
                match record {
                    Record::Entry(entry) => end = entry.position(),
                    Record::Snapshot(at) if at.index > end.index => end = at,
                    _ => {}
                }
                Ok(())
            })?;
            if end != Position::default() {
                break;
            }
        }
        Ok(end)
    }

    fn read_files(
        &self,
        files: &[PathBuf],
        visit: &mut dyn FnMut(Record) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut running_crc = None;
        for (n, path) in files.iter().enumerate() {
            let file = self.disk.open(path, Open::read())?;
            let len = file.len()?;
            let input = BufReader::with_capacity(READ_BYTES, Input { file, at: 0 });
            let is_last = n + 1 == files.len();
            let mut frames = Frames { path, input, len, left: len, running_crc, is_last };
            while let Some(record) = frames.next()? {
                visit(record)?;
            }
            running_crc = frames.running_crc;
        }
        Ok(())
    }
}

/// Parses the sequence number in a WAL file name; `None` for other files.
fn sequence_number(name: &str) -> Option<u64> {
    let (number, first) = name.strip_suffix(".wal")?.split_once('-')?;
    u64::from_str_radix(first, 16).ok()?;
    u64::from_str_radix(number, 16).ok()
}

struct Input {
    file: Arc<dyn File>,
    at: u64,
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let read = self.file.read_at(buffer, self.at).map_err(std::io::Error::other)?;
        self.at += read as u64;
        Ok(read)
    }
}

/// The frames of one file.
struct Frames<'a> {
    path: &'a Path,
    input: BufReader<Input>,
    len: u64,
    left: u64,
    /// The CRC of all records so far; `None` before the first record.
    running_crc: Option<u32>,
    is_last: bool,
}

impl Frames<'_> {
    fn next(&mut self) -> Result<Option<Record>, Error> {
        while let Some(Frame { kind, crc, data }) = self.frame()? {
            return Ok(Some(match kind {
                1 => {
                    let Metadata { member, cluster } = self.decode(data)?;
                    Record::Identity(Identity { cluster, member })
                }
                2 => {
                    let entry: Entry = self.decode(data)?;
                    self.check_range([entry.index.wrapping_sub(1), entry.term])?;
                    Record::Entry(entry)
                }
                3 => {
                    let State { term, vote, commit } = self.decode(data)?;
                    self.check_range([commit, term])?;
                    let vote = Some(NodeId(vote)).filter(|id| id.0 != 0);
                    Record::State(HardState { term: Term(term), vote }, commit)
                }
                4 if self.running_crc.is_none_or(|running_crc| running_crc == crc) => {
                    self.running_crc = Some(crc);
                    continue;
                }
                4 => {
                    return Err(
                        self.corrupt("its first CRC differs from the previous file's last CRC")
                    );
                }
                5 => {
                    let Snapshot { index, term } = self.decode(data)?;
                    self.check_range([index, term])?;
                    Record::Snapshot(position(index, term))
                }
                _ => return Err(self.corrupt("it has a record of an unknown type")),
            }));
        }
        Ok(None)
    }

    /// The next frame, with its CRC verified; `None` at the end.
    fn frame(&mut self) -> Result<Option<Frame>, Error> {
        if self.left < 8 {
            return Ok(None);
        }
        let mut word = [0; 8];
        self.fill(&mut word)?;
        let word = u64::from_le_bytes(word);
        if word == 0 {
            return Ok(None);
        }
        let padding = if word & PADDING_FLAG == 0 { 0 } else { word >> 56 & 7 };
        let len = word & LENGTH_MASK;
        if len + padding > self.left {
            return if self.is_last { Ok(None) } else { Err(self.corrupt("it is truncated")) };
        }
        let offset = self.len - self.left;
        let mut record = vec![0; (len + padding) as usize];
        self.fill(&mut record)?;
        let is_torn = self.is_last && has_empty_sector(offset, &record);
        record.truncate(len as usize);
        let frame = Frame::decode(Bytes::from(record)).ok().filter(|frame| {
            // A CRC record (type 4) holds the value from which the following records continue.
            frame.kind == 4
                || crc32c::crc32c_append(self.running_crc.unwrap_or(0), &frame.data) == frame.crc
        });
        match frame {
            Some(frame) => {
                if frame.kind != 4 {
                    self.running_crc = Some(frame.crc);
                }
                Ok(Some(frame))
            }
            None if is_torn => Ok(None),
            None => Err(self.corrupt("a record does not match its checksum")),
        }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        let read = self.input.read_exact(bytes);
        read.map_err(|error| Error::Read { path: self.path.to_owned(), error })?;
        self.left -= bytes.len() as u64;
        Ok(())
    }

    fn decode<M: Message + Default>(&self, data: Bytes) -> Result<M, Error> {
        M::decode(data).map_err(|error| self.corrupt(&format!("cannot decode a record: {error}")))
    }

    fn check_range(&self, numbers: [u64; 2]) -> Result<(), Error> {
        if numbers.iter().any(|number| *number > INDEX_MAX) {
            return Err(self.corrupt("the index or term of a record is out of range"));
        }
        Ok(())
    }

    fn corrupt(&self, what: &str) -> Error {
        Error::Damaged { path: self.path.to_owned(), what: what.to_owned() }
    }
}

/// Whether any sector of a record is all zeros, which indicates a torn write. `offset` is the
/// record's position in the file.
fn has_empty_sector(offset: u64, record: &[u8]) -> bool {
    let first = SECTOR_BYTES - (offset % SECTOR_BYTES as u64) as usize;
    let (first, rest) = record.split_at(first.min(record.len()));
    std::iter::once(first)
        .chain(rest.chunks(SECTOR_BYTES))
        .any(|part| part.iter().all(|byte| *byte == 0))
}
