//! Converts an object from Kubernetes' protobuf encoding to its JSON form. A field that the schema
//! lacks, or that does not match it, has its number as its name.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use prost::encoding::{WireType, decode_key, decode_varint};
use serde_json::{Map, Value};

use super::schema::{self, Field};

/// Together they bound the stack, the memory and the time. Real objects are far below both.
const DEPTH_MAX: usize = 40;
const FIELDS_MAX: usize = 300_000;

#[derive(Clone, Copy)]
enum Raw<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The fields of a message, in their order.
struct Fields<'a>(Vec<(u32, Raw<'a>)>);

impl<'a> Fields<'a> {
    fn get(&self, number: u32) -> Option<Raw<'a>> {
        self.0.iter().rfind(|field| field.0 == number).map(|field| field.1)
    }

    fn number(&self, number: u32) -> i64 {
        if let Some(Raw::Number(value)) = self.get(number) { value as i64 } else { 0 }
    }

    fn bytes(&self, number: u32) -> &'a [u8] {
        if let Some(Raw::Bytes(bytes)) = self.get(number) { bytes } else { &[] }
    }

    fn text(&self, number: u32) -> String {
        String::from_utf8_lossy(self.bytes(number)).into_owned()
    }
}

/// Decodes a `runtime.Unknown`. Returns `None` if it is malformed or exceeds the limits.
pub(super) fn decode(envelope: &[u8]) -> Option<Value> {
    let mut decoder = Decoder { fields_left: FIELDS_MAX, depth: 0 };
    let envelope = decoder.split(envelope)?;
    let type_meta = decoder.split(envelope.bytes(1))?;
    let (api_version, kind) = (type_meta.text(1), type_meta.text(2));
    let fields = decoder.message(schema::message_of(&api_version, &kind), envelope.bytes(2))?;
    let head = [("apiVersion", api_version), ("kind", kind)];
    let object = head.into_iter().map(|(name, text)| (name.to_owned(), text.into())).chain(fields);
    (decoder.fields_left > 0).then(|| object.collect())
}

struct Decoder {
    fields_left: usize,
    depth: usize,
}

impl Decoder {
    fn split<'a>(&mut self, mut bytes: &'a [u8]) -> Option<Fields<'a>> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            self.fields_left = self.fields_left.checked_sub(1)?;
            let (number, wire_type) = decode_key(&mut bytes).ok()?;
            let mut varint = || decode_varint(&mut bytes).ok();
            let length = match wire_type {
                WireType::Varint => {
                    fields.push((number, Raw::Number(varint()?)));
                    continue;
                }
                WireType::LengthDelimited => usize::try_from(varint()?).ok()?,
                WireType::SixtyFourBit => 8,
                WireType::ThirtyTwoBit => 4,
                WireType::StartGroup | WireType::EndGroup => return None,
            };
            fields.push((number, Raw::Bytes(bytes.split_off(..length)?)));
        }
        Some(Fields(fields))
    }

    fn message(&mut self, name: &str, bytes: &[u8]) -> Option<Map<String, Value>> {
        let fields = self.split(bytes).filter(|_| self.depth < DEPTH_MAX)?;
        let mut object = Map::new();
        self.depth += 1;
        for (number, raw) in fields.0 {
            let field = schema::field(name, number);
            if field.and_then(|field| self.add(&mut object, field, raw)).is_none() {
                let value = self.unknown(raw);
                match object.entry(number.to_string()).or_insert(Value::Null) {
                    none @ Value::Null => *none = value,
                    Value::Array(values) => values.push(value),
                    first => *first = vec![first.take(), value].into(),
                }
            }
        }
        self.depth -= 1;
        Some(object)
    }

    fn add(&mut self, object: &mut Map<String, Value>, field: &Field, raw: Raw<'_>) -> Option<()> {
        match (field.form.split_once(':'), raw) {
            (Some(("map", form)), Raw::Bytes(entry)) => {
                let entry = self.split(entry)?;
                let value = self.value(form, entry.get(2).unwrap_or(Raw::Bytes(&[])))?;
                let map = object.entry(field.name).or_insert_with(|| Map::new().into());
                map.as_object_mut()?.insert(entry.text(1), value);
            }
            (Some(("list", form)), _) => {
                let value = self.value(form, raw)?;
                object
                    .entry(field.name)
                    .or_insert(Value::Array(Vec::new()))
                    .as_array_mut()?
                    .push(value);
            }
            _ => match self.value(field.form, raw)? {
                Value::Object(inner) if field.name == "-" => object.extend(inner),
                Value::Null => {}
                value if field.omits_zero && is_zero(&value) => {}
                value => drop(object.insert(field.name.to_owned(), value)),
            },
        }
        Some(())
    }

    fn value(&mut self, form: &str, raw: Raw<'_>) -> Option<Value> {
        let bytes = match (form, raw) {
            ("int", Raw::Number(number)) => return Some((number as i64).into()),
            ("bool", Raw::Number(number)) => return Some((number != 0).into()),
            ("int" | "bool", _) | (_, Raw::Number(_)) => return None,
            (_, Raw::Bytes(bytes)) => bytes,
        };
        Some(match form {
            "string" => String::from_utf8_lossy(bytes).into(),
            "bytes" => STANDARD.encode(bytes).into(),
            "quantity" => self.split(bytes)?.text(1).into(),
            "time" | "microtime" | "json" if bytes.is_empty() => Value::Null,
            "time" => format!("{:.0}", time(&self.split(bytes)?)?).into(),
            "microtime" => format!("{:.6}", time(&self.split(bytes)?)?).into(),
            "json" => super::display::parse_json(self.split(bytes)?.bytes(1))?,
            "intorstring" => match self.split(bytes)? {
                fields if fields.number(1) == 0 => fields.number(2).into(),
                fields => fields.text(3).into(),
            },
            "strings" => {
                let items = self.split(bytes)?.0.into_iter();
                items.map(|(_, item)| self.value("string", item)).collect::<Option<_>>()?
            }
            message => self.message(message, bytes)?.into(),
        })
    }

    /// The encoding does not say whether bytes are text or a message.
    fn unknown(&mut self, raw: Raw<'_>) -> Value {
        let bytes = match raw {
            Raw::Number(number) => return (number as i64).into(),
            Raw::Bytes(bytes) => bytes,
        };
        let is_plain = |text: &&str| {
            !text.starts_with('\n')
                && !text.contains(|it: char| it.is_control() && !matches!(it, '\n' | '\t'))
        };
        match str::from_utf8(bytes).ok().filter(is_plain) {
            Some(text) => text.into(),
            None => {
                self.message("", bytes).map_or_else(|| STANDARD.encode(bytes).into(), Value::from)
            }
        }
    }
}

fn time(fields: &Fields<'_>) -> Option<Timestamp> {
    Timestamp::new(fields.number(1), fields.number(2).try_into().ok()?).ok()
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().all(is_zero),
        Value::Array(items) => items.is_empty(),
        _ => value == "" || value == 0 || value == false,
    }
}
