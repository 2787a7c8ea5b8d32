//! Lists, searches and sums up the keys of a prefix.

use bytes::Bytes;
use revd_admin::du::{Node, Shape, Tree, Usage};
use revd_client::KeyValue;
use serde_json::{Value, json};

use super::Context;
use crate::error::Result;
use crate::store::Cursor;
use crate::wire::{self, Arguments, Page, key, merge};

/// The levels of the picture of space, and the entries of each.
const USAGE_DEPTH: usize = 2;
const USAGE_TOP: usize = 12;
const USAGE_NAME_BYTES_MAX: usize = 128;

fn shape(prefix: &[u8], depth: usize) -> Shape {
    Shape::new(prefix.len(), Bytes::from_static(b"/"), depth, USAGE_TOP)
}

fn entry(prefix: &[u8], kv: &KeyValue) -> Value {
    merge(json!({ "name": key::escape(&kv.key[prefix.len()..]) }), wire::version(kv))
}

/// Skips each subtree, so the time depends on the number of entries, and not on that of keys.
pub(super) async fn list(context: &Context) -> Result<Value> {
    let Context { client, arguments, .. } = context;
    let prefix = arguments.key("prefix")?;
    let revision = arguments.optional("revision", Arguments::revision)?.unwrap_or(0);
    let (cursor, total) = context.cursor(&prefix, revision).await?;
    let (mut cursor, mut page, shape) = (cursor.keys_only(true), Page::new(), shape(&prefix, 1));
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

/// Finds `text` in linear time, ignoring ASCII case.
pub(super) fn matcher(text: &[u8]) -> impl Fn(&[u8]) -> bool + use<> {
    let finder = memchr::memmem::Finder::new(&text.to_ascii_lowercase()).into_owned();
    move |bytes| finder.find(&bytes.to_ascii_lowercase()).is_some()
}

pub(super) async fn usage(context: &Context) -> Result<Value> {
    let prefix = context.arguments.key("prefix")?;
    let mut cursor = Cursor::new(&context.client, context.require_readable(&prefix)?, 0);
    let _permit = context.shared.scan_permit().await?;
    let mut tree = Tree::new(shape(&prefix, USAGE_DEPTH));
    while let Some(kv) = cursor.next().await? {
        tree.add(&kv.key, Usage::of_key((kv.key.len() + kv.value.len()) as u64));
    }
    Ok(usage_of(&tree.finish()))
}

fn usage_of(node: &Node) -> Value {
    let (name, is_cut) = key::start(&node.name, USAGE_NAME_BYTES_MAX);
    json!({
        "name": name,
        "isCut": is_cut,
        "keys": node.usage.keys,
        "bytes": node.usage.bytes,
        "children": node.children.iter().map(usage_of).collect::<Value>(),
    })
}
