//! Reads the log of an etcd member, which must not run.
//!
//! The log is a row of files. Each has frames: a length, a record, and zeros up to a multiple of
//! eight bytes. The checksum of a record goes on from that of the record before. What a crash has
//! torn at the end of the last file was never acknowledged, and is left out.

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_disk::{Disk, File, Open};
use revd_raft::{HardState, NodeId, Position, Term};
use revd_replica::Identity;

use crate::{Error, NUMBER_MAX, position};

/// How much is read at a time.
const PIECE: usize = 1 << 20;

/// A disk writes blocks of this size whole, or not at all.
const SECTOR: usize = 512;

/// The low bits of a frame's first word are the length of its record. The highest bit says that
/// there is padding, and the three bits of the same byte above the length say how much.
const LENGTH: u64 = (1 << 56) - 1;
const PADDED: u64 = 1 << 63;

/// A record of the log.
#[derive(Debug)]
pub(super) enum Record {
    /// Who the member is.
    Identity(Identity),
    Entry(Entry),
    /// Term, vote and the last entry that was known to be committed.
    State(HardState, u64),
    /// A snapshot was taken at this entry.
    Snapshot(Position),
}

/// An entry of consensus.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    /// See [`Entry::CHANGE`]; 0 is an ordinary one.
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
    /// The kind of an entry that changes members.
    pub(super) const CHANGE: i32 = 1;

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

/// The files of a log, in their order.
#[derive(Debug)]
pub(super) struct Log {
    disk: Arc<dyn Disk>,
    files: Vec<PathBuf>,
}

impl Log {
    pub(super) fn find(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, Error> {
        let mut names = if disk.exists(dir)? { disk.list(dir)? } else { Vec::new() };
        names.retain(|name| number(name).is_some());
        names.sort();
        if names.is_empty() {
            return Err(Error::NoLog(dir.to_owned()));
        }
        let gap = names
            .iter()
            .zip(&names[1..])
            .find(|(a, b)| number(a).and_then(|n| n.checked_add(1)) != number(b));
        if let Some((before, _)) = gap {
            let what = "the file after it is missing".to_owned();
            return Err(Error::Damaged { path: dir.join(before), what });
        }
        Ok(Self { disk, files: names.iter().map(|name| dir.join(name)).collect() })
    }

    /// Gives all records to `take`, from the first to the last.
    pub(super) fn read(
        &self,
        take: &mut dyn FnMut(Record) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.read_files(&self.files, take)
    }

    /// Where the log ends, for which its last file is enough.
    pub(super) fn end(&self) -> Result<Position, Error> {
        // A file that was begun just before the end has no entry yet.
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
        take: &mut dyn FnMut(Record) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut sum = None;
        for (n, path) in files.iter().enumerate() {
            let file = self.disk.open(path, Open::read())?;
            let len = file.len()?;
            let input = BufReader::with_capacity(PIECE, Input { file, at: 0 });
            let is_last = n + 1 == files.len();
            let mut frames = Frames { path, input, len, left: len, sum, is_last };
            while let Some(record) = frames.next()? {
                take(record)?;
            }
            sum = frames.sum;
        }
        Ok(())
    }
}

/// The number of a file among those of its log. Other files are no part of it.
fn number(name: &str) -> Option<u64> {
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
    /// The checksum of all records so far; `None` before the first one of a log.
    sum: Option<u32>,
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
                4 if self.sum.is_none_or(|sum| sum == crc) => {
                    self.sum = Some(crc);
                    continue;
                }
                4 => return Err(self.damaged("it does not continue the file before it")),
                5 => {
                    let Snapshot { index, term } = self.decode(data)?;
                    self.check_range([index, term])?;
                    Record::Snapshot(position(index, term))
                }
                _ => return Err(self.damaged("it has a record of an unknown kind")),
            }));
        }
        Ok(None)
    }

    /// The next frame whose checksum is right; `None` at the end.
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
        let padding = if word & PADDED == 0 { 0 } else { word >> 56 & 7 };
        let len = word & LENGTH;
        if len + padding > self.left {
            return if self.is_last { Ok(None) } else { Err(self.damaged("it is cut short")) };
        }
        let begin = self.len - self.left;
        let mut record = vec![0; (len + padding) as usize];
        self.fill(&mut record)?;
        let is_torn = self.is_last && has_empty_sector(begin, &record);
        record.truncate(len as usize);
        let frame = Frame::decode(Bytes::from(record)).ok().filter(|frame| {
            // A frame of kind 4 tells the sum that the others continue.
            frame.kind == 4
                || crc32c::crc32c_append(self.sum.unwrap_or(0), &frame.data) == frame.crc
        });
        match frame {
            Some(frame) => {
                if frame.kind != 4 {
                    self.sum = Some(frame.crc);
                }
                Ok(Some(frame))
            }
            None if is_torn => Ok(None),
            None => Err(self.damaged("a record does not match its checksum")),
        }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        let read = self.input.read_exact(bytes);
        read.map_err(|error| Error::Read { path: self.path.to_owned(), error })?;
        self.left -= bytes.len() as u64;
        Ok(())
    }

    fn decode<M: Message + Default>(&self, data: Bytes) -> Result<M, Error> {
        M::decode(data).map_err(|error| self.damaged(&format!("a record is not readable: {error}")))
    }

    fn check_range(&self, numbers: [u64; 2]) -> Result<(), Error> {
        if numbers.iter().any(|number| *number > NUMBER_MAX) {
            return Err(self.damaged("the index or term of a record is out of range"));
        }
        Ok(())
    }

    fn damaged(&self, what: &str) -> Error {
        Error::Damaged { path: self.path.to_owned(), what: what.to_owned() }
    }
}

/// Whether one of the sectors that hold a record was never written. `begin` is the record's place
/// in the file.
fn has_empty_sector(begin: u64, record: &[u8]) -> bool {
    let first = SECTOR - (begin % SECTOR as u64) as usize;
    let (first, rest) = record.split_at(first.min(record.len()));
    std::iter::once(first).chain(rest.chunks(SECTOR)).any(|part| part.iter().all(|byte| *byte == 0))
}
