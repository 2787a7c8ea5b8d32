//! Converts requests to protobuf and to the gateway's JSON, and responses to JSON.

use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    Value as Proto,
};
use serde_json::Value;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(revd_api::FILE_DESCRIPTOR_SET).unwrap());

/// All methods in the .proto files.
pub fn methods() -> Vec<MethodDescriptor> {
    POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect()
}

/// The method with a name like `Service/Method`, without the package.
pub fn method(name: &str) -> MethodDescriptor {
    let (service, method) = name.split_once('/').unwrap();
    let service = POOL.services().find(|found| found.name() == service);
    let found = service.and_then(|service| service.methods().find(|found| found.name() == method));
    found.unwrap_or_else(|| panic!("the .proto files have no method {name}"))
}

pub fn grpc_path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// The paths of a method in the JSON gateway, the main one first.
pub fn gateway_paths(method: &MethodDescriptor) -> Vec<String> {
    let (options, http) =
        (method.options(), POOL.get_extension_by_name("google.api.http").unwrap());
    if !options.has_extension(&http) {
        return Vec::new();
    }
    let rule = to_json(options.get_extension(&http).as_message().unwrap());
    let more = rule["additional_bindings"].as_array().into_iter().flatten();
    let rules = std::iter::once(&rule).chain(more);
    rules.map(|rule| rule["post"].as_str().unwrap().to_owned()).collect()
}

/// Parses the content of a YAML flow mapping.
pub fn parse(request: &str) -> Value {
    let parsed = serde_saphyr::from_str(&format!("{{{request}}}"));
    parsed.unwrap_or_else(|error| panic!("{request}: {error}"))
}

/// Builds a message. Bytes are given as plain text.
pub fn build(descriptor: MessageDescriptor, fields: &Value) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, value) in fields.as_object().unwrap() {
        let field = descriptor.get_field_by_name(name);
        let field = field.unwrap_or_else(|| panic!("{} has no field {name}", descriptor.name()));
        message.set_field(&field, build_field(&field, value));
    }
    message
}

fn build_field(field: &FieldDescriptor, value: &Value) -> Proto {
    let text = || value.as_str().unwrap().to_owned();
    match (field.kind(), value) {
        (_, Value::Array(items)) => {
            Proto::List(items.iter().map(|item| build_field(field, item)).collect())
        }
        (Kind::Message(inner), _) => Proto::Message(build(inner, value)),
        (Kind::Enum(names), _) => {
            Proto::EnumNumber(names.get_value_by_name(&text()).unwrap().number())
        }
        (Kind::Bytes, _) => Proto::Bytes(text().into()),
        (Kind::String, _) => Proto::String(text()),
        (Kind::Bool, _) => Proto::Bool(value.as_bool().unwrap()),
        (Kind::Int64, _) => Proto::I64(value.as_i64().unwrap()),
        (Kind::Uint64, _) => Proto::U64(value.as_u64().unwrap()),
        (kind, _) => panic!("no request of the matrix had a field of type {kind:?} so far"),
    }
}

/// A message as the gateway writes it.
pub fn to_json(message: &DynamicMessage) -> Value {
    let fields = message.fields();
    fields.map(|(field, value)| (field.name().to_owned(), field_to_json(&field, value))).collect()
}

fn field_to_json(field: &FieldDescriptor, value: &Proto) -> Value {
    match value {
        Proto::List(items) => items.iter().map(|item| field_to_json(field, item)).collect(),
        Proto::Message(inner) => to_json(inner),
        Proto::EnumNumber(number) => {
            field.kind().as_enum().unwrap().get_value(*number).unwrap().name().into()
        }
        Proto::Bytes(bytes) => BASE64_STANDARD.encode(bytes).into(),
        Proto::String(text) => text.as_str().into(),
        Proto::Bool(value) => (*value).into(),
        Proto::U32(number) => (*number).into(),
        Proto::I64(number) => number.to_string().into(),
        Proto::U64(number) => number.to_string().into(),
        other => panic!("no response had a field like {other:?} so far"),
    }
}

/// A message with gRPC's length prefix.
pub fn frame(message: &DynamicMessage) -> Vec<u8> {
    let length = u32::try_from(message.encoded_len()).unwrap();
    [&[0][..], &length.to_be_bytes(), &message.encode_to_vec()].concat()
}

/// Removes the first gRPC message from a buffer, if it is complete.
pub fn take_frame(buffer: &mut Vec<u8>, descriptor: MessageDescriptor) -> Option<Value> {
    let end = 5 + u32::from_be_bytes(buffer.get(1..5)?.try_into().unwrap()) as usize;
    let message = DynamicMessage::decode(descriptor, buffer.get(5..end)?).unwrap();
    buffer.drain(..end);
    Some(to_json(&message))
}

/// Whether a text occurs in a field name or a value, also in a value that is base64.
pub fn contains(message: &Value, text: &str) -> bool {
    match message {
        Value::Object(fields) => {
            fields.iter().any(|(name, value)| name.contains(text) || contains(value, text))
        }
        Value::Array(items) => items.iter().any(|item| contains(item, text)),
        Value::String(value) => {
            let decoded = || BASE64_STANDARD.decode(value).unwrap_or_default();
            value.contains(text) || String::from_utf8_lossy(&decoded()).contains(text)
        }
        _ => false,
    }
}
