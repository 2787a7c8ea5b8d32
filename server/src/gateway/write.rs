//! From the bytes of a message to JSON, without a value in between.
//!
//! Fields come in the order of the .proto file and under its names. Zeros and empty values are left
//! out, numbers of 64 bits are text, bytes are base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::decode_varint;

use super::schema::{Field, Kind, Message, MessageId, SCHEMA};
use crate::limits::{Account, Exhausted, Reservation};
use WriteError::Malformed;

/// Why a message was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WriteError {
    /// These are no bytes of a message.
    #[error("an answer of the member cannot be read")]
    Malformed,
    /// The client's connection has no memory for the text.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
}

/// Space that is kept free after each value, for punctuation, a field name and a number.
const SPARE_BYTES: usize = 128;

/// The longest escape sequence for one byte of a string.
const ESCAPE_BYTES: usize = 6;

/// Writes a message. It may come in several pieces: then the elements of a list may go on in the
/// next piece, and so may a nested message. A piece ends between two fields of some message.
#[derive(Debug)]
pub(super) struct Writer {
    message: &'static Message,
    /// What was written and not taken.
    out: Vec<u8>,
    /// Pays for `out` before it grows. After `take`, it pays for the taken text until more is
    /// added.
    reservation: Option<Reservation>,
    /// The list that the last piece has left open.
    open: Option<usize>,
    /// The nested messages that the last piece has left incomplete, the outermost first.
    nested: Vec<Nested>,
    is_begun: bool,
    /// Where the fields of the messages that are being written stand.
    runs: Vec<Run>,
}

/// A nested message that continues in the next piece.
#[derive(Clone, Copy, Debug)]
struct Nested {
    message: &'static Message,
    /// Its bytes that are still to come, without those of an incomplete message in it.
    remaining: usize,
    /// The list of its parent that it is an element of.
    parent_list: Option<usize>,
}

/// Values of one field that follow each other.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// The place of the field in its message.
    place: usize,
    from: usize,
    to: usize,
}

/// A value as it is encoded.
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
            is_begun: false,
            runs: Vec::new(),
        }
    }

    /// The same behind other text.
    pub(super) fn within(id: MessageId, text: &[u8]) -> Self {
        Self { out: text.to_vec(), ..Self::new(id) }
    }

    /// Charges the text to a client.
    pub(super) fn charged_to(self, account: &Account) -> Self {
        Self { reservation: Some(Reservation::new(account)), ..self }
    }

    /// Writes the next piece.
    ///
    /// # Errors
    /// [`WriteError`]
    pub(super) fn add(&mut self, mut piece: &[u8]) -> Result<(), WriteError> {
        if !std::mem::replace(&mut self.is_begun, true) {
            self.out.push(b'{');
        }
        while !piece.is_empty() {
            let (message, remaining) = match self.nested.last() {
                Some(nested) => (nested.message, nested.remaining),
                None => (self.message, usize::MAX),
            };
            let own = &piece[..piece.len().min(remaining)];
            let (whole, mut incomplete) = own.split_at(whole_fields(own));
            let open = self.open.take();
            self.open = self.fields(message, whole, open)?;
            let inner = match incomplete.is_empty() {
                true => None,
                false => Some(self.begin_nested(message, &mut incomplete)?),
            };
            let taken = own.len() - incomplete.len();
            piece = &piece[taken..];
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

    /// Takes the tag and the length of a nested message from `bytes`, and opens its object.
    fn begin_nested(&mut self, parent: &Message, bytes: &mut &[u8]) -> Result<Nested, WriteError> {
        let tag = decode_varint(bytes).map_err(|_| Malformed)?;
        let length = decode_varint(bytes).map_err(|_| Malformed)?;
        let has_tag = |field: &Field| u64::from(field.number) << 3 | 2 == tag;
        let place = parent.fields.iter().position(has_tag).ok_or(Malformed)?;
        let field = &parent.fields[place];
        let Kind::Message(id) = field.kind else { return Err(Malformed) };
        match self.open.take() {
            Some(list) if list == place => self.out.push(b','),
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
            parent_list: field.is_list.then_some(place),
        })
    }

    /// How many bytes were written and not taken.
    pub(super) fn written(&self) -> usize {
        self.out.len()
    }

    /// Takes what was written.
    pub(super) fn take(&mut self) -> Vec<u8> {
        // What comes next depends on whether something is there before it.
        match self.out.last() {
            Some(b'{' | b'[') => Vec::new(),
            _ => std::mem::take(&mut self.out),
        }
    }

    /// There is no further piece.
    ///
    /// # Errors
    /// [`WriteError::Malformed`] if the last piece ended inside a nested message.
    pub(super) fn end(&mut self) -> Result<(), WriteError> {
        if !self.nested.is_empty() {
            return Err(Malformed);
        }
        if !std::mem::replace(&mut self.is_begun, true) {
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

    /// Writes fields behind those that are there. A list is left open at the end, since it may go
    /// on.
    fn fields(
        &mut self,
        message: &'static Message,
        bytes: &[u8],
        mut open: Option<usize>,
    ) -> Result<Option<usize>, WriteError> {
        let first = self.runs.len();
        self.find(message, bytes)?;
        let runs = &mut self.runs[first..];
        if !runs.is_sorted_by_key(|run| run.place) {
            runs.sort_by_key(|run| run.place);
        }
        for at in first..self.runs.len() {
            let Run { place, from, to } = self.runs[at];
            let (field, mut values) = (&message.fields[place], &bytes[from..to]);
            if open.is_some_and(|list| list != place) {
                self.out.push(b']');
                open = None;
            }
            if field.is_list {
                while !values.is_empty() {
                    let value = next(&mut values)?.1;
                    self.elements(field, value, open != Some(place))?;
                    open = Some(place);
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

    /// Notes where the fields are that the message knows.
    fn find(&mut self, message: &Message, bytes: &[u8]) -> Result<(), WriteError> {
        let (mut rest, mut at, mut place) = (bytes, 0, 0);
        let first = self.runs.len();
        while !rest.is_empty() {
            let number = next(&mut rest)?.0;
            let (from, to) = (at, bytes.len() - rest.len());
            at = to;
            // Fields mostly come in their order, or the same one again.
            let found = |field: &Field| field.number == number;
            let behind = message.fields[place..].iter().position(found).map(|more| place + more);
            let Some(found) = behind.or_else(|| message.fields.iter().position(found)) else {
                continue;
            };
            place = found;
            match self.runs[first..].last_mut() {
                Some(run) if run.place == place && run.to == from => run.to = to,
                _ => self.runs.push(Run { place, from, to }),
            }
        }
        Ok(())
    }

    /// Writes the elements of a list that a value holds. Numbers may be packed, many in one.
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
        serde_json::to_writer(&mut self.out, value).expect("numbers and texts have a form in JSON");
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
        self.out.truncate(start + written.expect("there is room for each third byte"));
        self.out.push(b'"');
    }
}

/// How many bytes at the beginning are whole fields.
fn whole_fields(bytes: &[u8]) -> usize {
    let (mut rest, mut whole) = (bytes, 0);
    while !rest.is_empty() && next(&mut rest).is_ok() {
        whole = bytes.len() - rest.len();
    }
    whole
}

/// Takes the next field: its number and its value.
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
        // The interface has no numbers of a fixed width.
        _ => return Err(Malformed),
    };
    Ok((number, value))
}
