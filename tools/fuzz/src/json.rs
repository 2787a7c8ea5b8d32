//! The fuzz target for the gateway's conversion between JSON and protobuf. The first byte of the
//! input selects the direction, and the second selects the message type. If the first byte is `j`,
//! the rest is JSON. If it is `p`, the rest is protobuf, such as the source cluster of a live
//! migration may send. `prost-reflect` is the reference decoder for the protobuf bytes.

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor};
use revd_server::fuzzing::{MessageType, json_values};
use serde_json::{Map, Value, json};

use crate::input::split_step;

static TYPES: LazyLock<Vec<(MessageType, MessageDescriptor)>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(revd_api::FILE_DESCRIPTOR_SET).expect("the build wrote it");
    let described = |kind: MessageType| {
        (kind, pool.get_message_by_name(kind.name()).expect("both read the same descriptors"))
    };
    MessageType::all().into_iter().map(described).collect()
});

pub(crate) fn run(input: &[u8]) -> bool {
    let [direction, number, rest @ ..] = input else { return false };
    let (kind, descriptor) = &TYPES[usize::from(*number) % TYPES.len()];
    if *direction == b'p' {
        let Some(json) = kind.to_json(rest) else { return false };
        let is_json = serde_json::from_slice::<&serde_json::value::RawValue>(&json).is_ok();
        assert!(is_json, "invalid JSON: {}", json.escape_ascii());
        return true;
    }
    assert_eq!(json_values(rest, usize::MAX), json_values(rest, split_step(input)));
    let Some(first) = kind.to_protobuf(rest) else { return false };
    let json = kind.to_json(&first).expect("a translated message can be written");
    let second = kind.to_protobuf(&json).expect("written JSON can be read");
    let canonical = |message: &[u8]| {
        let message = DynamicMessage::decode(descriptor.clone(), message);
        message.expect("the translation is valid protobuf").encode_to_vec()
    };
    assert_eq!(canonical(&first), canonical(&second), "{}", json.escape_ascii());
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (number, (kind, descriptor)) in (0..=u8::MAX).zip(TYPES.iter()) {
        for choice in 0..4 {
            let json = sample(descriptor, choice, 3).to_string().into_bytes();
            let message = kind.to_protobuf(&json).expect("the sample is valid");
            seeds.extend([[&[b'j', number], &json[..]], [&[b'p', number], &message]].map(concat));
        }
    }
    seeds.sort();
    seeds.dedup();
    seeds
}

fn concat(parts: [&[u8]; 2]) -> Vec<u8> {
    parts.concat()
}

/// A message with all of its fields. `choice` selects the members of oneofs, and the notation.
fn sample(descriptor: &MessageDescriptor, choice: usize, depth: usize) -> Value {
    let mut object = Map::new();
    for field in descriptor.fields() {
        if let Some(oneof) = field.containing_oneof()
            && oneof.fields().nth(choice % oneof.fields().len()).as_ref() != Some(&field)
        {
            continue;
        }
        let value = match field.kind() {
            Kind::Message(_) if depth == 0 => continue,
            Kind::Message(inner) => sample(&inner, choice, depth - 1),
            Kind::Enum(values) if choice < 2 => json!(values.default_value().name()),
            Kind::Bool => json!(true),
            Kind::String => json!("a\n\u{e9}"),
            Kind::Bytes => json!(["a2V5", "_-8", "YQ==", ""][choice]),
            _ if choice == 0 => json!("1.50e2"),
            _ => json!(1),
        };
        let name = if choice == 1 { field.json_name() } else { field.name() };
        object.insert(name.to_owned(), if field.is_list() { json!([value]) } else { value });
    }
    object.into()
}
