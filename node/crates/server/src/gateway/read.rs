//! Transcodes JSON directly to encoded protobuf, without building an intermediate value.
//!
//! The rules are those of Go's protojson, which etcd uses. Field names are as in the .proto files
//! or in camel case, integers may use any JSON number syntax and may be quoted, and bytes are
//! base64. Unknown fields and enum names are ignored.
//!
//! Error messages never quote a value, because it may be a password.

use std::borrow::Cow;
use std::fmt;

use base64::Engine;
use base64::alphabet::{self, Alphabet};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::value::RawValue;

use crate::grpc::schema::{Field, Kind, Message, MessageId, SCHEMA};

/// Why JSON input is not a valid message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON: {0}")]
pub(super) struct Malformed(String);

impl From<serde_json::Error> for Malformed {
    fn from(error: serde_json::Error) -> Self {
        let text = error.to_string();
        // serde's "invalid type" message would quote the value.
        Self(match text.starts_with("invalid type") {
            true => format!(
                "wrong value type for the field at line {} column {}",
                error.line(),
                error.column()
            ),
            false => text,
        })
    }
}

/// Encodes the first JSON value in `text` and appends it to `out`. Trailing input is ignored, and
/// blank input is an empty message.
///
/// # Errors
///
/// [`Malformed`]. The bytes appended to `out` are then meaningless.
pub(super) fn message(id: MessageId, text: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
    if text.iter().all(|byte| b" \t\r\n".contains(byte)) {
        return Ok(());
    }
    // serde_json limits the nesting depth to 128.
    let mut json = serde_json::Deserializer::from_slice(text);
    json.deserialize_map(Fields { message: SCHEMA.message(id), out })?;
    Ok(())
}

/// Reads an object as the fields of a message.
struct Fields<'a> {
    message: &'a Message,
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for Fields<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<(), M::Error> {
        let Self { message, out } = self;
        let (mut seen, mut oneofs_set) = (0_u64, 0_u64);
        while let Some(index) = map.next_key_seed(FieldName(message))? {
            let Some(index) = index else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let field = &message.fields[index];
            let field_error =
                |why| M::Error::custom(format!("field {:?} of {} {why}", field.name, message.name));
            if seen & (1 << index) != 0 {
                return Err(field_error("is set twice"));
            }
            seen |= 1 << index;
            let is_given = map.next_value_seed(FieldValue { field, out })?;
            if let Some(oneof) = field.oneof.filter(|_| is_given) {
                if oneofs_set & (1 << oneof) != 0 {
                    return Err(field_error("conflicts with another field of the same oneof"));
                }
                oneofs_set |= 1 << oneof;
            }
        }
        Ok(())
    }
}

/// Reads a field name and returns the field's index in its message.
struct FieldName<'a>(&'a Message);

impl<'de> DeserializeSeed<'de> for FieldName<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Option<usize>, D::Error> {
        json.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldName<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E>(self, name: &str) -> Result<Option<usize>, E> {
        Ok(self.0.named(name))
    }
}

/// Reads the value of a field. Returns `false` for `null`, which leaves the field unset.
struct FieldValue<'a> {
    field: &'a Field,
    out: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for FieldValue<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        match self.field {
            Field { is_list: false, kind: Kind::Message(_), .. } | Field { is_list: true, .. } => {
                json.deserialize_option(self)
            }
            field => {
                let text = <&RawValue>::deserialize(json)?.get();
                let is_given = text != "null";
                if is_given {
                    scalar(field, text, self.out)?;
                }
                Ok(is_given)
            }
        }
    }
}

impl<'de> Visitor<'de> for FieldValue<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_none<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        match self.field.is_list {
            true => json.deserialize_seq(Items(self))?,
            false => Item(self).deserialize(json)?,
        }
        Ok(true)
    }
}

/// Reads all elements of a list.
struct Items<'a>(FieldValue<'a>);

impl<'de> Visitor<'de> for Items<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<(), S::Error> {
        let FieldValue { field, out } = self.0;
        while list.next_element_seed(Item(FieldValue { field, out }))?.is_some() {}
        Ok(())
    }
}

/// Reads one value, which must not be `null`.
struct Item<'a>(FieldValue<'a>);

impl<'de> DeserializeSeed<'de> for Item<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let FieldValue { field, out } = self.0;
        let Kind::Message(id) = field.kind else {
            return scalar(field, <&RawValue>::deserialize(json)?.get(), out);
        };
        put_tag(field, WIRE_LEN, out);
        let start = out.len();
        json.deserialize_map(Fields { message: SCHEMA.message(id), out })?;
        put_length_before(start, out);
        Ok(())
    }
}

/// Protobuf wire types.
const WIRE_VARINT: u32 = 0;
const WIRE_LEN: u32 = 2;

/// Appends a scalar field whose JSON value is `text`.
fn scalar<E: Error>(field: &Field, text: &str, out: &mut Vec<u8>) -> Result<(), E> {
    put_scalar(field, text, out)
        .map_err(|expected| E::custom(format!("field {:?} must be {expected}", field.name)))
}

/// Implements [`scalar`]. The error describes the expected value.
fn put_scalar(field: &Field, text: &str, out: &mut Vec<u8>) -> Result<(), &'static str> {
    let number = match field.kind {
        Kind::Text => {
            let text = string_value(text).ok_or("a string")?;
            put_bytes(field, text.as_bytes(), out);
            return Ok(());
        }
        Kind::Bytes => {
            let bytes =
                string_value(text).and_then(|text| decode(&text)).ok_or("a base64 string")?;
            put_bytes(field, &bytes, out);
            return Ok(());
        }
        Kind::Bool => match text {
            "true" => 1,
            "false" => 0,
            _ => return Err("true or false"),
        },
        Kind::Enum(id) => match string_value(text) {
            Some(name) => match SCHEMA.values(id).iter().find(|(known, _)| *known == name) {
                Some((_, number)) => i64::from(*number) as u64,
                None => return Ok(()),
            },
            None => encode_signed::<i32>(parse_integer(text)).ok_or("an enum name or number")?,
        },
        Kind::Int64 => encode_signed::<i64>(number(text)).ok_or("a 64-bit integer")?,
        Kind::Int32 => encode_signed::<i32>(number(text)).ok_or("a 32-bit integer")?,
        Kind::Uint64 => {
            let number = number(text).and_then(|number| u64::try_from(number).ok());
            number.ok_or("an unsigned 64-bit integer")?
        }
        Kind::Uint32 => {
            let number = number(text).and_then(|number| u32::try_from(number).ok());
            number.ok_or("an unsigned 32-bit integer")?.into()
        }
        Kind::Message(_) => unreachable!("the caller handles fields of message type itself"),
    };
    put_tag(field, WIRE_VARINT, out);
    put_varint(number, out);
    Ok(())
}

/// The varint value of a signed integer, if it fits in `T`.
fn encode_signed<T: TryFrom<i128> + Into<i64>>(number: Option<i128>) -> Option<u64> {
    number.and_then(|number| T::try_from(number).ok()).map(|number| number.into() as u64)
}

/// Unquotes and unescapes a JSON string; `None` for any other value.
fn string_value(text: &str) -> Option<Cow<'_, str>> {
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    match inner.contains('\\') {
        true => serde_json::from_str::<String>(text).ok().map(Cow::Owned),
        false => Some(Cow::Borrowed(inner)),
    }
}

/// Parses an integer, which may be quoted.
fn number(text: &str) -> Option<i128> {
    let Some(inner) = string_value(text) else { return parse_integer(text) };
    // The quoted text must itself be a valid JSON number.
    let is_number = serde_json::from_str::<&RawValue>(&inner).is_ok_and(|raw| raw.get() == inner);
    if is_number { parse_integer(&inner) } else { None }
}

/// Parses a JSON number with an integer value. It may have a decimal point or an exponent.
fn parse_integer(text: &str) -> Option<i128> {
    /// The maximum number of digits in a 64-bit integer.
    const DIGITS_MAX: usize = 20;
    let digits = text.strip_prefix('-').unwrap_or(text);
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if digits.len() <= DIGITS_MAX && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().ok();
    }
    let (mantissa, exponent) = digits.split_once(['e', 'E']).unwrap_or((digits, "0"));
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let written = format!("{integer}{fraction}");
    let significant = written.trim_start_matches('0');
    if significant.is_empty() {
        return Some(0);
    }
    // The number of zeros to append or, if negative, of trailing digits that must be zero.
    let zeros = exponent.parse::<i32>().ok()? as isize - fraction.len() as isize;
    let kept = significant.len().checked_add_signed(zeros).filter(|kept| *kept <= DIGITS_MAX)?;
    let (kept, rest) = significant.split_at(kept.min(significant.len()));
    if rest.bytes().any(|byte| byte != b'0') {
        return None;
    }
    let number: i128 = format!("{kept}{}", "0".repeat(zeros.max(0) as usize)).parse().ok()?;
    Some(if text.starts_with('-') { -number } else { number })
}

const fn engine(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(padding);
    GeneralPurpose::new(alphabet, config)
}

static STANDARD: GeneralPurpose = engine(&alphabet::STANDARD, DecodePaddingMode::RequireCanonical);
static STANDARD_NO_PAD: GeneralPurpose =
    engine(&alphabet::STANDARD, DecodePaddingMode::RequireNone);
static URL_SAFE: GeneralPurpose = engine(&alphabet::URL_SAFE, DecodePaddingMode::RequireCanonical);
static URL_SAFE_NO_PAD: GeneralPurpose =
    engine(&alphabet::URL_SAFE, DecodePaddingMode::RequireNone);

/// Decodes standard or URL-safe base64, with optional padding and line breaks.
fn decode(text: &str) -> Option<Vec<u8>> {
    let is_url_safe = text.contains(['-', '_']);
    let engine = match (is_url_safe, text.len().is_multiple_of(4)) {
        (false, true) => &STANDARD,
        (false, false) => &STANDARD_NO_PAD,
        (true, true) => &URL_SAFE,
        (true, false) => &URL_SAFE_NO_PAD,
    };
    match text.contains(['\r', '\n']) {
        true => engine.decode(text.replace(['\r', '\n'], "")).ok(),
        false => engine.decode(text).ok(),
    }
}

fn put_tag(field: &Field, wire: u32, out: &mut Vec<u8>) {
    put_varint(u64::from(field.number << 3 | wire), out);
}

pub(super) fn put_bytes(field: &Field, bytes: &[u8], out: &mut Vec<u8>) {
    put_tag(field, WIRE_LEN, out);
    put_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn put_varint(number: u64, out: &mut Vec<u8>) {
    prost::encoding::encode_varint(number, out);
}

/// Inserts the length of `out[start..]` at `start`, as a varint.
fn put_length_before(start: usize, out: &mut Vec<u8>) {
    let length = out.len() - start;
    put_varint(length as u64, out);
    let width = out.len() - start - length;
    out[start..].rotate_right(width);
}
