//! Parses one line of an export, which [`revd_admin::record`] describes.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

const EXAMPLE: &str = r#"{"key":"name","value":"text"}"#;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) is_leased: bool,
}

/// Parses a line. The error says what is wrong with it, and does not quote values, which may be
/// secret.
pub(super) fn parse(line: &[u8]) -> Result<Record, String> {
    let line = std::str::from_utf8(line).map_err(|error| {
        format!("byte {} is not UTF-8; save the file as UTF-8", error.valid_up_to() + 1)
    })?;
    if line.trim_start().starts_with('[') {
        return Err("this is a JSON array; convert it to lines with `jq -c '.[]'`".to_owned());
    }
    if line.contains("}\r{") {
        return Err("lines end with CR alone; save the file with LF or CRLF".to_owned());
    }
    if !line.trim_start().starts_with('{') {
        return Err(format!("not a JSON object; write one object on each line, as in {EXAMPLE}"));
    }
    let Fields(fields) = serde_json::from_str(line).map_err(syntax_error)?;
    // `jq -c '.kvs[]'` makes such lines of etcdctl's output.
    if fields.iter().any(|(name, _)| name == "mod_revision") {
        return super::dump::record(&fields.into_iter().collect());
    }
    let (mut key, mut value, mut lease) = (None, None, None);
    for (name, content) in fields {
        let slot = match name.as_str() {
            "key" | "key_base64" => &mut key,
            "value" | "value_base64" => &mut value,
            "lease" => &mut lease,
            _ => {
                let known = "key or key_base64, value or value_base64, and lease";
                return Err(format!("unknown field \"{name:.40}\"; the fields are {known}"));
            }
        };
        let Value::String(text) = content else {
            return Err(format!("\"{name}\" is not a string; write it in double quotes"));
        };
        let bytes = match name.strip_suffix("_base64") {
            None => text.into_bytes(),
            Some(plain) => STANDARD.decode(text).map_err(|_| {
                format!("\"{name}\" is not base64 with padding; for text, use \"{plain}\"")
            })?,
        };
        if slot.replace(bytes).is_some() {
            let field = name.trim_end_matches("_base64");
            return Err(format!("the {field} is given twice; remove one"));
        }
    }
    let missing = |name| format!("\"{name}\" is missing; write each line as in {EXAMPLE}");
    let (key, value) = (key.ok_or_else(|| missing("key"))?, value.ok_or_else(|| missing("value"))?);
    if key.is_empty() {
        return Err("the key is empty; a key has at least one byte".to_owned());
    }
    let is_leased = lease.is_some_and(|id| id.iter().any(|digit| *digit != b'0'));
    Ok(Record { key, value, is_leased })
}

fn syntax_error(error: serde_json::Error) -> String {
    if error.is_eof() {
        return "the JSON object does not end on this line; the file is cut off, or needs \
                `jq -c .` to put each object on one line"
            .to_owned();
    }
    // The parser sees one line at a time, so its line number is always 1.
    let text = error.to_string();
    let why = text.split(" at line ").next().unwrap_or_default();
    format!("invalid JSON at column {}: {why}; write each line as in {EXAMPLE}", error.column())
}

/// The fields of an object. A map would silently keep only the last of repeated names.
struct Fields(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use revd_admin::record::write;
    use revd_client::KeyValue;

    use super::*;

    #[test]
    fn every_byte_survives_in_keys_and_values() {
        for byte in 0..=u8::MAX {
            let (key, value, lease) = (vec![byte], vec![b'"', byte, b'\n'], i64::from(byte % 2));
            let (mut kv, mut line) = (KeyValue { lease, ..KeyValue::default() }, Vec::new());
            (kv.key, kv.value) = (key.clone().into(), value.clone().into());
            write(&kv, &mut line);
            assert_eq!(line.iter().position(|byte| *byte == b'\n'), Some(line.len() - 1));
            assert_eq!(parse(&line), Ok(Record { key, value, is_leased: lease != 0 }));
        }
    }
}
