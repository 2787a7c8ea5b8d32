//! The binary encoding of messages, entries, configuration changes and hard states, as specified in
//! `FORMAT.md`.
//!
//! Each type lists its fields once. Both the encoder and the decoder are generated from that list,
//! so they cannot disagree.

use bytes::Bytes;

use crate::configuration::{ChangeStep, ConfChange, Configuration};
use crate::entry::{Entry, EntryKind};
use crate::error::FormatError;
use crate::message::{ForwardedProposal, RaftMessage, Rpc};
use crate::number::{Index, NodeId, Position, ReadId, Term};
use crate::output::{HardState, ReadReady};

impl RaftMessage {
    /// Encodes the message for [`RaftMessage::decode`], as specified in `FORMAT.md`. The encoding
    /// has no length prefix, so a stream transport must add one.
    ///
    /// # Panics
    /// As [`RaftMessage::encode_into`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode_into(&mut out);
        out
    }

    /// Appends the encoded message to `out`, so that the caller can reuse the buffer.
    ///
    /// # Panics
    /// If the length of a payload or list does not fit in 32 bits, or if the entries of an append
    /// are not consecutive. A [`RaftOutput`](crate::RaftOutput) contains such a message only if a
    /// 4 GiB entry was proposed.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        if let Rpc::Append { previous, entries, .. } = &self.body {
            let indexes = (previous.index.0..).skip(1);
            let consecutive =
                entries.iter().zip(indexes).all(|(entry, index)| entry.index.0 == index);
            assert!(consecutive, "the entries of an append must be consecutive");
        }
        out.push(self.body.number());
        self.from.put(out);
        self.to.put(out);
        self.term.put(out);
        self.body.put_fields(out);
    }

    /// Decodes the output of [`RaftMessage::encode`]. Payloads share the memory of `bytes`.
    ///
    /// # Errors
    /// If `bytes` is not exactly one message. Memory is allocated only for data that is present, so
    /// a corrupt length is harmless.
    pub fn decode(mut bytes: Bytes) -> Result<RaftMessage, FormatError> {
        let [number] = array(&mut bytes, "kind")?;
        let from = Field::take(&mut bytes, "sender")?;
        let to = Field::take(&mut bytes, "receiver")?;
        let term = Field::take(&mut bytes, "term")?;
        let mut body = Rpc::take_fields(number, &mut bytes, "kind")?;
        if let Rpc::Append { previous, entries, .. } = &mut body {
            let mut index = previous.index.0;
            for entry in entries {
                index = index.checked_add(1).ok_or(FormatError::Invalid("index"))?;
                entry.index = Index(index);
            }
        }
        expect_end(&bytes, RaftMessage { from, to, term, body })
    }
}

impl Entry {
    /// The length of [`Entry::header`].
    pub const HEADER_BYTES: usize = 9;

    /// The bytes that precede the data in an encoded entry. A log that accepts a record in two
    /// parts can use this to avoid copying the data.
    #[must_use]
    pub fn header(&self) -> [u8; Entry::HEADER_BYTES] {
        let [a, b, c, d, e, f, g, h] = self.term.0.to_le_bytes();
        [a, b, c, d, e, f, g, h, self.kind.number()]
    }

    /// Encodes the entry as a log record for [`Entry::decode`]: header, then data, as specified in
    /// `FORMAT.md`. The index is omitted, because the record's position in the log implies it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&self.header()[..], &self.data].concat()
    }

    /// Decodes the output of [`Entry::encode`] as the entry at `index`. Its data shares the memory
    /// of `record`.
    ///
    /// # Errors
    /// If the header is invalid. Everything after the header is data, so only the log can detect
    /// truncated data.
    pub fn decode(index: Index, mut record: Bytes) -> Result<Entry, FormatError> {
        let term = Field::take(&mut record, "term")?;
        let kind = Field::take(&mut record, "kind of an entry")?;
        Ok(Entry { term, index, kind, data: record })
    }
}

impl ConfChange {
    /// Encodes the change for [`ConfChange::decode`]. The result can serve as all or part of the
    /// data with which the change is proposed.
    ///
    /// # Panics
    /// If a joint change has more than 2^32 steps.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// Decodes the output of [`ConfChange::encode`].
    ///
    /// # Errors
    /// If `bytes` is not exactly one change.
    pub fn decode(bytes: &[u8]) -> Result<ConfChange, FormatError> {
        let mut bytes = Bytes::copy_from_slice(bytes);
        let change = Field::take(&mut bytes, "change")?;
        expect_end(&bytes, change)
    }
}

impl HardState {
    /// Encodes term and vote for [`HardState::decode`]. There is no checksum: the driver must
    /// replace the stored value atomically and detect corruption.
    #[must_use]
    pub fn encode(&self) -> [u8; 16] {
        let vote = self.vote.unwrap_or_default();
        let both = u128::from(self.term.0) | u128::from(vote.0) << 64;
        both.to_le_bytes()
    }

    /// Decodes the output of [`HardState::encode`].
    ///
    /// # Errors
    /// If `bytes` is not exactly 16 bytes long.
    pub fn decode(bytes: &[u8]) -> Result<HardState, FormatError> {
        let mut bytes = Bytes::copy_from_slice(bytes);
        let term = Field::take(&mut bytes, "term")?;
        let vote = Field::take(&mut bytes, "vote")?;
        expect_end(&bytes, HardState { term, vote: Some(vote).filter(|vote| *vote != NodeId(0)) })
    }
}

/// An encodable field. `name` identifies it in errors.
trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn take(bytes: &mut Bytes, name: &'static str) -> Result<Self, FormatError>;
}

/// An enum that is encoded as a one-byte tag followed by the variant's fields.
trait Tagged: Sized {
    fn number(&self) -> u8;
    fn put_fields(&self, out: &mut Vec<u8>);
    fn take_fields(number: u8, bytes: &mut Bytes, name: &'static str) -> Result<Self, FormatError>;
}

impl<T: Tagged> Field for T {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.number());
        self.put_fields(out);
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<T, FormatError> {
        let [number] = array(bytes, name)?;
        T::take_fields(number, bytes, name)
    }
}

/// Implements [`Tagged`] from a table of tag, variant, and fields in encoding order. A row after
/// `custom:` has a tag, a pattern, and the functions that encode and decode the fields.
macro_rules! tagged {
    (
        $type:ident: $($number:literal $kind:ident $fields:tt)+
        $(custom: $($tag:literal ($pattern:pat) $put:ident $take:ident)+)?
    ) => {
        impl Tagged for $type {
            fn number(&self) -> u8 {
                match self {
                    $($type::$kind { .. } => $number,)+
                    $($($pattern => $tag,)+)?
                }
            }

            fn put_fields(&self, _out: &mut Vec<u8>) {
                match self {
                    $($type::$kind $fields => fields!(put _out $fields),)+
                    $($($pattern => $put(self, _out),)+)?
                }
            }

            fn take_fields(
                number: u8,
                _bytes: &mut Bytes,
                name: &'static str,
            ) -> Result<$type, FormatError> {
                match number {
                    $($number => {
                        fields!(take _bytes $fields);
                        Ok($type::$kind $fields)
                    })+
                    $($($tag => $take(_bytes),)+)?
                    _ => Err(FormatError::Invalid(name)),
                }
            }
        }
    };
}

/// Encodes or decodes the fields of one variant, given in pattern syntax.
macro_rules! fields {
    (put $out:ident { $($field:ident),* }) => {{ $($field.put($out);)* }};
    (put $out:ident ( $($field:ident),* )) => {{ $($field.put($out);)* }};
    (take $bytes:ident { $($field:ident),* }) => {
        $(let $field = Field::take($bytes, stringify!($field))?;)*
    };
    (take $bytes:ident ( $($field:ident),* )) => { fields!(take $bytes { $($field),* }) };
}

tagged! { Rpc:
    1 PreVote { campaign, last, committed }
    2 PreVoteResponse { campaign, granted, committed }
    3 Vote { last, committed, ignore_lease }
    4 VoteResponse { granted, committed }
    5 Append { previous, commit, entries }
    6 AppendResponse { matched, counts_for_quorum }
    7 AppendRejected { previous, hint }
    8 Heartbeat { commit, round }
    9 HeartbeatResponse { round }
    12 Propose { proposals }
    13 TimeoutNow {}
    14 Snapshot { position, configuration }
    custom:
    10 (Rpc::ReadIndex { .. }) put_read take_read_request
    11 (Rpc::ReadIndexResponse { .. } | Rpc::Pulse { .. }) put_read take_read_response
}

/// The read id that marks a short read in a request, and a pulse in a response. Releases without
/// these extensions take it for a nonce that no read is waiting for.
const MARKER: ReadId = ReadId(0);

fn put_read(rpc: &Rpc, out: &mut Vec<u8>) {
    match rpc {
        Rpc::ReadIndex { ids, confirms_leader } => {
            put_length(usize::from(*confirms_leader) + ids.len(), out);
            confirms_leader.then_some(&MARKER).into_iter().chain(ids).for_each(|id| id.put(out));
        }
        Rpc::ReadIndexResponse { reads } => reads.put(out),
        Rpc::Pulse { silence_ns_min } => {
            vec![ReadReady { id: MARKER, index: Index(*silence_ns_min) }].put(out);
        }
        _ => unreachable!("the table lists the fields of {rpc:?}"),
    }
}

fn take_read_request(bytes: &mut Bytes) -> Result<Rpc, FormatError> {
    Field::take(bytes, "ids").map(read_request)
}

fn take_read_response(bytes: &mut Bytes) -> Result<Rpc, FormatError> {
    Field::take(bytes, "reads").map(read_response)
}

/// Interprets the list in a message of type 10.
pub(crate) fn read_request(mut ids: Vec<ReadId>) -> Rpc {
    let confirms_leader = matches!(ids[..], [MARKER, _, ..]);
    ids.drain(..usize::from(confirms_leader));
    Rpc::ReadIndex { ids, confirms_leader }
}

/// Interprets the list in a message of type 11.
pub(crate) fn read_response(reads: Vec<ReadReady>) -> Rpc {
    match reads[..] {
        [ReadReady { id: MARKER, index }] => Rpc::Pulse { silence_ns_min: index.0 },
        _ => Rpc::ReadIndexResponse { reads },
    }
}

tagged! { ForwardedProposal:
    0 Normal(data)
    1 Configuration { change, data }
}

tagged! { ConfChange:
    0 Noop {}
    1 Simple(step)
    2 Joint { auto_leave, steps }
    3 Leave {}
}

tagged! { ChangeStep:
    0 AddVoter(node)
    1 AddLearner(node)
    2 Remove(node)
}

tagged! { EntryKind:
    0 Normal {}
    1 Configuration {}
    2 Empty {}
}

/// An entry within an append. Its index is implicit, and [`RaftMessage::decode`] fills it in.
impl Field for Entry {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.header());
        self.data.put(out);
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<Entry, FormatError> {
        let term = Field::take(bytes, "term of an entry")?;
        let kind = Field::take(bytes, "kind of an entry")?;
        Ok(Entry { term, index: Index(0), kind, data: Field::take(bytes, name)? })
    }
}

impl Field for Position {
    fn put(&self, out: &mut Vec<u8>) {
        self.index.put(out);
        self.term.put(out);
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<Position, FormatError> {
        Ok(Position { index: Field::take(bytes, name)?, term: Field::take(bytes, name)? })
    }
}

impl Field for ReadReady {
    fn put(&self, out: &mut Vec<u8>) {
        self.id.put(out);
        self.index.put(out);
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<ReadReady, FormatError> {
        Ok(ReadReady { id: Field::take(bytes, name)?, index: Field::take(bytes, name)? })
    }
}

/// A configuration has its own versioned encoding, which is embedded as a payload.
impl Field for Configuration {
    fn put(&self, out: &mut Vec<u8>) {
        Bytes::from(self.encode()).put(out);
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<Configuration, FormatError> {
        Configuration::decode(&Bytes::take(bytes, name)?).map_err(|_| FormatError::Invalid(name))
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_length(self.len(), out);
        self.iter().for_each(|item| item.put(out));
    }

    /// The count may be corrupt, so the list grows as items are decoded and is not preallocated.
    fn take(bytes: &mut Bytes, name: &'static str) -> Result<Vec<T>, FormatError> {
        let count = u32::from_le_bytes(array(bytes, name)?);
        (0..count).map(|_| T::take(bytes, name)).collect()
    }
}

impl Field for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        put_length(self.len(), out);
        out.extend_from_slice(self);
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<Bytes, FormatError> {
        let length = u32::from_le_bytes(array(bytes, name)?) as usize;
        if bytes.len() < length {
            return Err(FormatError::Short(name));
        }
        Ok(bytes.split_to(length))
    }
}

impl Field for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<bool, FormatError> {
        match array(bytes, name)? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(FormatError::Invalid(name)),
        }
    }
}

impl Field for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_le_bytes());
    }

    fn take(bytes: &mut Bytes, name: &'static str) -> Result<u64, FormatError> {
        array(bytes, name).map(u64::from_le_bytes)
    }
}

macro_rules! numbers {
    ($($number:ident)+) => {$(
        impl Field for $number {
            fn put(&self, out: &mut Vec<u8>) {
                self.0.put(out);
            }

            fn take(bytes: &mut Bytes, name: &'static str) -> Result<$number, FormatError> {
                Field::take(bytes, name).map($number)
            }
        }
    )+};
}

numbers! { Term Index NodeId ReadId }

fn put_length(length: usize, out: &mut Vec<u8>) {
    let length = u32::try_from(length).expect("length must fit in 32 bits");
    out.extend_from_slice(&length.to_le_bytes());
}

fn array<const N: usize>(bytes: &mut Bytes, name: &'static str) -> Result<[u8; N], FormatError> {
    let taken = *bytes.first_chunk().ok_or(FormatError::Short(name))?;
    bytes::Buf::advance(bytes, N);
    Ok(taken)
}

/// Returns `value`, or an error if there are trailing bytes.
fn expect_end<T>(left: &Bytes, value: T) -> Result<T, FormatError> {
    if left.is_empty() { Ok(value) } else { Err(FormatError::Trailing(left.len())) }
}
