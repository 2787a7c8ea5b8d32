//! Reads the output of `etcdctl get -w json` one key at a time. It is a single JSON object of any
//! size, whose keys and values are in base64.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Read};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::input::LINE_BYTES_MAX;
use super::record::Record;
use crate::output::terminal::note;

/// Whether an input with this start is such a dump.
pub(super) fn is_dump(start: &[u8]) -> bool {
    let rest = start.trim_ascii_start().strip_prefix(b"{").unwrap_or_default().trim_ascii_start();
    ["\"header\"", "\"kvs\"", "\"count\""].iter().any(|name| rest.starts_with(name.as_bytes()))
}

/// Converts an element of `kvs`. etcdctl omits an empty value, and the lease 0.
pub(super) fn record(kv: &Value) -> Result<Record, String> {
    let bytes = |name: &str| match &kv[name] {
        Value::Null => Ok(Vec::new()),
        field => (field.as_str().and_then(|text| STANDARD.decode(text).ok()))
            .ok_or_else(|| format!("\"{name}\" is not base64, as etcdctl's -w json writes it")),
    };
    let (key, value, lease) = (bytes("key")?, bytes("value")?, &kv["lease"]);
    if key.is_empty() {
        return Err("the key is missing".to_owned());
    }
    Ok(Record { key, value, is_leased: !(lease.is_null() || lease == 0 || lease == "0") })
}

/// Visits the keys of one dump, or of several in a row. `visit` returns false to stop.
pub(super) fn read(input: impl Read, visit: &mut dyn FnMut(Record) -> bool) -> Result<(), String> {
    let budget = Cell::new(LINE_BYTES_MAX);
    let mut parser = serde_json::Deserializer::from_reader(Limited(input, &budget));
    let mut dump = Dump { visit, budget: &budget };
    loop {
        parser.deserialize_map(&mut dump).map_err(|error| match error.is_eof() {
            true => "the output of etcdctl is cut off; save it again".to_owned(),
            false => error.to_string(),
        })?;
        match parser.end() {
            Ok(()) => return Ok(()),
            Err(error) if error.is_io() => return Err(error.to_string()),
            Err(_) => {}
        }
    }
}

/// Fails when the budget is used up, so that one element cannot exhaust the memory.
struct Limited<'a, R>(R, &'a Cell<u64>);

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(bytes)?;
        let left = self.1.get().checked_sub(read as u64);
        self.1.set(left.ok_or_else(|| io::Error::other("an entry is longer than 64 MiB"))?);
        Ok(read)
    }
}

/// Visits both the outer object and its list `kvs`.
struct Dump<'a> {
    visit: &'a mut dyn FnMut(Record) -> bool,
    budget: &'a Cell<u64>,
}

impl<'de> DeserializeSeed<'de> for &mut Dump<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for &mut Dump<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the output of `etcdctl get -w json`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        while let Some(name) = fields.next_key::<String>()? {
            match name.as_str() {
                "kvs" => fields.next_value_seed(&mut *self)?,
                "header" | "count" => drop(fields.next_value::<IgnoredAny>()?),
                "more" if fields.next_value()? => {
                    note("Warning: the input was saved with --limit, and lacks some keys");
                }
                "more" => {}
                _ => return Err(Error::custom(format!("`get` writes no field \"{name:.40}\""))),
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut kvs: A) -> Result<(), A::Error> {
        while let Some(kv) = kvs.next_element::<Value>()? {
            self.budget.set(LINE_BYTES_MAX);
            if !(self.visit)(record(&kv).map_err(Error::custom)?) {
                return Err(Error::custom("stopped"));
            }
        }
        Ok(())
    }
}
