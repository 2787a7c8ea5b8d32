//! The output of the lease commands.
//!
//! Go's client wraps most lease responses in structs that embed the header. Their JSON therefore
//! has the header's fields at the top level, and their protobuf form is the header alone.

use revd_api::etcdserverpb as pb;
use serde_json::{Value, json};

use crate::failure::Outcome;
use crate::output::{Format, Output, json};

/// Formats a lease ID as Go's `%016x` does. A client may choose a negative ID.
pub(super) fn hex_id(id: i64) -> String {
    if id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}

fn id_field(out: &mut Output, id: i64) -> Outcome {
    if out.hex { out.field("ID", hex_id(id)) } else { out.field("ID", id) }
}

fn lease_fields(
    out: &mut Output,
    header: Option<pb::ResponseHeader>,
    id: i64,
    ttl: i64,
) -> Outcome {
    out.header_fields(header.as_ref())?;
    id_field(out, id)?;
    out.field("TTL", ttl)
}

/// Prints JSON or protobuf, and rejects the other formats.
fn embedded(out: &mut Output, header: Option<pb::ResponseHeader>, fields: Value) -> Outcome {
    let header = header.unwrap_or_default();
    match (out.format, json::of("ResponseHeader", &header), fields) {
        (Format::Json, Value::Object(mut object), Value::Object(fields)) => {
            object.extend(fields);
            out.json(&object.into())
        }
        _ => out.message("ResponseHeader", &header),
    }
}

pub(super) fn granted(out: &mut Output, response: &pb::LeaseGrantResponse) -> Outcome {
    let (header, id, ttl) = (response.header, response.id, response.ttl);
    match out.format {
        Format::Simple => out.line(format_args!("lease {} granted with TTL({ttl}s)", hex_id(id))),
        Format::Fields => lease_fields(out, header, id, ttl),
        _ => embedded(out, header, json!({ "ID": id, "TTL": ttl, "Error": response.error })),
    }
}

pub(super) fn revoked(out: &mut Output, id: i64, response: &pb::LeaseRevokeResponse) -> Outcome {
    match out.format {
        Format::Simple => out.line(format_args!("lease {} revoked", hex_id(id))),
        Format::Fields => out.header_fields(response.header.as_ref()),
        Format::Json => out.message("LeaseRevokeResponse", response),
        Format::Table | Format::Protobuf => Err(out.unsupported()),
    }
}

pub(super) fn renewed(out: &mut Output, response: &pb::LeaseKeepAliveResponse) -> Outcome {
    let (header, id, ttl) = (response.header, response.id, response.ttl);
    match out.format {
        Format::Simple => out.line(format_args!("lease {} keepalived with TTL({ttl})", hex_id(id))),
        Format::Fields => lease_fields(out, header, id, ttl),
        _ => embedded(out, header, json!({ "ID": id, "TTL": ttl })),
    }
}

pub(super) fn time_to_live(
    out: &mut Output,
    lease: &pb::LeaseTimeToLiveResponse,
    shows_keys: bool,
) -> Outcome {
    let (id, ttl, granted) = (lease.id, lease.ttl, lease.granted_ttl);
    match out.format {
        Format::Simple if granted == 0 && ttl == -1 => {
            out.line(format_args!("lease {} already expired", hex_id(id)))
        }
        Format::Simple => {
            let id = hex_id(id);
            let text = format!("lease {id} granted with TTL({granted}s), remaining({ttl}s)");
            out.write(text.as_bytes())?;
            if shows_keys {
                out.write(&[&b", attached keys(["[..], &lease.keys.join(&b' '), b"])"].concat())?;
            }
            out.write(b"\n")
        }
        Format::Fields => {
            lease_fields(out, lease.header, id, ttl)?;
            out.field("GrantedTTL", granted)?;
            lease.keys.iter().try_for_each(|key| out.quoted_field("Key", key))
        }
        _ => {
            let keys: Vec<_> = lease.keys.iter().map(|key| json::base64(key)).collect();
            let keys = (!keys.is_empty()).then_some(keys);
            let fields = json!({ "id": id, "ttl": ttl, "granted-ttl": granted, "keys": keys });
            embedded(out, lease.header, fields)
        }
    }
}

pub(super) fn list(out: &mut Output, response: &pb::LeaseLeasesResponse) -> Outcome {
    let mut ids = response.leases.iter().map(|lease| lease.id);
    match out.format {
        Format::Simple => {
            out.line(format_args!("found {} leases", ids.len()))?;
            ids.try_for_each(|id| out.line(hex_id(id)))
        }
        Format::Fields => {
            out.header_fields(response.header.as_ref())?;
            ids.try_for_each(|id| id_field(out, id))
        }
        _ => {
            let leases: Value = ids.map(|id| json!({ "id": id })).collect();
            embedded(out, response.header, json!({ "leases": leases }))
        }
    }
}
