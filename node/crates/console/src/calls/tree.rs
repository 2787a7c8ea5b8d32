//! Lists and searches the keys of a prefix.

use bytes::Bytes;
use revd_admin::du::Shape;
use revd_client::KeyValue;
use serde_json::{Value, json};

use super::Context;
use crate::error::Result;
use crate::wire::{self, Arguments, Page, key, merge};

fn entry(prefix: &[u8], kv: &KeyValue) -> Value {
    merge(json!({ "name": key::escape(&kv.key[prefix.len()..]) }), wire::version(kv))
}

/// Skips each subtree, so the time depends on the number of entries, and not on that of keys.
pub(super) async fn list(context: &Context) -> Result<Value> {
    let Context { client, arguments, .. } = context;
    let prefix = arguments.key("prefix")?;
    let revision = arguments.optional("revision", Arguments::revision)?.unwrap_or(0);
    let (cursor, total) = context.cursor(&prefix, revision).await?;
    let shape = Shape::new(prefix.len(), Bytes::from_static(b"/"), 1, 0);
    let (mut cursor, mut page) = (cursor.keys_only(true), Page::new());
    while let Some(kv) = cursor.next().await? {
        let subtree = kv.key.slice_ref(shape.deepest_prefix(&kv.key));
        let name = &subtree[prefix.len()..];
        let keys = match name {
            [_, .., b'/'] => context.readable(&subtree).count(client, revision).await?,
            _ => 1,
        };
        if keys > 1 {
            page.push(json!({ "name": key::escape(name), "keys": keys }));
            cursor.skip_prefix(&subtree);
        } else if let Some(kv) = cursor.complete(kv).await? {
            page.push(entry(&prefix, &kv));
        }
        if page.is_finished() {
            break;
        }
    }
    Ok(json!({ "entries": page.items, "total": total, "next": cursor.position().map(key::escape) }))
}

pub(super) async fn search(context: &Context) -> Result<Value> {
    let arguments = &context.arguments;
    let (prefix, in_values) = (arguments.key("prefix")?, arguments.flag("inValues")?);
    let matches = matcher(&arguments.key("text")?);
    let (cursor, total) = context.cursor(&prefix, 0).await?;
    let (mut cursor, mut page, mut scanned) = (cursor.keys_only(!in_values), Page::new(), 0);
    while let Some(kv) = cursor.next().await? {
        scanned += 1;
        let is_match = matches(&kv.key) || (in_values && matches(&kv.value));
        if is_match && let Some(kv) = cursor.complete(kv).await? {
            page.push(entry(&prefix, &kv));
        }
        if page.is_finished() {
            break;
        }
    }
    let next = cursor.position().map(key::escape);
    Ok(json!({ "entries": page.items, "scanned": scanned, "total": total, "next": next }))
}

/// Finds `text` in linear time, ignoring case.
pub(super) fn matcher(text: &[u8]) -> impl Fn(&[u8]) -> bool + use<> {
    let finder = memchr::memmem::Finder::new(&without_case(text)).into_owned();
    move |bytes| finder.find(&without_case(bytes)).is_some()
}

/// Upper case comes first, so that `ß` matches `SS`, and both forms of a small sigma are equal.
fn without_case(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let mut folded = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let characters = chunk.valid().chars().flat_map(char::to_uppercase);
        folded.extend(String::from_iter(characters.flat_map(char::to_lowercase)).bytes());
        folded.extend(chunk.invalid());
    }
    folded
}
