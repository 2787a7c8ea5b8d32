//! The `json` format, which is what Go's `encoding/json` makes of etcd's response structs.
//!
//! It differs from the protobuf JSON mapping of the gateway: 64-bit integers and enums are numbers,
//! and fields keep their protobuf names.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, Value as Field};
use serde_json::{Map, Value, json};

static TYPES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(revd_api::FILE_DESCRIPTOR_SET)
        .expect("the build checked the descriptors")
});

/// Converts a message. `name` is its full protobuf name, or a name in the package `etcdserverpb`.
pub(crate) fn of(name: &str, message: &impl Message) -> Value {
    let name = if name.contains('.') { name.to_owned() } else { format!("etcdserverpb.{name}") };
    let descriptor = TYPES.get_message_by_name(&name).expect("callers name a type of the API");
    let decoded = DynamicMessage::decode(descriptor, &message.encode_to_vec()[..]);
    object(&decoded.expect("callers name the type of their message"))
}

/// Has the fields in the order of their declaration, without those that have their default value.
fn object(message: &DynamicMessage) -> Value {
    let descriptor = message.descriptor();
    let declared = descriptor.descriptor_proto().field.iter();
    let fields = declared.filter_map(|field| descriptor.get_field_by_name(field.name()));
    let mut object = Map::new();
    // etcdctl 3.7 does not know `leader_id`.
    for field in fields.filter(|field| message.has_field(field) && field.name() != "leader_id") {
        let (name, value) = (field.name().to_owned(), value(&message.get_field(&field)));
        match field.containing_oneof() {
            // The only oneof in a response is that of a transaction's operation.
            Some(_) => object.insert("Response".to_owned(), json!({ name: value })),
            None => object.insert(name, value),
        };
    }
    object.into()
}

fn value(field: &Field) -> Value {
    match field {
        Field::Bool(value) => json!(value),
        Field::I32(value) | Field::EnumNumber(value) => json!(value),
        Field::I64(value) => json!(value),
        Field::U32(value) => json!(value),
        Field::U64(value) => json!(value),
        Field::String(value) => json!(value),
        Field::Bytes(value) => base64(value).into(),
        Field::Message(message) => object(message),
        Field::List(values) => values.iter().map(value).collect(),
        Field::F32(_) | Field::F64(_) | Field::Map(_) => {
            unreachable!("etcd's API has no floats and no maps")
        }
    }
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Serializes to one line, with the additional escapes that Go writes.
pub(crate) fn to_string(value: &Value) -> String {
    let mut text = value.to_string();
    for special in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        if text.contains(special) {
            text = text.replace(special, &format!("\\u{:04x}", u32::from(special)));
        }
    }
    text
}
