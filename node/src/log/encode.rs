//! Encodes a `tracing` event as a log line in the JSON or console format.

use std::fmt;
use std::time::SystemTime;

use revd_net::fields::{redact, timestamp, truncated};
use revd_server::member::names;
use serde_json::Value;
use tracing::field::{Field, Visit};

use super::{Format, Level};

/// The length limit for the message and for each text field. Many fields quote client input.
const TEXT_BYTES_MAX: usize = 4 * 1024;

/// The length limit for a field that is already JSON, such as the command line. A longer one is
/// logged as truncated text.
const JSON_BYTES_MAX: usize = 16 * 1024;

/// Appends a JSON string.
pub(crate) fn string(line: &mut Vec<u8>, text: &str) {
    line.push(b'"');
    for c in text.chars() {
        match c {
            '"' => line.extend_from_slice(b"\\\""),
            '\\' => line.extend_from_slice(b"\\\\"),
            '\n' => line.extend_from_slice(b"\\n"),
            '\r' => line.extend_from_slice(b"\\r"),
            '\t' => line.extend_from_slice(b"\\t"),
            c if u32::from(c) < 0x20 => {
                line.extend_from_slice(format!("\\u{:04x}", u32::from(c)).as_bytes());
            }
            c => line.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    line.push(b'"');
}

/// An event's message, and its fields encoded as a JSON object without the braces.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    pub(crate) message: String,
    pub(crate) json: Vec<u8>,
    /// Whether the field `outcome` is `refused`.
    pub(crate) is_denial: bool,
    member_names: Vec<u8>,
}

impl Fields {
    fn name(&mut self, field: &Field) {
        if !self.json.is_empty() {
            self.json.push(b',');
        }
        string(&mut self.json, field.name());
        self.json.push(b':');
    }

    /// Encodes the fields of `event`. Member names are appended last, so that etcd's fields keep
    /// their order.
    pub(crate) fn of(event: &tracing::Event<'_>) -> Self {
        let mut fields = Self::default();
        event.record(&mut fields);
        fields.json.append(&mut fields.member_names);
        fields
    }

    /// If the field is another member's ID, adds a field with that member's name, such as
    /// `remote-peer-name` for `remote-peer-id`.
    fn member_name(&mut self, field: &Field, value: &str) {
        let Some(role) = field.name().strip_suffix("-id") else { return };
        let is_member = ["member", "peer", "sender"].iter().any(|end| role.ends_with(end));
        if is_member
            && role != "local-member"
            && let Some(name) = u64::from_str_radix(value, 16).ok().and_then(names::of)
        {
            let json = &mut self.member_names;
            json.push(b',');
            string(json, &format!("{role}-name"));
            json.push(b':');
            string(json, &truncated(&redact::urls(&name), TEXT_BYTES_MAX));
        }
    }

    fn plain(&mut self, field: &Field, value: impl fmt::Display) {
        self.name(field);
        self.json.extend_from_slice(value.to_string().as_bytes());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let mut text = String::new();
        // Writing to a string cannot fail. If the value's `Debug` implementation fails, its partial
        // output is kept.
        let _ = fmt::write(&mut text, format_args!("{value:?}"));
        self.record_str(field, &text);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        // Redact first: a truncated URL might no longer be recognized.
        let value = redact::urls(value);
        let value = truncated(&value, TEXT_BYTES_MAX);
        if field.name() == "message" {
            self.message.push_str(&value);
            return;
        }
        self.is_denial |= field.name() == "outcome" && value == "refused";
        self.name(field);
        string(&mut self.json, &value);
        self.member_name(field, &value);
    }

    fn record_bytes(&mut self, field: &Field, value: &[u8]) {
        let json = (value.len() <= JSON_BYTES_MAX).then(|| serde_json::from_slice(value).ok());
        match json.flatten() {
            Some(mut json) => {
                redact_json(&mut json);
                self.plain(field, json);
            }
            None => self.record_str(field, &String::from_utf8_lossy(value)),
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.plain(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.plain(field, value);
    }

    fn record_i128(&mut self, field: &Field, value: i128) {
        self.plain(field, value);
    }

    fn record_u128(&mut self, field: &Field, value: u128) {
        self.plain(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.plain(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        if value.is_finite() {
            self.plain(field, value);
        } else {
            self.name(field);
            string(&mut self.json, &value.to_string());
        }
    }
}

fn redact_json(json: &mut Value) {
    match json {
        Value::String(text) => *text = redact::urls(text).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(redact_json),
        Value::Object(fields) => fields.values_mut().for_each(redact_json),
        _ => {}
    }
}

/// Encodes a complete line, including the trailing newline.
pub(crate) fn line(
    format: Format,
    level: Level,
    time: SystemTime,
    caller: &str,
    fields: &Fields,
) -> Vec<u8> {
    let mut line = Vec::with_capacity(160 + fields.json.len());
    let time = timestamp(time);
    match format {
        Format::Json => {
            for (name, value) in [
                ("{\"level\":", level.as_str()),
                (",\"ts\":", time.as_str()),
                (",\"caller\":", caller),
                (",\"msg\":", fields.message.as_str()),
            ] {
                line.extend_from_slice(name.as_bytes());
                string(&mut line, value);
            }
            if !fields.json.is_empty() {
                line.push(b',');
                line.extend_from_slice(&fields.json);
            }
            line.push(b'}');
        }
        Format::Console => {
            // Escape newlines, so that one event is always one line.
            let message = fields.message.replace('\n', "\\n");
            line.extend_from_slice(
                format!("{time}\t{}\t{caller}\t{message}", level.as_str()).as_bytes(),
            );
            if !fields.json.is_empty() {
                line.extend_from_slice(b"\t{");
                line.extend_from_slice(&fields.json);
                line.push(b'}');
            }
        }
    }
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_valid_json() {
        let text = "a\"b\\c\nd\u{1}é\u{1f600}";
        let mut bytes = Vec::new();
        string(&mut bytes, text);
        assert_eq!(serde_json::from_slice::<String>(&bytes).unwrap(), text);
    }
}
