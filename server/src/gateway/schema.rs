//! Tables of the types of all messages, and of the paths that lead to methods. They are made once
//! from the descriptors of the interface, so a new service needs no line here.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost::Message as _;
use revd_api::FILE_DESCRIPTOR_SET;

use super::descriptor::{self, FileSet, Rule, Type};

/// What the .proto files say.
pub(crate) static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let set = FileSet::decode(FILE_DESCRIPTOR_SET).expect("the build has written a descriptor set");
    Schema::of(&set)
});

/// The types of messages and enums, by their places, and the methods.
#[derive(Debug)]
pub(crate) struct Schema {
    messages: Vec<Message>,
    enums: Vec<Enum>,
    pub(super) methods: Vec<Method>,
    /// The request type of every method, by its gRPC path.
    requests: HashMap<String, MessageId>,
}

/// The place of a message's type in the [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageId(usize);

/// The place of an enum in the [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EnumId(usize);

/// The type of a message.
#[derive(Debug)]
pub(crate) struct Message {
    pub(super) name: String,
    /// In the order of the .proto file, which is that of the answers.
    pub(crate) fields: Vec<Field>,
}

/// Most fields of a message: those that were seen are noted in the bits of one number.
const FIELDS: usize = 64;

#[derive(Debug)]
pub(crate) struct Field {
    pub(super) name: String,
    /// The other name that requests may use.
    json_name: String,
    /// The name as it stands in an answer, with quotes and colon.
    pub(super) label: String,
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    pub(crate) is_list: bool,
    /// Of the fields with the same number here, only one may be set.
    pub(super) oneof: Option<u32>,
}

/// The type of a value.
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

/// Names and numbers.
pub(super) type Enum = Vec<(String, i32)>;

/// A method that can be reached over HTTP.
#[derive(Debug)]
pub(super) struct Method {
    /// Its paths over HTTP.
    pub(super) paths: Vec<String>,
    /// Its path over gRPC.
    pub(super) name: String,
    pub(super) request: MessageId,
    pub(super) answer: MessageId,
    pub(super) takes_stream: bool,
    pub(super) answers_stream: bool,
}

impl Schema {
    /// # Panics
    /// The interface has something that the gateway cannot translate. Then each start fails, and
    /// each test.
    fn of(set: &FileSet) -> Self {
        let (mut types, mut enums) = (Vec::new(), Vec::new());
        for file in &set.files {
            // The options of methods are no messages of the interface.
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

    pub(super) fn values(&self, id: EnumId) -> &Enum {
        &self.enums[id.0]
    }

    #[cfg(test)]
    pub(super) fn all(&self) -> impl Iterator<Item = MessageId> {
        (0..self.messages.len()).map(MessageId)
    }
}

impl Message {
    /// The place of the field that a request names so. Letter case matters.
    pub(super) fn named(&self, name: &str) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name || field.json_name == name)
    }
}

/// Adds a type with all that are declared within it.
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

/// The places of types by their full names, with a dot before them.
struct Names<'a> {
    messages: HashMap<&'a str, usize>,
    enums: HashMap<&'a str, usize>,
}

impl Names<'_> {
    fn message(&self, name: &str, found: &Type) -> Message {
        assert!(found.fields.len() <= FIELDS, "{name} has more than {FIELDS} fields");
        let fields = found.fields.iter().map(|field| self.field(field)).collect();
        Message { name: name.trim_start_matches('.').to_owned(), fields }
    }

    fn field(&self, found: &descriptor::Field) -> Field {
        let of = |places: &HashMap<&str, usize>| places[&*found.type_name];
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
            other => panic!("{}: the gateway does not know fields of type {other}", found.name),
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
            let Rule { post, further } = found.options.as_ref()?.http.clone()?;
            let others = further.into_iter().map(|rule| rule.post);
            Some(Method {
                paths: std::iter::once(post).chain(others).collect(),
                name: format!("/{}.{service}/{}", file.package, found.name),
                request: MessageId(self.messages[&*found.request]),
                answer: MessageId(self.messages[&*found.answer]),
                takes_stream: found.takes_stream,
                answers_stream: found.answers_stream,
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
        assert_eq!(methods.iter().map(|method| method.paths.len()).sum::<usize>(), 56);
        let named = |name: &str| methods.iter().find(|method| method.name == name);
        let revoke = named("/etcdserverpb.Lease/LeaseRevoke").unwrap();
        assert_eq!(revoke.paths, ["/v3/lease/revoke", "/v3/kv/lease/revoke"]);
        let watch = named("/etcdserverpb.Watch/Watch").unwrap();
        assert!(watch.takes_stream && watch.answers_stream);
        assert!(named("/etcdserverpb.KV/RangeStream").is_none(), "it has no path");
        let range = SCHEMA.message(named("/etcdserverpb.KV/Range").unwrap().request);
        assert_eq!(range.name, "etcdserverpb.RangeRequest");
        assert_eq!((range.named("range_end"), range.named("rangeEnd")), (Some(1), Some(1)));
        assert_eq!((range.named("Key"), range.fields[1].label.as_str()), (None, "\"range_end\":"));
    }
}
