//! The protobuf schema at run time: all message types, and the HTTP paths of the methods. It is
//! built once from the API's descriptor set, so a new service needs no code here.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost::Message as _;
use revd_api::FILE_DESCRIPTOR_SET;

use super::descriptor::{self, FileSet, Rule, Type};

/// The schema of the API's .proto files.
pub(crate) static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let set = FileSet::decode(FILE_DESCRIPTOR_SET).expect("the built-in descriptor set is valid");
    Schema::of(&set)
});

/// Message and enum types, indexed by their IDs, and the methods that have HTTP paths.
#[derive(Debug)]
pub(crate) struct Schema {
    messages: Vec<Message>,
    enums: Vec<Enum>,
    pub(crate) methods: Vec<Method>,
    /// The request type of every method, by its gRPC path.
    requests: HashMap<String, MessageId>,
}

/// The index of a message type in the [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageId(usize);

/// The index of an enum type in the [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EnumId(usize);

/// A message type.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) name: String,
    /// In declaration order, which is also their order in JSON responses.
    pub(crate) fields: Vec<Field>,
}

/// The maximum number of fields in a message. The JSON parser tracks them in a 64-bit set.
const FIELDS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) name: String,
    /// The camel-case name, which JSON requests may also use.
    json_name: String,
    /// The key as written in a JSON response, with quotes and colon.
    pub(crate) label: String,
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    pub(crate) is_list: bool,
    /// The index of the field's `oneof` group, of which only one field may be set.
    pub(crate) oneof: Option<u32>,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Int64,
    Uint64,
    Int32,
    Uint32,
    Bool,
    Text,
    Bytes,
    Enum(EnumId),
    Message(MessageId),
}

/// The names and numbers of an enum's values.
pub(crate) type Enum = Vec<(String, i32)>;

/// A method that the JSON gateway serves.
#[derive(Debug)]
pub(crate) struct Method {
    /// Its HTTP paths.
    pub(crate) paths: Vec<String>,
    /// Its gRPC path.
    pub(crate) name: String,
    pub(crate) request: MessageId,
    pub(crate) response: MessageId,
    pub(crate) is_client_streaming: bool,
    pub(crate) is_server_streaming: bool,
}

impl Schema {
    /// Builds the schema.
    ///
    /// # Panics
    /// The API uses a feature that the gateway cannot translate. Any test of the server reveals
    /// that.
    fn of(set: &FileSet) -> Self {
        let (mut types, mut enums) = (Vec::new(), Vec::new());
        for file in &set.files {
            // These files only define method options, and are not part of the API.
            if file.package.starts_with("google.") {
                continue;
            }
            let scope = format!(".{}", file.package);
            enums.extend(file.enums.iter().map(|found| (format!("{scope}.{}", found.name), found)));
            file.messages.iter().for_each(|found| gather(&scope, found, &mut types, &mut enums));
        }
        let names = Names {
            messages: types.iter().enumerate().map(|(at, (name, _))| (&**name, at)).collect(),
            enums: enums.iter().enumerate().map(|(at, (name, _))| (&**name, at)).collect(),
        };
        let values = |found: &descriptor::Enum| {
            found.values.iter().map(|value| (value.name.clone(), value.number)).collect()
        };
        Self {
            messages: types.iter().map(|(name, found)| names.message(name, found)).collect(),
            enums: enums.iter().map(|(_, found)| values(found)).collect(),
            methods: set.files.iter().flat_map(|file| names.methods(file)).collect(),
            requests: set.files.iter().flat_map(|file| names.requests(file)).collect(),
        }
    }

    pub(crate) fn message(&self, id: MessageId) -> &Message {
        &self.messages[id.0]
    }

    /// The request type of the method at a gRPC path.
    pub(crate) fn request(&self, path: &str) -> Option<MessageId> {
        self.requests.get(path).copied()
    }

    pub(crate) fn values(&self, id: EnumId) -> &Enum {
        &self.enums[id.0]
    }

    #[cfg(test)]
    pub(crate) fn all(&self) -> impl Iterator<Item = MessageId> {
        (0..self.messages.len()).map(MessageId)
    }
}

impl Message {
    /// The index of the field with this protobuf or JSON name. Case-sensitive.
    pub(crate) fn named(&self, name: &str) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name || field.json_name == name)
    }
}

/// Collects a message type and all types nested in it.
fn gather<'a>(
    scope: &str,
    found: &'a Type,
    types: &mut Vec<(String, &'a Type)>,
    enums: &mut Vec<(String, &'a descriptor::Enum)>,
) {
    let name = format!("{scope}.{}", found.name);
    enums.extend(found.enums.iter().map(|within| (format!("{name}.{}", within.name), within)));
    found.nested.iter().for_each(|within| gather(&name, within, types, enums));
    types.push((name, found));
}

/// The indexes of types, by fully qualified name with a leading dot.
struct Names<'a> {
    messages: HashMap<&'a str, usize>,
    enums: HashMap<&'a str, usize>,
}

impl Names<'_> {
    fn message(&self, name: &str, found: &Type) -> Message {
        assert!(found.fields.len() <= FIELDS_MAX, "{name} has more than {FIELDS_MAX} fields");
        let fields = found.fields.iter().map(|field| self.field(field)).collect();
        Message { name: name.trim_start_matches('.').to_owned(), fields }
    }

    fn field(&self, found: &descriptor::Field) -> Field {
        let of = |indexes: &HashMap<&str, usize>| indexes[&*found.type_name];
        let kind = match found.kind {
            3 => Kind::Int64,
            4 => Kind::Uint64,
            5 => Kind::Int32,
            8 => Kind::Bool,
            9 => Kind::Text,
            11 => Kind::Message(MessageId(of(&self.messages))),
            12 => Kind::Bytes,
            13 => Kind::Uint32,
            14 => Kind::Enum(EnumId(of(&self.enums))),
            other => panic!("{}: the gateway does not support fields of type {other}", found.name),
        };
        Field {
            name: found.name.clone(),
            json_name: found.json_name.clone(),
            label: format!("\"{}\":", found.name),
            number: found.number,
            kind,
            is_list: found.label == 3,
            oneof: found.oneof,
        }
    }

    fn requests(&self, file: &descriptor::File) -> impl Iterator<Item = (String, MessageId)> {
        file.services.iter().flat_map(move |service| {
            service.methods.iter().map(move |method| {
                let path = format!("/{}.{}/{}", file.package, service.name, method.name);
                (path, MessageId(self.messages[&*method.request]))
            })
        })
    }

    fn methods(&self, file: &descriptor::File) -> Vec<Method> {
        let all = file
            .services
            .iter()
            .flat_map(|service| service.methods.iter().map(move |method| (&service.name, method)));
        let method = |(service, found): (&String, &descriptor::Method)| {
            let Rule { post, additional_bindings } = found.options.as_ref()?.http.clone()?;
            let others = additional_bindings.into_iter().map(|rule| rule.post);
            Some(Method {
                paths: std::iter::once(post).chain(others).collect(),
                name: format!("/{}.{service}/{}", file.package, found.name),
                request: MessageId(self.messages[&*found.request]),
                response: MessageId(self.messages[&*found.response]),
                is_client_streaming: found.is_client_streaming,
                is_server_streaming: found.is_server_streaming,
            })
        };
        all.filter_map(method).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_names_come_from_the_proto_files() {
        let methods = &SCHEMA.methods;
        assert_eq!(methods.iter().map(|method| method.paths.len()).sum::<usize>(), 59);
        let named = |name: &str| methods.iter().find(|method| method.name == name);
        let revoke = named("/etcdserverpb.Lease/LeaseRevoke").unwrap();
        assert_eq!(revoke.paths, ["/v3/lease/revoke", "/v3/kv/lease/revoke"]);
        let watch = named("/etcdserverpb.Watch/Watch").unwrap();
        assert!(watch.is_client_streaming && watch.is_server_streaming);
        assert!(named("/etcdserverpb.KV/RangeStream").is_none(), "it has no path");
        let range = SCHEMA.message(named("/etcdserverpb.KV/Range").unwrap().request);
        assert_eq!(range.name, "etcdserverpb.RangeRequest");
        assert_eq!((range.named("range_end"), range.named("rangeEnd")), (Some(1), Some(1)));
        assert_eq!((range.named("Key"), range.fields[1].label.as_str()), (None, "\"range_end\":"));
    }
}
