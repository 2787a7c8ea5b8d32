//! Compares the compiled `.proto` files with a list of what etcd's API has.

use std::collections::BTreeSet;

use prost_reflect::{DescriptorPool, FieldDescriptor, MethodDescriptor};

fn method(method: MethodDescriptor) -> String {
    let stream = |is_stream| if is_stream { "stream " } else { "" };
    format!(
        "rpc /{}/{} {}{} {}{}",
        method.parent_service().full_name(),
        method.name(),
        stream(method.is_client_streaming()),
        method.input().full_name(),
        stream(method.is_server_streaming()),
        method.output().full_name()
    )
}

fn field(field: FieldDescriptor) -> String {
    let label = match field.containing_oneof().filter(|oneof| !oneof.is_synthetic()) {
        Some(oneof) => format!(" oneof {}", oneof.name()),
        None if field.is_list() => " repeated".to_owned(),
        None => String::new(),
    };
    format!("field {} {} {:?}{label}", field.full_name(), field.number(), field.kind())
}

#[test]
fn every_method_field_and_enum_value_of_etcd_is_defined() {
    let pool = DescriptorPool::decode(revd_api::FILE_DESCRIPTOR_SET).unwrap();
    let mut defined = BTreeSet::new();
    for service in pool.services() {
        defined.extend(service.methods().map(method));
    }
    for message in pool.all_messages() {
        defined.insert(format!("message {}", message.full_name()));
        defined.extend(message.fields().map(field));
    }
    for values in pool.all_enums() {
        let name = values.full_name();
        defined
            .extend(values.values().map(|it| format!("enum {name} {} {}", it.name(), it.number())));
    }
    let expected = include_str!("etcd-api.txt").lines().skip(1);
    assert_eq!(Vec::from_iter(expected.filter(|line| !defined.contains(*line))), [""; 0]);
}
