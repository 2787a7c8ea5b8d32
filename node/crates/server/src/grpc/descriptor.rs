//! Minimal protobuf descriptor types, from which the module `schema` builds its description of the
//! API. The descriptor types in `prost-types` cannot be used, because they drop the method options
//! that hold the JSON gateway's HTTP paths.

use prost::Message;

/// `google.protobuf.FileDescriptorSet`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct FileSet {
    #[prost(message, repeated, tag = "1")]
    pub(super) files: Vec<File>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct File {
    #[prost(string, tag = "2")]
    pub(super) package: String,
    #[prost(message, repeated, tag = "4")]
    pub(super) messages: Vec<Type>,
    #[prost(message, repeated, tag = "5")]
    pub(super) enums: Vec<Enum>,
    #[prost(message, repeated, tag = "6")]
    pub(super) services: Vec<Service>,
}

/// `google.protobuf.DescriptorProto`: a message type.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Type {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    pub(super) nested: Vec<Type>,
    #[prost(message, repeated, tag = "4")]
    pub(super) enums: Vec<Enum>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Field {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(uint32, tag = "3")]
    pub(super) number: u32,
    /// 3 for a repeated field.
    #[prost(int32, tag = "4")]
    pub(super) label: i32,
    #[prost(int32, tag = "5")]
    pub(super) kind: i32,
    /// The fully qualified name of a message or enum type, with a leading dot.
    #[prost(string, tag = "6")]
    pub(super) type_name: String,
    #[prost(uint32, optional, tag = "9")]
    pub(super) oneof: Option<u32>,
    #[prost(string, tag = "10")]
    pub(super) json_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Enum {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) values: Vec<EnumValue>,
}

/// One value of an enum.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EnumValue {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int32, tag = "2")]
    pub(super) number: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Service {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) methods: Vec<Method>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Method {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) request: String,
    #[prost(string, tag = "3")]
    pub(super) response: String,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<Options>,
    #[prost(bool, tag = "5")]
    pub(super) is_client_streaming: bool,
    #[prost(bool, tag = "6")]
    pub(super) is_server_streaming: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Options {
    #[prost(message, optional, tag = "72295728")]
    pub(super) http: Option<Rule>,
}

/// `google.api.HttpRule`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Rule {
    #[prost(string, tag = "4")]
    pub(super) post: String,
    #[prost(message, repeated, tag = "11")]
    pub(super) additional_bindings: Vec<Rule>,
}
