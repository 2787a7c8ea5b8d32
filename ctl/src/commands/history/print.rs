//! Keys, values and versions, as text and as JSON.

use revd_client::KeyValue;
use serde_json::{Value, json};

use crate::output::{Output, text};

const EXCERPT_BYTES: usize = 60;
/// How much an excerpt shows in front of the position that it is about.
const CONTEXT_BYTES: usize = 20;

pub(super) fn quote(out: &Output, bytes: &[u8]) -> String {
    if out.hex { text::hex(bytes) } else { text::quote(bytes) }
}

/// The value and the lease. Of a long value, it has only the part around `position`.
pub(super) fn excerpt(out: &Output, kv: &KeyValue, position: usize) -> String {
    let length = kv.value.len();
    let start = position.saturating_sub(CONTEXT_BYTES).min(length.saturating_sub(EXCERPT_BYTES));
    let end = length.min(start + EXCERPT_BYTES);
    let [head, tail] = [start > 0, end < length].map(|is_cut| if is_cut { "..." } else { "" });
    let lease = if kv.lease == 0 { String::new() } else { format!(" (lease {:016x})", kv.lease) };
    format!("{head}{}{tail}{lease}", quote(out, &kv.value[start..end]))
}

/// Adds a field as `export` does: `NAME` for UTF-8, and otherwise `NAME_base64`.
pub(super) fn with_bytes(mut object: Value, name: &str, bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = crate::output::json::base64(bytes).into(),
    }
    object
}

/// A version without its key.
pub(super) fn version(kv: &KeyValue, keys_only: bool) -> Value {
    let mut object = json!({ "revision": kv.mod_revision });
    if kv.version == 0 {
        return object;
    }
    object["create_revision"] = kv.create_revision.into();
    object["version"] = kv.version.into();
    if kv.lease != 0 {
        object["lease"] = format!("{:016x}", kv.lease).into();
    }
    if keys_only { object } else { with_bytes(object, "value", &kv.value) }
}
