//! Reads the fields of a request.

use bytes::Bytes;
use serde_json::{Map, Value};

use super::key;
use crate::error::{Error, Kind, Result};

/// Parsed JSON can take 100 times the memory of its text, unless most of it is in strings.
const SYNTAX_BYTES_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct Arguments(Map<String, Value>);

fn invalid(name: &str, expected: &str) -> Error {
    Kind::Invalid.error(format!("the {name} must be {expected}"))
}

fn bytes_outside_strings(json: &[u8]) -> usize {
    let (mut bytes, mut is_inside, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_inside = !is_inside,
            b'\\' => drop(bytes.next()),
            _ => count += usize::from(!is_inside),
        }
    }
    count
}

impl Arguments {
    pub(crate) fn parse(json: &[u8]) -> Result<Self> {
        let json = Some(json).filter(|json| bytes_outside_strings(json) <= SYNTAX_BYTES_MAX);
        let fields = json.and_then(|json| serde_json::from_slice(json).ok());
        fields.map(Self).ok_or_else(|| invalid("request", "a JSON object with a few fields"))
    }

    pub(crate) fn optional<T>(
        &self,
        name: &str,
        read: fn(&Self, &str) -> Result<T>,
    ) -> Result<Option<T>> {
        self.0.get(name).filter(|value| !value.is_null()).map(|_| read(self, name)).transpose()
    }

    pub(crate) fn text(&self, name: &str) -> Result<&str> {
        self.0.get(name).and_then(Value::as_str).ok_or_else(|| invalid(name, "a string"))
    }

    pub(crate) fn number(&self, name: &str) -> Result<f64> {
        self.0.get(name).and_then(Value::as_f64).ok_or_else(|| invalid(name, "a number"))
    }

    /// A missing flag is false.
    pub(crate) fn flag(&self, name: &str) -> Result<bool> {
        let flag = self.0.get(name).map_or(Some(false), Value::as_bool);
        flag.ok_or_else(|| invalid(name, "true or false"))
    }

    pub(crate) fn key(&self, name: &str) -> Result<Bytes> {
        key::unescape(self.text(name)?)
            .ok_or_else(|| invalid(name, r"written with \\ for a backslash, and \xNN for a byte"))
    }

    /// It is below `i64::MAX`, so the next revision can be computed.
    pub(crate) fn revision(&self, name: &str) -> Result<i64> {
        let number = self.text(name)?.trim().parse().ok().filter(|it| (0..i64::MAX).contains(it));
        number.ok_or_else(|| invalid("revision", "a whole number, such as 1234"))
    }

    pub(crate) fn id(&self, name: &str) -> Result<u64> {
        u64::from_str_radix(self.text(name)?, 16).map_err(|_| invalid(name, "a hexadecimal ID"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_strings_can_be_long() {
        let many = "[],".repeat(1000);
        assert!(Arguments::parse(format!(r#"{{"a":"\"{many}"}}"#).as_bytes()).is_ok());
        assert!(Arguments::parse(format!(r#"{{"\\":[{many}0]}}"#).as_bytes()).is_err());
    }
}
