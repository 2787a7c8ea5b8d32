//! Prints key-value pairs and the responses that contain them.
//!
//! A range can have millions of records, so it is printed in pieces, and its records are formatted
//! directly instead of through the general code in `output`.

use std::fmt::{Display, Write as _};
use std::io::Write as _;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use revd_admin::kubernetes;
use revd_api::Kvs;
use revd_api::etcdserverpb::response_op::Response;
use revd_api::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse,
};
use revd_api::mvccpb::KeyValue;
use revd_net::task::spawn_blocking;

use super::range::malformed;
use crate::failure::{Failure, Outcome};
use crate::output::text::push_quoted;
use crate::output::{Format, Output};

impl Output {
    /// Runs `work` on another thread. While it waits for a slow reader or a child process, this
    /// thread must keep responding to the connection's pings.
    pub(crate) async fn in_background(
        &mut self,
        work: impl FnOnce(&mut Self) -> Outcome + Send + 'static,
    ) -> Outcome {
        let mut out = std::mem::replace(self, Self::new(self.format, self.hex));
        let done = spawn_blocking(move || (work(&mut out), out)).await;
        let outcome;
        (outcome, *self) = done.map_err(Failure::error)?;
        outcome
    }

    /// Prints a pair in the simple or the fields format. `prefix` precedes the name of each field.
    pub(super) fn key_value(&mut self, prefix: &str, kv: &KeyValue) -> Outcome {
        if self.format == Format::Simple {
            self.data_line(&kv.key)?;
            return self.value(kv);
        }
        let mut text = Vec::new();
        push_fields(&mut text, prefix, kv, self.hex);
        self.write(&text)
    }

    /// An object is a YAML document, so that the values of a range can be parsed as a stream.
    fn value(&mut self, kv: &KeyValue) -> Outcome {
        match self.objects.and_then(|secrets| kubernetes::yaml(&kv.key, &kv.value, secrets)) {
            Some(yaml) => self.write(format!("---\n{yaml}").as_bytes()),
            None => self.data_line(&kv.value),
        }
    }

    pub(crate) fn range(&mut self, response: &RangeResponse, values_only: bool) -> Outcome {
        self.range_start(response.header)?;
        self.range_records(&response.kvs, true, values_only)?;
        self.range_end(response, !response.kvs.is_empty())
    }

    pub(super) fn range_start(&mut self, header: Option<ResponseHeader>) -> Outcome {
        match self.format {
            Format::Simple => Ok(()),
            Format::Fields => self.header_fields(header.as_ref()),
            Format::Json => {
                let header = header.unwrap_or_default();
                let mut text = String::from("{\"header\":{");
                push_json_number(&mut text, "cluster_id", header.cluster_id);
                push_json_number(&mut text, "member_id", header.member_id);
                push_json_number(&mut text, "revision", header.revision);
                push_json_number(&mut text, "raft_term", header.raft_term);
                self.write((text + "}").as_bytes())
            }
            _ => self.message("RangeResponse", &RangeResponse { header, ..Default::default() }),
        }
    }

    /// `is_first` says that no record of this range has been printed yet.
    pub(super) fn range_records(
        &mut self,
        kvs: &Kvs,
        is_first: bool,
        values_only: bool,
    ) -> Outcome {
        if self.format == Format::Protobuf {
            return self.write(kvs.encoded());
        }
        let (mut json, mut fields) = (String::new(), Vec::new());
        for (index, kv) in kvs.iter().enumerate() {
            let kv = kv.map_err(malformed)?;
            match self.format {
                Format::Json => {
                    json.clear();
                    json += if is_first && index == 0 { ",\"kvs\":[" } else { "," };
                    push_json(&mut json, &kv);
                    self.write(json.as_bytes())?;
                }
                Format::Fields => {
                    fields.clear();
                    push_fields(&mut fields, "", &kv, self.hex);
                    self.write(&fields)?;
                }
                _ if values_only => self.value(&kv)?,
                _ => self.key_value("", &kv)?,
            }
        }
        Ok(())
    }

    pub(super) fn range_end(&mut self, response: &RangeResponse, has_records: bool) -> Outcome {
        let RangeResponse { more, count, .. } = *response;
        match self.format {
            Format::Fields => {
                self.field("More", more)?;
                self.field("Count", count)
            }
            Format::Json => {
                let mut text = String::from(if has_records { "]" } else { "" });
                text += if more { ",\"more\":true" } else { "" };
                push_json_number(&mut text, "count", count);
                self.line(text + "}")
            }
            Format::Protobuf => {
                self.write(&RangeResponse { more, count, ..Default::default() }.encode_to_vec())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn put(&mut self, response: &PutResponse) -> Outcome {
        match self.format {
            Format::Simple => self.line("OK")?,
            Format::Fields => self.header_fields(response.header.as_ref())?,
            _ => return self.message("PutResponse", response),
        }
        response.prev_kv.iter().try_for_each(|kv| self.key_value("Prev", kv))
    }

    pub(super) fn deletion(&mut self, response: &DeleteRangeResponse) -> Outcome {
        match self.format {
            Format::Simple => self.line(response.deleted)?,
            Format::Fields => {
                self.header_fields(response.header.as_ref())?;
                self.field("Deleted", response.deleted)?;
            }
            _ => return self.message("DeleteRangeResponse", response),
        }
        response.prev_kvs.iter().try_for_each(|kv| self.key_value("Prev", kv))
    }

    pub(super) fn txn(&mut self, response: &TxnResponse) -> Outcome {
        match self.format {
            Format::Simple => self.line(if response.succeeded { "SUCCESS" } else { "FAILURE" })?,
            Format::Fields => {
                self.header_fields(response.header.as_ref())?;
                self.field("Succeeded", response.succeeded)?;
            }
            _ => {
                check_records(response)?;
                return self.message("TxnResponse", response);
            }
        }
        for operation in &response.responses {
            if self.format == Format::Simple {
                self.line("")?;
            }
            match &operation.response {
                Some(Response::ResponseRange(range)) => self.range(range, false)?,
                Some(Response::ResponsePut(put)) => self.put(put)?,
                Some(Response::ResponseDeleteRange(deletion)) => self.deletion(deletion)?,
                _ => return Err(malformed("it has the result of an unknown operation").into()),
            }
        }
        Ok(())
    }
}

fn push(text: &mut String, value: impl Display) {
    write!(text, "{value}").expect("a string can grow");
}

/// The records of a range are decoded on demand, but the general output code expects valid ones.
fn check_records(txn: &TxnResponse) -> Outcome {
    txn.responses.iter().try_for_each(|operation| match &operation.response {
        Some(Response::ResponseRange(range)) => {
            Ok(range.kvs.decode().map(drop).map_err(malformed)?)
        }
        Some(Response::ResponseTxn(nested)) => check_records(nested),
        _ => Ok(()),
    })
}

fn push_json(text: &mut String, kv: &KeyValue) {
    text.push('{');
    push_json_bytes(text, "key", &kv.key);
    push_json_number(text, "create_revision", kv.create_revision);
    push_json_number(text, "mod_revision", kv.mod_revision);
    push_json_number(text, "version", kv.version);
    push_json_bytes(text, "value", &kv.value);
    push_json_number(text, "lease", kv.lease);
    text.push('}');
}

fn push_json_name(text: &mut String, name: &str) {
    text.extend([if text.ends_with('{') { "\"" } else { ",\"" }, name, "\":"]);
}

fn push_json_number<T: Display + Default + PartialEq>(text: &mut String, name: &str, number: T) {
    if number != T::default() {
        push_json_name(text, name);
        push(text, number);
    }
}

fn push_json_bytes(text: &mut String, name: &str, bytes: &[u8]) {
    if !bytes.is_empty() {
        push_json_name(text, name);
        text.push('"');
        STANDARD.encode_string(bytes, text);
        text.push('"');
    }
}

fn push_fields(text: &mut Vec<u8>, prefix: &str, kv: &KeyValue, hex: bool) {
    let start = |text: &mut Vec<u8>, name: &str| {
        for part in ["\"", prefix, name, "\" : "] {
            text.extend_from_slice(part.as_bytes());
        }
    };
    let quoted = |text: &mut Vec<u8>, name, bytes| {
        start(text, name);
        push_quoted(text, bytes);
        text.push(b'\n');
    };
    let number = |text: &mut Vec<u8>, name, number: &dyn Display| {
        start(text, name);
        // Writing to a vector cannot fail.
        let _ = writeln!(text, "{number}");
    };
    quoted(text, "Key", &kv.key);
    number(text, "CreateRevision", &kv.create_revision);
    number(text, "ModRevision", &kv.mod_revision);
    number(text, "Version", &kv.version);
    quoted(text, "Value", &kv.value);
    match (hex, kv.lease) {
        (false, lease) => number(text, "Lease", &lease),
        (true, lease @ 0..) => number(text, "Lease", &format_args!("{lease:016x}")),
        (true, lease) => number(text, "Lease", &format_args!("-{:015x}", lease.unsigned_abs())),
    }
}
