//! Reads and writes keys. Each write fails unless the store is still as the user has seen it.

use base64::prelude::{BASE64_STANDARD, Engine};
use revd_api::etcdserverpb::response_op::Response;
use revd_api::etcdserverpb::{PutRequest, TxnResponse};
use revd_client::{Keys, Txn, compare, request};
use serde_json::{Value, json};

use super::Context;
use crate::error::{Error, Kind, Result};
use crate::store::{self, Ranges};
use crate::wire::{self, Arguments, merge};

const VALUE_START_BYTES: usize = 16 << 10;

const CHANGED: &str =
    "the key has changed since it was read, so nothing was written; review its current value";

pub(super) async fn get(Context { client, arguments, host, .. }: &Context) -> Result<Value> {
    let revision = arguments.optional("revision", Arguments::revision)?.unwrap_or(0);
    let bytes_max = if arguments.flag("isWhole")? { usize::MAX } else { VALUE_START_BYTES };
    let kv = store::get_version(client, &arguments.key("key")?, revision).await?;
    let kv = kv.ok_or_else(|| Kind::NotFound.error("the key does not exist; see its history"))?;
    let value = &kv.value[..kv.value.len().min(bytes_max)];
    let _memory = host.reserve(2 * value.len())?;
    let mut response = wire::version(&kv);
    response["isSecret"] = revd_admin::kubernetes::is_secret(&kv.key, &kv.value).into();
    response["value"] = BASE64_STANDARD.encode(value).into();
    Ok(response)
}

/// Lets the pages offer only the changes that the API would permit.
pub(super) fn access(context: &Context) -> Result<Value> {
    let key = context.arguments.key("key")?;
    let (one, prefix) = (Keys::one(key.clone()), Keys::prefix(key));
    let writable = Ranges::new(prefix.clone(), context.caller.writable.as_deref());
    Ok(json!({
        "writesKey": context.may_write(&one),
        "writesPrefix": context.may_write(&prefix),
        "writesSome": writable.start().is_some(),
    }))
}

pub(super) async fn count(Context { client, arguments, .. }: &Context) -> Result<Value> {
    let (keys, revision) = store::count(client, Keys::prefix(arguments.key("prefix")?), 0).await?;
    Ok(json!({ "keys": keys, "revision": revision.to_string() }))
}

pub(super) async fn put(context: &Context) -> Result<Value> {
    let (key, expected) = (context.arguments.key("key")?, context.arguments.revision("expected")?);
    let value = BASE64_STANDARD.decode(context.arguments.text("value")?);
    let value = value.map_err(|_| Kind::Invalid.error("the value must be Base64"))?;
    let put = PutRequest { ignore_lease: expected != 0, ..request::put(key.clone(), value) };
    let txn = Txn::new().when(compare::mod_revision(key).equal(expected)).then(put);
    let exists = "the key already exists, so nothing was written; edit it, or choose another name";
    Ok(revision(&commit(context, txn, if expected == 0 { exists } else { CHANGED }).await?))
}

pub(super) async fn delete(context: &Context) -> Result<Value> {
    let (key, expected) = (context.arguments.key("key")?, context.arguments.revision("expected")?);
    let txn = Txn::new().when(compare::mod_revision(key.clone()).equal(expected));
    Ok(revision(&commit(context, txn.then(request::delete(key)), CHANGED).await?))
}

pub(super) async fn delete_prefix(context: &Context) -> Result<Value> {
    let keys = Keys::prefix(context.arguments.key("prefix")?);
    let counted_at = context.arguments.revision("countedAt")?;
    let txn = Txn::new().when(compare::create_revision(keys.clone()).less(counted_at + 1));
    let conflict =
        "keys were created since the count, so nothing was deleted; cancel, and start again";
    let response = commit(context, txn.then(request::delete(keys)), conflict).await?;
    let deleted = match response.responses.first().and_then(|it| it.response.as_ref()) {
        Some(Response::ResponseDeleteRange(range)) => range.deleted,
        _ => return Err(Kind::Uncertain.error("the member has not reported the deletion")),
    };
    Ok(merge(revision(&response), json!({ "keys": deleted })))
}

async fn commit(context: &Context, txn: Txn, conflict: &str) -> Result<TxnResponse> {
    let response = context.client.txn(txn).await.map_err(Error::of_write)?;
    if response.succeeded { Ok(response) } else { Err(Kind::Conflict.error(conflict)) }
}

fn revision(response: &TxnResponse) -> Value {
    json!({ "revision": response.header.unwrap_or_default().revision.to_string() })
}
