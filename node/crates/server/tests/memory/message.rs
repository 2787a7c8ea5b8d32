//! A dynamically typed request message. The test enlarges it so that it costs the server a lot of
//! memory, and encodes it as protobuf or JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use revd_sim::Chance;
use serde_json::Value as Json;

/// The deepest nesting of transactions that both encodings accept.
const DEPTH_MAX: usize = 40;

/// A field number that no message has.
const UNKNOWN_FIELD: u32 = 1_000;

/// How a request is made costly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Unchanged. Its response may be large.
    Plain,
    /// One of its strings is long.
    Long,
    /// It has a long unknown field.
    Padded,
    /// One of its lists has very many empty elements.
    Wide,
    /// It is nested to the maximum depth.
    Deep,
    /// It is nested, with several children on each level.
    Bushy,
}

impl Shape {
    pub const ALL: [Self; 6] =
        [Self::Plain, Self::Long, Self::Padded, Self::Wide, Self::Deep, Self::Bushy];
}

#[derive(Clone, Debug, Default)]
pub struct Message {
    fields: Vec<Field>,
    padding: usize,
}

#[derive(Clone, Debug)]
struct Field {
    descriptor: FieldDescriptor,
    value: Value,
    /// How often the value is repeated.
    times: usize,
}

#[derive(Clone, Debug)]
enum Value {
    Number(u64),
    Text(String),
    Message(Message),
}

impl Message {
    /// Parses JSON in which bytes fields are plain text, and a repeated field is written as a
    /// single element.
    pub fn parse(descriptor: &MessageDescriptor, json: &Json) -> Self {
        let field = |(name, json): (&String, &Json)| {
            let descriptor = descriptor.get_field_by_name(name).expect(name);
            let value = match (json, descriptor.kind()) {
                (Json::Object(_), Kind::Message(inner)) => {
                    Value::Message(Self::parse(&inner, json))
                }
                (Json::String(text), _) => Value::Text(text.clone()),
                (Json::Bool(flag), _) => Value::Number(u64::from(*flag)),
                _ => Value::Number(json.as_u64().expect(name)),
            };
            Field { descriptor, value, times: 1 }
        };
        Self { fields: json.as_object().unwrap().iter().map(field).collect(), padding: 0 }
    }

    /// The request in a shape, with about `bytes` of protobuf. `None` if its type has no such
    /// shape.
    pub fn shaped(
        &self,
        descriptor: &MessageDescriptor,
        shape: Shape,
        bytes: usize,
        rng: &mut Chance,
    ) -> Option<Self> {
        let mut shaped = self.clone();
        match shape {
            Shape::Plain => {}
            Shape::Padded => shaped.padding = bytes,
            Shape::Long => {
                let mut texts = Vec::new();
                shaped.collect_texts(&mut texts);
                let count = Some(texts.len()).filter(|count| *count > 0)?;
                texts[rng.place(count)].push_str(&"x".repeat(bytes));
            }
            Shape::Wide => {
                let lists = paths(descriptor, &|field| field.is_list());
                let path = lists.get(rng.place(lists.len().max(1)))?;
                let empty = match path.last()?.kind() {
                    Kind::Message(_) => Value::Message(Self::default()),
                    Kind::String | Kind::Bytes => Value::Text(String::new()),
                    _ => Value::Number(0),
                };
                // Few enough elements to be admitted, or far too many.
                shaped = Self::along(path, empty, bytes / rng.pick(&[2, 64]));
            }
            Shape::Deep | Shape::Bushy => {
                let is_cycle =
                    |field: &FieldDescriptor| field.kind().as_message() == Some(descriptor);
                let path = paths(descriptor, &is_cycle).into_iter().next()?;
                let levels = match shape {
                    Shape::Deep => [vec![1; DEPTH_MAX - 1], vec![rng.size(20, 80)]].concat(),
                    _ => vec![rng.size(8, 16); 3],
                };
                for times in levels {
                    shaped = Self::along(&path, Value::Message(shaped), times);
                }
            }
        }
        Some(shaped)
    }

    /// A message with `value` at the end of `path`, and `times` elements in the list on that path.
    fn along(path: &[FieldDescriptor], value: Value, times: usize) -> Self {
        let (descriptor, rest) = path.split_first().unwrap();
        let value = match rest {
            [] => value,
            rest => Value::Message(Self::along(rest, value, times)),
        };
        let times = if descriptor.is_list() { times } else { 1 };
        Self { fields: vec![Field { descriptor: descriptor.clone(), value, times }], padding: 0 }
    }

    fn collect_texts<'a>(&'a mut self, texts: &mut Vec<&'a mut String>) {
        for field in &mut self.fields {
            match &mut field.value {
                Value::Number(_) => {}
                Value::Text(text) => texts.push(text),
                Value::Message(inner) => inner.collect_texts(texts),
            }
        }
    }

    /// How many values the request has, at any depth.
    pub fn values(&self) -> usize {
        let values = |field: &Field| match &field.value {
            Value::Message(inner) => field.times * (1 + inner.values()),
            _ => field.times,
        };
        self.fields.iter().map(values).sum()
    }

    pub fn protobuf(&self) -> Vec<u8> {
        let delimited = |number, bytes: &[u8]| {
            let mut out = Vec::new();
            encode_key(number, WireType::LengthDelimited, &mut out);
            encode_varint(bytes.len() as u64, &mut out);
            [&out, bytes].concat()
        };
        let field = |Field { descriptor, value, times }: &Field| {
            let once = match value {
                Value::Number(number) => {
                    let mut out = Vec::new();
                    encode_key(descriptor.number(), WireType::Varint, &mut out);
                    encode_varint(*number, &mut out);
                    out
                }
                Value::Text(text) => delimited(descriptor.number(), text.as_bytes()),
                Value::Message(inner) => delimited(descriptor.number(), &inner.protobuf()),
            };
            once.repeat(*times)
        };
        let padding = (self.padding > 0).then(|| delimited(UNKNOWN_FIELD, &vec![0; self.padding]));
        self.fields.iter().map(field).chain(padding).collect::<Vec<_>>().concat()
    }

    pub fn json(&self) -> String {
        let field = |Field { descriptor, value, times }: &Field| {
            let once = match (value, descriptor.kind()) {
                (Value::Number(number), Kind::Bool) => (*number != 0).to_string(),
                (Value::Number(number), _) => number.to_string(),
                (Value::Text(text), Kind::Bytes) => format!("\"{}\"", STANDARD.encode(text)),
                (Value::Text(text), _) => format!("\"{text}\""),
                (Value::Message(inner), _) => inner.json(),
            };
            let name = descriptor.name();
            match descriptor.is_list() {
                true => format!("\"{name}\":[{}{once}]", format!("{once},").repeat(times - 1)),
                false => format!("\"{name}\":{once}"),
            }
        };
        let padding = (self.padding > 0).then(|| format!("\"_\":\"{}\"", "x".repeat(self.padding)));
        format!(
            "{{{}}}",
            self.fields.iter().map(field).chain(padding).collect::<Vec<_>>().join(",")
        )
    }
}

/// The field paths of length 1 or 2 that end at a wanted field.
fn paths(
    descriptor: &MessageDescriptor,
    is_wanted: &dyn Fn(&FieldDescriptor) -> bool,
) -> Vec<Vec<FieldDescriptor>> {
    let mut paths = Vec::new();
    for field in descriptor.fields() {
        if is_wanted(&field) {
            paths.push(vec![field]);
        } else if let Kind::Message(inner) = field.kind() {
            let wanted = inner.fields().filter(is_wanted);
            paths.extend(wanted.map(|last| vec![field.clone(), last]));
        }
    }
    paths
}
