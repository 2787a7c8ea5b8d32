//! Prints the response to a request for a key, in the format that `--output` selects.

use serde_json::{Value, json};

use super::api::Reply;
use super::{items, text};
use crate::failure::Outcome;
use crate::output::terminal::note;
use crate::output::{Output, json};

pub(super) fn print(out: &mut Output, format: &str, reply: &Reply) -> Outcome {
    let (node, previous) = (&reply.body["node"], &reply.body["prevNode"]);
    let previous_line = || format!("PrevNode.Value: {}", text(&previous["value"]));
    let is_deletion = reply.body["action"] == "delete";
    match format {
        "simple" if is_deletion => out.line(previous_line()),
        "simple" => out.line(text(&node["value"])),
        "extended" => {
            out.line(format_args!("Key: {}", text(&node["key"])))?;
            out.line(format_args!("Created-Index: {}", index(&node["createdIndex"])))?;
            out.line(format_args!("Modified-Index: {}", index(&node["modifiedIndex"])))?;
            if !previous.is_null() {
                out.line(previous_line())?;
            }
            out.line(format_args!("TTL: {}", node["ttl"].as_i64().unwrap_or(0)))?;
            out.line(format_args!("Index: {}", reply.index))?;
            if is_deletion { Ok(()) } else { out.line(format_args!("\n{}", text(&node["value"]))) }
        }
        "json" => out.line(to_json(&reply.body)),
        _ => {
            // Not a failure, because the request has succeeded.
            note(format_args!(
                "Unsupported output format {format:?}; use simple, extended or json"
            ));
            Ok(())
        }
    }
}

/// Prints the keys below a node, depth first.
pub(super) fn print_children(out: &mut Output, node: &Value, marks_directories: bool) -> Outcome {
    items(&node["nodes"]).iter().try_for_each(|child| {
        let mark = if marks_directories && is_directory(child) { "/" } else { "" };
        out.line(format_args!("{}{mark}", text(&child["key"])))?;
        print_children(out, child, marks_directories)
    })
}

pub(super) fn is_directory(node: &Value) -> bool {
    node["dir"] == true
}

pub(super) fn index(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn to_json(response: &Value) -> String {
    let (node, previous) = (node_json(&response["node"]), node_json(&response["prevNode"]));
    let line = json::to_string(&json!({
        "action": response["action"], "node": node, "prevNode": previous,
    }));
    // The Go versions that etcdctl 3.4 is built with have no short escapes for these characters.
    let lengthen = |part: &str| part.replace(r"\b", r"\u0008").replace(r"\f", r"\u000c");
    line.split(r"\\").map(lengthen).collect::<Vec<_>>().join(r"\\")
}

/// etcdctl orders and omits the fields differently than the server does.
fn node_json(node: &Value) -> Value {
    if node.is_null() {
        return Value::Null;
    }
    let mut object = json!({ "key": text(&node["key"]) });
    if is_directory(node) {
        object["dir"] = true.into();
    }
    object["value"] = text(&node["value"]).into();
    object["nodes"] = match items(&node["nodes"]) {
        [] => Value::Null,
        children => children.iter().map(node_json).collect(),
    };
    for name in ["createdIndex", "modifiedIndex"] {
        object[name] = index(&node[name]).into();
    }
    for name in ["expiration", "ttl"] {
        if let Some(value) = node.get(name) {
            object[name] = value.clone();
        }
    }
    object
}
