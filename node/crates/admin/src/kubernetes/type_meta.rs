//! Reads the kind of an object, and skips the rest without copying it.

use std::fmt;

use prost::Message;
use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};

use super::{CBOR, ENCRYPTED, PROTOBUF, is_object, uncompressed};

const KIND_CHARACTERS_MAX: usize = 64;

/// The kind of a Kubernetes object, cut to 64 characters, or `Encrypted`. It is untrusted text.
///
/// JSON has no magic number, so it counts only under `/registry/`, with `apiVersion` and `kind`.
pub fn kind(key: &[u8], value: &[u8]) -> Option<String> {
    let value = &*uncompressed(value);
    let kind = if value.starts_with(ENCRYPTED) {
        "Encrypted".to_owned()
    } else if let Some(message) = value.strip_prefix(PROTOBUF) {
        Envelope::decode(message).ok()?.type_meta?.kind
    } else if is_object(key) && value.starts_with(CBOR) {
        super::display::decode(value)?["kind"].as_str()?.to_owned()
    } else if is_object(key) && value.starts_with(b"{") {
        serde_json::Deserializer::from_slice(value).deserialize_map(KindVisitor).ok()??
    } else {
        return None;
    };
    (!kind.is_empty()).then(|| kind.chars().take(KIND_CHARACTERS_MAX).collect())
}

/// A part of `runtime.Unknown`.
#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(message, optional, tag = "1")]
    type_meta: Option<TypeMeta>,
}

#[derive(Clone, PartialEq, Message)]
struct TypeMeta {
    #[prost(string, tag = "2")]
    kind: String,
}

struct KindVisitor;

impl<'de> Visitor<'de> for KindVisitor {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let (mut kind, mut has_version) = (None, false);
        while let Some(name) = fields.next_key::<String>()? {
            has_version |= name == "apiVersion";
            if name == "kind" {
                kind = Some(fields.next_value::<String>()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(kind.filter(|_| has_version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protobuf_and_encrypted_values_have_a_kind_under_any_key() {
        let pod = b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x02\xff\xff";
        assert_eq!(kind(b"a", pod).unwrap(), "Pod");
        assert_eq!(kind(b"a", &pod[..14]), None);
        assert_eq!(kind(b"a", b"k8s\0\x0a\x00"), None);
        assert_eq!(kind(b"a", b"k8s:enc:aesgcm:v1:key:\xff").unwrap(), "Encrypted");
    }

    #[test]
    fn json_needs_both_fields_at_the_top_level_and_a_key_in_the_registry() {
        let widget = br#"{"kind":"Widget","spec":{"kind":"Other"},"apiVersion":"a/v1"}"#;
        assert_eq!(kind(b"/registry/a", widget).unwrap(), "Widget");
        assert_eq!(kind(b"/app/a", widget), None);
        for value in [
            r#"{"kind":"A"}"#,
            r#"{"apiVersion":"v1","spec":{"kind":"A"}}"#,
            r#"{"apiVersion":"v1","kind":1}"#,
            r#"{"apiVersion":"v1","kind":"A""#,
            "",
        ] {
            assert_eq!(kind(b"/registry/a", value.as_bytes()), None, "{value}");
        }
    }

    #[test]
    fn a_long_kind_is_cut_and_deep_nesting_is_skipped() {
        let [open, close, long] = ["[", "]", "é"].map(|text| text.repeat(100_000));
        let value = format!(r#"{{"spec":{open}{close},"apiVersion":"v1","kind":"{long}"}}"#);
        assert_eq!(kind(b"/registry/a", value.as_bytes()).unwrap(), "é".repeat(64));
    }
}
