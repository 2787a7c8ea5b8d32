//! One line of an export: a JSON object such as `{"key":"a","value":"b"}`.
//!
//! A key or value that is not UTF-8 is in `key_base64` or `value_base64` instead. A key that has a
//! lease also has `lease`, the ID in hexadecimal.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use revd_client::KeyValue;

/// Appends the line of a key.
pub fn write(kv: &KeyValue, line: &mut Vec<u8>) {
    for (start, bytes) in [("{\"key", &kv.key), (",\"value", &kv.value)] {
        line.extend_from_slice(start.as_bytes());
        match std::str::from_utf8(bytes) {
            Ok(text) => {
                line.extend_from_slice(b"\":");
                serde_json::to_writer(&mut *line, text).expect("a vector can grow");
            }
            Err(_) => {
                let field = format!("_base64\":\"{}\"", STANDARD.encode(bytes));
                line.extend_from_slice(field.as_bytes());
            }
        }
    }
    if kv.lease != 0 {
        line.extend_from_slice(format!(",\"lease\":\"{:016x}\"", kv.lease).as_bytes());
    }
    line.extend_from_slice(b"}\n");
}
