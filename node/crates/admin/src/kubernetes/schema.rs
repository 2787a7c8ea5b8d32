//! The fields of Kubernetes' built-in kinds. `go run .` in `admin/schema` generates the table.
//!
//! | line | meaning |
//! | --- | --- |
//! | `kind API_VERSION/KIND MESSAGE` | the message of a kind |
//! | `message NAME` | the start of a message's fields |
//! | `NUMBER NAME TYPE` | a field; `NAME?` is omitted if it is zero, and `-` is inlined |

use std::collections::HashMap;
use std::sync::LazyLock;

pub(super) struct Field {
    number: u32,
    pub(super) name: &'static str,
    pub(super) omits_zero: bool,
    /// The name of a message or of a built-in type, after `list:` or `map:` for a collection.
    pub(super) form: &'static str,
}

#[derive(Default)]
struct Schema {
    kinds: HashMap<&'static str, &'static str>,
    messages: HashMap<&'static str, Vec<Field>>,
}

/// Every stored kind has its metadata in the first field.
const UNKNOWN_KIND: &str = "message unknown\n1 metadata meta/v1.ObjectMeta";

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let (mut schema, mut message) = (Schema::default(), "");
    let lines = include_str!("schema.txt").lines().chain(UNKNOWN_KIND.lines());
    for line in lines.filter(|line| !line.starts_with('#')) {
        match Vec::from_iter(line.split(' '))[..] {
            ["kind", kind, message] => drop(schema.kinds.insert(kind, message)),
            ["message", name] => message = name,
            [number, name, form] => schema.messages.entry(message).or_default().push(Field {
                number: number.parse().expect("the table has valid field numbers"),
                name: name.trim_end_matches('?'),
                omits_zero: name.ends_with('?'),
                form,
            }),
            _ => unreachable!("the table has no other lines"),
        }
    }
    schema
});

pub(super) fn message_of(api_version: &str, kind: &str) -> &'static str {
    SCHEMA.kinds.get(&*format!("{api_version}/{kind}")).copied().unwrap_or("unknown")
}

pub(super) fn field(message: &str, number: u32) -> Option<&'static Field> {
    SCHEMA.messages.get(message)?.iter().find(|field| field.number == number)
}
