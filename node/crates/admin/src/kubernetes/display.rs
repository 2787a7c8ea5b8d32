//! Shows a stored object as YAML, for people to read. It is never converted back.

use serde_json::Value;

use super::{CBOR, ENCRYPTED, PROTOBUF, compression, encryption_key, kind, protobuf, uncompressed};
use crate::text::size;

/// A parsed value takes up to 100 times its size. Servers accept 1.5 MiB by default.
pub(super) const VALUE_BYTES_MAX: usize = 2 << 20;
/// kubectl, kapp and OpenShift copy the data of a Secret into them.
const ANNOTATIONS: &str = "/metadata/annotations";
/// The fields of a Secret that are not masked.
const PUBLIC_FIELDS: [&str; 5] = ["apiVersion", "kind", "metadata", "type", "immutable"];

/// How to show the data of a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    /// Only the names of its entries.
    Masked,
    /// In base64, as `kubectl` does.
    Shown,
}

impl Secrets {
    /// For a flag.
    pub const fn shown_if(is_shown: bool) -> Self {
        if is_shown { Self::Shown } else { Self::Masked }
    }
}

/// Whether a value is a Secret that is not encrypted.
pub fn is_secret(key: &[u8], value: &[u8]) -> bool {
    kind_or_damage(key, value).is_some_and(|kind| kind == "Secret")
}

/// A damaged Secret must stay masked.
fn kind_or_damage(key: &[u8], value: &[u8]) -> Option<String> {
    let is_in_secrets = super::is_in(key, &["secrets/"]) && !value.is_empty();
    is_in_secrets.then(|| "Secret".to_owned()).or_else(|| kind(key, value)).or_else(|| {
        let is_encoded = value.starts_with(PROTOBUF)
            || value.starts_with(compression::MAGIC)
            || super::is_object(key) && value.starts_with(CBOR);
        is_encoded.then(|| "Kubernetes object".to_owned())
    })
}

/// One line about an object, such as `Deployment, 1.2 kB`. `None` for any other value.
pub fn label(key: &[u8], value: &[u8]) -> Option<String> {
    let what = match encryption_key(value).as_deref().and_then(|it| it.rsplit_once(':')) {
        Some((provider, name)) => format!("Encrypted by {provider} with the key {name}"),
        None => kind_or_damage(key, value)?.escape_debug().to_string(),
    };
    Some(format!("{what}, {}", size(value.len() as u64)))
}

/// An object as YAML, or a comment if it is encrypted or damaged. `None` for any other value.
pub fn yaml(key: &[u8], value: &[u8], secrets: Secrets) -> Option<String> {
    let label = label(key, value)?;
    let mut object = decode(value);
    if let Some(object) =
        object.as_mut().filter(|_| secrets == Secrets::Masked && is_secret(key, value))
    {
        mask(object, None);
    }
    Some(render(object.as_ref(), value, &label))
}

/// Two versions of an object, for comparing them. A missing version is empty, and `managedFields`
/// is left out, as in `kubectl diff`. `None` unless each version that exists is an object.
pub fn yaml_pair(key: &[u8], values: [Option<&[u8]>; 2], secrets: Secrets) -> Option<[String; 2]> {
    let labels = values.map(|value| value.map_or(Some(String::new()), |it| label(key, it)));
    let [Some(old_label), Some(new_label)] = labels else { return None };
    let [mut old, mut new] = values.map(|value| value.and_then(decode));
    for metadata in
        [&mut old, &mut new].into_iter().flatten().filter_map(|it| it.get_mut("metadata"))
    {
        metadata.as_object_mut().map(|fields| fields.shift_remove("managedFields"));
    }
    if secrets == Secrets::Masked && values.iter().flatten().any(|value| is_secret(key, value)) {
        new.iter_mut().for_each(|new| mask(new, old.as_ref()));
        old.iter_mut().for_each(|old| mask(old, None));
    }
    let text = |object: Option<Value>, value: Option<&[u8]>, label: &str| {
        value.map(|value| render(object.as_ref(), value, label)).unwrap_or_default()
    };
    let (old, mut new) = (text(old, values[0], &old_label), text(new, values[1], &new_label));
    if old == new && values[0] != values[1] {
        new += "# Only managedFields, the encoding or the ciphertext differs\n";
    }
    Some([old, new])
}

fn render(object: Option<&Value>, value: &[u8], label: &str) -> String {
    let mut options = serde_saphyr::SerializerOptions::default();
    // One line for each value keeps the difference between two versions small.
    (options.compact_list_indent, options.folded_wrap_chars) = (true, usize::MAX);
    match object.and_then(|object| serde_saphyr::to_string_with_options(object, options).ok()) {
        Some(yaml) => yaml,
        None if value.starts_with(ENCRYPTED) => format!("# {label}\n"),
        None => format!("# {label}: it is damaged, or too large to decode\n"),
    }
}

/// The JSON form of an object.
pub(super) fn decode(value: &[u8]) -> Option<Value> {
    let value = &*uncompressed(value);
    let object = match (value.strip_prefix(PROTOBUF), value.strip_prefix(CBOR)) {
        _ if value.len() > VALUE_BYTES_MAX => None,
        (Some(envelope), _) => protobuf::decode(envelope),
        (_, Some(item)) => from_cbor(ciborium::from_reader(item).ok()?),
        _ => parse_json(value),
    };
    object.filter(Value::is_object)
}

pub(super) fn parse_json(text: &[u8]) -> Option<Value> {
    // Read as a `Value`, a field named `$serde_json::private::RawValue` would replace its object.
    serde_json::to_value(serde_json::from_slice::<ciborium::Value>(text).ok()?).ok()
}

/// Kubernetes writes strings as byte strings, and marks real bytes with a tag.
fn from_cbor(item: ciborium::Value) -> Option<Value> {
    use base64::Engine;
    use ciborium::Value as Item;
    Some(match item {
        Item::Tag(22, inner) => base64::prelude::BASE64_STANDARD.encode(inner.as_bytes()?).into(),
        Item::Tag(_, inner) => from_cbor(*inner)?,
        Item::Bytes(bytes) => String::from_utf8_lossy(&bytes).into(),
        Item::Array(items) => items.into_iter().map(from_cbor).collect::<Option<_>>()?,
        Item::Map(entries) => {
            let entry =
                |(name, item)| Some((from_cbor(name)?.as_str()?.to_owned(), from_cbor(item)?));
            let mut object = Value::Object(entries.into_iter().map(entry).collect::<Option<_>>()?);
            // The API server stores them in random order.
            object.as_object_mut()?.sort_keys();
            object
        }
        scalar => serde_json::to_value(scalar).ok()?,
    })
}

/// Marks the values that differ from those in `earlier`, so that a comparison still shows them.
fn mask(secret: &mut Value, earlier: Option<&Value>) {
    let hide = |value: &mut Value, old: Option<&Value>| {
        let has_changed = old.is_some_and(|old| old != value);
        *value = if has_changed { "(masked, changed)" } else { "(masked)" }.into();
    };
    let hide_entries = |field: &mut Value, old: Option<&Value>| match field.as_object_mut() {
        Some(entries) => {
            entries.iter_mut().for_each(|(name, it)| hide(it, old.and_then(|old| old.get(name))));
        }
        None => hide(field, old),
    };
    if let Some(annotations) = secret.pointer_mut(ANNOTATIONS) {
        hide_entries(annotations, earlier.and_then(|it| it.pointer(ANNOTATIONS)));
    }
    let fields = secret.as_object_mut().into_iter().flatten();
    for (name, field) in fields.filter(|(name, _)| !PUBLIC_FIELDS.contains(&name.as_str())) {
        hide_entries(field, earlier.and_then(|it| it.get(name)));
    }
}

#[cfg(test)]
mod tests;
