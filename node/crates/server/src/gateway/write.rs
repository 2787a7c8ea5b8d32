//! Transcodes encoded protobuf directly to JSON, without building an intermediate value.
//!
//! Fields have the names and the order of the .proto file. Default values are omitted, 64-bit
//! integers are strings, and bytes are base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::decode_varint;

use crate::grpc::schema::{Field, Kind, Message, MessageId, SCHEMA};
use crate::limits::{Account, Exhausted, Reservation};
use WriteError::Malformed;

/// Why a message could not be transcoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WriteError {
    /// The input is not a valid protobuf message.
    #[error("cannot convert the response to JSON: malformed protobuf")]
    Malformed,
    /// The JSON output exceeds the client's memory budget.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
}

/// Space that is kept free after each value, for punctuation, a field name and a number.
const SPARE_BYTES: usize = 128;

/// The longest escape sequence for one byte of a string.
const ESCAPE_BYTES: usize = 6;

/// Writes one message as JSON. The input may arrive in chunks, and a repeated field or a nested
/// message may span several of them. Each chunk must end at a field boundary, at any nesting level.
#[derive(Debug)]
pub(super) struct Writer {
    message: &'static Message,
    /// The output that has not been taken yet.
    out: Vec<u8>,
    /// Reserves memory before `out` grows. After `take`, it covers the taken output until more is
    /// added.
    reservation: Option<Reservation>,
    /// The index of the repeated field whose JSON array the last chunk left open.
    open: Option<usize>,
    /// The nested messages that the last chunk left incomplete, outermost first.
    nested: Vec<Nested>,
    is_started: bool,
    /// A stack with the field positions of the messages that are being written.
    runs: Vec<Run>,
}

/// A nested message that continues in the next chunk.
#[derive(Clone, Copy, Debug)]
struct Nested {
    message: &'static Message,
    /// The bytes still to come, excluding those of an incomplete message nested in this one.
    remaining: usize,
    /// The index of the parent's repeated field, if this message is an element of one.
    parent_list: Option<usize>,
}

/// The byte range of consecutive values of one field.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// The index of the field in its message.
    index: usize,
    from: usize,
    to: usize,
}

/// A protobuf value in wire format.
#[derive(Clone, Copy, Debug)]
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl Writer {
    pub(super) fn new(id: MessageId) -> Self {
        Self {
            message: SCHEMA.message(id),
            out: Vec::new(),
            reservation: None,
            open: None,
            nested: Vec::new(),
            is_started: false,
            runs: Vec::new(),
        }
    }

    /// A writer whose output starts with `text`.
    pub(super) fn with_prefix(id: MessageId, text: &[u8]) -> Self {
        Self { out: text.to_vec(), ..Self::new(id) }
    }

    /// Charges the output to a client's account.
    pub(super) fn charged_to(self, account: &Account) -> Self {
        Self { reservation: Some(Reservation::new(account)), ..self }
    }

    /// Transcodes the next chunk.
    ///
    /// # Errors
    ///
    /// [`WriteError`].
    pub(super) fn add(&mut self, mut chunk: &[u8]) -> Result<(), WriteError> {
        if !std::mem::replace(&mut self.is_started, true) {
            self.out.push(b'{');
        }
        while !chunk.is_empty() {
            let (message, remaining) = match self.nested.last() {
                Some(nested) => (nested.message, nested.remaining),
                None => (self.message, usize::MAX),
            };
            let own = &chunk[..chunk.len().min(remaining)];
            let (complete, mut incomplete) = own.split_at(complete_fields_len(own));
            let open = self.open.take();
            self.open = self.fields(message, complete, open)?;
            let inner = match incomplete.is_empty() {
                true => None,
                false => Some(self.begin_nested(message, &mut incomplete)?),
            };
            let taken = own.len() - incomplete.len();
            chunk = &chunk[taken..];
            if let Some(nested) = self.nested.last_mut() {
                let left = remaining - taken;
                let inner = inner.map_or(0, |inner| inner.remaining);
                nested.remaining = left.checked_sub(inner).ok_or(Malformed)?;
            }
            self.nested.extend(inner);
            while let Some(complete) = self.nested.pop_if(|nested| nested.remaining == 0) {
                if std::mem::replace(&mut self.open, complete.parent_list).is_some() {
                    self.out.push(b']');
                }
                self.out.push(b'}');
            }
        }
        Ok(())
    }

    /// Consumes the tag and length of a nested message from `bytes`, and opens its JSON object.
    fn begin_nested(&mut self, parent: &Message, bytes: &mut &[u8]) -> Result<Nested, WriteError> {
        let tag = decode_varint(bytes).map_err(|_| Malformed)?;
        let length = decode_varint(bytes).map_err(|_| Malformed)?;
        let has_tag = |field: &Field| u64::from(field.number) << 3 | 2 == tag;
        let index = parent.fields.iter().position(has_tag).ok_or(Malformed)?;
        let field = &parent.fields[index];
        let Kind::Message(id) = field.kind else { return Err(Malformed) };
        match self.open.take() {
            Some(list) if list == index => self.out.push(b','),
            other => {
                self.out.extend(other.map(|_| b']'));
                self.label(field);
                self.out.extend(field.is_list.then_some(b'['));
            }
        }
        self.out.push(b'{');
        Ok(Nested {
            message: SCHEMA.message(id),
            remaining: usize::try_from(length).map_err(|_| Malformed)?,
            parent_list: field.is_list.then_some(index),
        })
    }

    /// The number of output bytes that have not been taken.
    pub(super) fn written(&self) -> usize {
        self.out.len()
    }

    /// Takes the output written so far.
    pub(super) fn take(&mut self) -> Vec<u8> {
        // Keep output that ends in an opening bracket: the next write checks it to omit the comma.
        match self.out.last() {
            Some(b'{' | b'[') => Vec::new(),
            _ => std::mem::take(&mut self.out),
        }
    }

    /// Finishes the message.
    ///
    /// # Errors
    ///
    /// [`WriteError::Malformed`] if the last chunk ended inside a nested message.
    pub(super) fn end(&mut self) -> Result<(), WriteError> {
        if !self.nested.is_empty() {
            return Err(Malformed);
        }
        if !std::mem::replace(&mut self.is_started, true) {
            self.out.push(b'{');
        }
        if self.open.take().is_some() {
            self.out.push(b']');
        }
        self.out.push(b'}');
        Ok(())
    }

    fn message(&mut self, message: &'static Message, bytes: &[u8]) -> Result<(), WriteError> {
        self.out.push(b'{');
        if self.fields(message, bytes, None)?.is_some() {
            self.out.push(b']');
        }
        self.out.push(b'}');
        Ok(())
    }

    /// Appends fields to the current object. A final array is left open, because it may continue,
    /// and the index of its field is returned.
    fn fields(
        &mut self,
        message: &'static Message,
        bytes: &[u8],
        mut open: Option<usize>,
    ) -> Result<Option<usize>, WriteError> {
        let first = self.runs.len();
        self.find(message, bytes)?;
        let runs = &mut self.runs[first..];
        if !runs.is_sorted_by_key(|run| run.index) {
            runs.sort_by_key(|run| run.index);
        }
        for at in first..self.runs.len() {
            let Run { index, from, to } = self.runs[at];
            let (field, mut values) = (&message.fields[index], &bytes[from..to]);
            if open.is_some_and(|list| list != index) {
                self.out.push(b']');
                open = None;
            }
            if field.is_list {
                while !values.is_empty() {
                    let value = next(&mut values)?.1;
                    self.elements(field, value, open != Some(index))?;
                    open = Some(index);
                }
                continue;
            }
            let mut last = None;
            while !values.is_empty() {
                last = Some(next(&mut values)?.1);
            }
            let is_empty = match last {
                Some(Value::Number(0)) | None => true,
                Some(Value::Bytes(bytes)) => {
                    bytes.is_empty() && !matches!(field.kind, Kind::Message(_))
                }
                Some(Value::Number(_)) => false,
            };
            if let Some(value) = last.filter(|_| !is_empty || field.oneof.is_some()) {
                self.label(field);
                self.value(field, value)?;
            }
        }
        self.runs.truncate(first);
        Ok(open)
    }

    /// Records the positions of the known fields in `runs`.
    fn find(&mut self, message: &Message, bytes: &[u8]) -> Result<(), WriteError> {
        let (mut rest, mut at, mut index) = (bytes, 0, 0);
        let first = self.runs.len();
        while !rest.is_empty() {
            let number = next(&mut rest)?.0;
            let (from, to) = (at, bytes.len() - rest.len());
            at = to;
            // Fields usually repeat or come in order, so search from the previous one first.
            let found = |field: &Field| field.number == number;
            let after = message.fields[index..].iter().position(found).map(|more| index + more);
            let Some(found) = after.or_else(|| message.fields.iter().position(found)) else {
                continue;
            };
            index = found;
            match self.runs[first..].last_mut() {
                Some(run) if run.index == index && run.to == from => run.to = to,
                _ => self.runs.push(Run { index, from, to }),
            }
        }
        Ok(())
    }

    /// Writes the array elements in one value, which may hold several packed numbers.
    fn elements(
        &mut self,
        field: &Field,
        value: Value<'_>,
        is_first: bool,
    ) -> Result<(), WriteError> {
        if is_first {
            self.label(field);
            self.out.push(b'[');
        }
        let is_packed = !matches!(field.kind, Kind::Text | Kind::Bytes | Kind::Message(_));
        let Value::Bytes(mut packed) = value else { return self.element(field, value) };
        if !is_packed {
            return self.element(field, value);
        }
        while !packed.is_empty() {
            let number = decode_varint(&mut packed).map_err(|_| Malformed)?;
            self.element(field, Value::Number(number))?;
        }
        Ok(())
    }

    fn element(&mut self, field: &Field, value: Value<'_>) -> Result<(), WriteError> {
        if self.out.last() != Some(&b'[') {
            self.out.push(b',');
        }
        self.value(field, value)
    }

    fn label(&mut self, field: &Field) {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        self.out.extend_from_slice(field.label.as_bytes());
    }

    fn value(&mut self, field: &Field, value: Value<'_>) -> Result<(), WriteError> {
        if let Some(reservation) = &mut self.reservation {
            let bytes = match (field.kind, value) {
                (Kind::Text, Value::Bytes(text)) => ESCAPE_BYTES * text.len(),
                (Kind::Bytes, Value::Bytes(bytes)) => bytes.len().div_ceil(3) * 4,
                _ => 0,
            };
            reservation.grow(&mut self.out, bytes + SPARE_BYTES)?;
        }
        match (field.kind, value) {
            (Kind::Int64, Value::Number(number)) => self.quoted(&(number as i64)),
            (Kind::Uint64, Value::Number(number)) => self.quoted(&number),
            (Kind::Int32, Value::Number(number)) => self.token(&(number as i32)),
            (Kind::Uint32, Value::Number(number)) => self.token(&(number as u32)),
            (Kind::Bool, Value::Number(number)) => self.token(&(number != 0)),
            (Kind::Enum(id), Value::Number(number)) => {
                let number = number as i32;
                match SCHEMA.values(id).iter().find(|(_, known)| *known == number) {
                    Some((name, _)) => self.token(name),
                    None => self.token(&number),
                }
            }
            (Kind::Text, Value::Bytes(text)) => {
                self.token(std::str::from_utf8(text).map_err(|_| Malformed)?);
            }
            (Kind::Bytes, Value::Bytes(bytes)) => self.bytes(bytes),
            (Kind::Message(id), Value::Bytes(bytes)) => {
                return self.message(SCHEMA.message(id), bytes);
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }

    fn token(&mut self, value: &(impl serde::Serialize + ?Sized)) {
        serde_json::to_writer(&mut self.out, value).expect("numbers and strings always serialize");
    }

    fn quoted(&mut self, number: &impl serde::Serialize) {
        self.out.push(b'"');
        self.token(number);
        self.out.push(b'"');
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.out.push(b'"');
        let start = self.out.len();
        self.out.resize(start + bytes.len().div_ceil(3) * 4, 0);
        let written = STANDARD.encode_slice(bytes, &mut self.out[start..]);
        self.out.truncate(start + written.expect("the buffer is large enough for the base64 text"));
        self.out.push(b'"');
    }
}

/// The length of the longest prefix that consists of complete fields.
fn complete_fields_len(bytes: &[u8]) -> usize {
    let (mut rest, mut complete) = (bytes, 0);
    while !rest.is_empty() && next(&mut rest).is_ok() {
        complete = bytes.len() - rest.len();
    }
    complete
}

/// Consumes the next field, and returns its number and value.
fn next<'a>(bytes: &mut &'a [u8]) -> Result<(u32, Value<'a>), WriteError> {
    let tag = decode_varint(bytes).map_err(|_| Malformed)?;
    let number = u32::try_from(tag >> 3).map_err(|_| Malformed)?;
    let value = match tag & 7 {
        0 => Value::Number(decode_varint(bytes).map_err(|_| Malformed)?),
        2 => {
            let length = decode_varint(bytes).map_err(|_| Malformed)?;
            let length = usize::try_from(length).map_err(|_| Malformed)?;
            let (value, rest) = bytes.split_at_checked(length).ok_or(Malformed)?;
            *bytes = rest;
            Value::Bytes(value)
        }
        // The etcd API has no fixed-width fields.
        _ => return Err(Malformed),
    };
    Ok((number, value))
}
