//! Recognizes the keys and values of a Kubernetes API server, and shows its objects as YAML.

mod compression;
mod display;
mod protobuf;
mod schema;
mod type_meta;

use bytes::Bytes;
use prost::Message;
use revd_client::KeyValue;
use serde_json::Value;

use self::compression::uncompressed;
pub use self::display::{Secrets, is_secret, label, yaml, yaml_pair};
pub use self::type_meta::kind;

/// The API servers agree on compactions through the version of this key.
pub(crate) const COMPACTION_KEY: &[u8] = b"compact_rev_key";

const ROOT: &[u8] = b"/registry/";
const ENCRYPTED: &[u8] = b"k8s:enc:";
const PROTOBUF: &[u8] = b"k8s\0";
const CBOR: &[u8] = b"\xd9\xd9\xf7";
const ENCRYPTION_HEADER_BYTES_MAX: usize = 256;

pub(crate) fn is_object(key: &[u8]) -> bool {
    key.starts_with(ROOT)
}

fn is_in(key: &[u8], resources: &[&str]) -> bool {
    let rest = key.strip_prefix(ROOT).unwrap_or_default();
    resources.iter().any(|resource| rest.starts_with(resource.as_bytes()))
}

/// Events, heartbeats, locks and allocations, whose old versions would mislead running components.
pub(crate) fn is_ephemeral(key: &[u8]) -> bool {
    is_in(key, &["events/", "masterleases/", "leases/", "ranges/"])
}

/// Whether the API server creates this `APIService` itself, as soon as its CRD is back.
pub(crate) fn is_recreated(kv: &KeyValue) -> bool {
    const LABEL: &[u8] = b"kube-aggregator.kubernetes.io/automanaged";
    is_in(&kv.key, &["apiregistration.k8s.io/apiservices/"])
        && uncompressed(&kv.value).windows(LABEL.len()).any(|bytes| bytes == LABEL)
}

/// Whether other objects need this one without naming it as their owner.
pub(crate) fn is_prerequisite(key: &[u8]) -> bool {
    is_in(key, &["apiextensions.k8s.io/customresourcedefinitions/", "namespaces/"])
}

/// The provider and key of an encrypted value, such as `aescbc:v1:key1`.
pub(crate) fn encryption_key(value: &[u8]) -> Option<String> {
    let header = value[..value.len().min(ENCRYPTION_HEADER_BYTES_MAX)].strip_prefix(ENCRYPTED)?;
    let parts = header.split(|byte| *byte == b':').take(3);
    Some(parts.map(|part| part.escape_ascii().to_string()).collect::<Vec<_>>().join(":"))
}

/// Whether two versions of a key are different objects, so that one must not update the other.
/// The UID decides if it can be read, because an earlier undo changes the create revision.
pub(crate) fn is_other_object(one: &KeyValue, other: &KeyValue) -> bool {
    let uid = |kv: &KeyValue| Metadata::of(&kv.value).map(|it| it.uid).filter(|it| !it.is_empty());
    is_object(&one.key)
        && uid(one)
            .zip(uid(other))
            .map_or(one.create_revision != other.create_revision, |(a, b)| a != b)
}

/// A part of `runtime.Unknown`.
#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(message, optional, tag = "2")]
    object: Option<Object>,
}

#[derive(Clone, PartialEq, Message)]
struct Object {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
}

/// A part of `ObjectMeta`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Metadata {
    #[prost(string, tag = "5")]
    pub(crate) uid: String,
    #[prost(bytes = "bytes", optional, tag = "9")]
    deletion_timestamp: Option<Bytes>,
    #[prost(message, repeated, tag = "13")]
    pub(crate) owners: Vec<Owner>,
}

/// A part of `OwnerReference`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Owner {
    #[prost(string, tag = "4")]
    pub(crate) uid: String,
}

impl Metadata {
    /// Returns `None` for a value that cannot be read, such as an encrypted one.
    pub(crate) fn of(value: &[u8]) -> Option<Self> {
        let value = uncompressed(value);
        if let Some(message) = value.strip_prefix(PROTOBUF) {
            return Envelope::decode(message).ok()?.object?.metadata;
        }
        let object = display::decode(&value)?;
        let metadata = &object["metadata"];
        let uid = |it: &Value| it["uid"].as_str().unwrap_or_default().to_owned();
        let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        Some(Self {
            uid: uid(metadata),
            deletion_timestamp: metadata["deletionTimestamp"].as_str().map(|_| Bytes::new()),
            owners: owners.map(|owner| Owner { uid: uid(owner) }).collect(),
        })
    }

    /// Whether the object's deletion has begun.
    pub(crate) const fn is_terminating(&self) -> bool {
        self.deletion_timestamp.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_read_from_json_and_protobuf_but_not_from_encrypted_values() {
        let json = br#"{"metadata":{"uid":"u","deletionTimestamp":"t",
                        "ownerReferences":[{"uid":"o"}]}}"#;
        let protobuf = b"k8s\0\x0a\x00\x12\x0e\x0a\x0c\x2a\x01u\x4a\x02\x08\x01\x6a\x03\x22\x01o";
        let frames = [&json[..], protobuf].map(compression::tests::compressed);
        for value in [&json[..], protobuf, &frames[0], &frames[1]] {
            let it = Metadata::of(value).unwrap();
            assert_eq!((&*it.uid, &*it.owners[0].uid, it.is_terminating()), ("u", "o", true));
        }
        let encrypted = b"k8s:enc:aesgcm:v1:key1:\xff:";
        for unreadable in [&encrypted[..], &frames[0][..20], b"another format"] {
            assert_eq!(Metadata::of(unreadable), None);
        }
        assert_eq!(encryption_key(encrypted).unwrap(), "aesgcm:v1:key1");
    }
}
