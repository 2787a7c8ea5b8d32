//! Prints the result of `du` as a tree with bars, or as JSON.

use bytes::Bytes;
use clap::builder::styling::AnsiColor;
use revd_admin::du::{LEASE_BYTES, Node, Usage};
use serde_json::{Map, Value, json};

use crate::commands::transfer::counted;
use crate::failure::Outcome;
use crate::output::json::base64;
use crate::output::text::{hex, quote, size};
use crate::output::{Format, Output};

const BAR_WIDTH: usize = 12;

pub(super) struct Report {
    pub(super) root: Node,
    pub(super) prefix: Bytes,
    pub(super) revision: i64,
    /// The revision at which the history starts, if it was counted.
    pub(super) compacted: Option<i64>,
    /// The leases of a live cluster. They take space without any key.
    pub(super) leases: u64,
}

impl Report {
    pub(super) fn print(&self, out: &mut Output) -> Outcome {
        if out.format == Format::Json {
            let mut object = Map::from_iter([("revision".to_owned(), self.revision.into())]);
            object.extend(self.compacted.map(|first| ("history_from".to_owned(), first.into())));
            object.extend((self.leases > 0).then(|| ("leases".to_owned(), self.leases.into())));
            object.extend(self.object(&self.root, &self.prefix, false));
            return out.json(&object.into());
        }
        let header = self.columns(["KEYS", "BYTES", "REVISIONS", "STORED"].map(str::to_owned));
        out.line(format_args!("{header}  {:BAR_WIDTH$}  PREFIX", "SHARE"))?;
        let all =
            if self.prefix.is_empty() { "(all keys)".into() } else { name(&self.prefix, out) };
        self.row(out, self.root.usage, &all)?;
        self.children(out, &self.root, "")?;
        if self.leases > 0 {
            let bytes = size(self.leases * LEASE_BYTES);
            out.line(format_args!("Also {}, of about {bytes}", counted(self.leases, "lease")))?;
        }
        let revision = self.revision;
        out.line(match self.compacted {
            Some(first) => {
                format!("At revision {revision}, with the history from revision {first}")
            }
            None => format!("At revision {revision}, without old revisions and deleted keys"),
        })
    }

    fn children(&self, out: &mut Output, node: &Node, indent: &str) -> Outcome {
        for (index, child) in node.children.iter().enumerate() {
            let is_last = index + 1 == node.children.len() && node.others == 0;
            let (branch, below) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            let (name, cut) = (name(&child.name, out), if child.is_name_cut { "…" } else { "" });
            self.row(out, child.usage, &format!("{indent}{branch}{name}{cut}"))?;
            self.children(out, child, &format!("{indent}{below}"))?;
        }
        if node.others > 0 {
            self.row(out, node.others_usage, &format!("{indent}└─ ({} more)", node.others))?;
        }
        Ok(())
    }

    fn row(&self, out: &mut Output, usage: Usage, label: &str) -> Outcome {
        let Usage { keys, bytes, revisions, stored_bytes, .. } = usage;
        let cells = [keys.to_string(), size(bytes), revisions.to_string(), size(stored_bytes)];
        out.write(self.columns(cells).as_bytes())?;
        let bar = bar(usage.weight(), self.root.usage.weight());
        out.styled(AnsiColor::Cyan.on_default(), format_args!("  {bar:BAR_WIDTH$}"))?;
        out.line(format_args!("  {label}"))
    }

    fn columns(&self, [keys, bytes, revisions, stored]: [String; 4]) -> String {
        match self.compacted {
            Some(_) => format!("{keys:>9} {bytes:>7} {revisions:>10} {stored:>7}"),
            None => format!("{keys:>9} {bytes:>7}"),
        }
    }

    /// Below a name that was cut, every entry has the part of its prefix that is known.
    fn object(&self, node: &Node, parent: &[u8], is_cut: bool) -> Map<String, Value> {
        let prefix = if is_cut { parent.to_vec() } else { [parent, &node.name].concat() };
        let is_cut = is_cut || node.is_name_cut;
        let mut object = Map::new();
        match std::str::from_utf8(&prefix) {
            Ok(text) => object.insert("prefix".to_owned(), text.into()),
            Err(_) => object.insert("prefix_base64".to_owned(), base64(&prefix).into()),
        };
        object.extend(is_cut.then(|| ("prefix_truncated".to_owned(), true.into())));
        object.extend(self.numbers(node.usage));
        if !node.children.is_empty() {
            let children = node.children.iter().map(|child| self.object(child, &prefix, is_cut));
            object.insert("children".to_owned(), children.collect());
        }
        if node.others > 0 {
            let entries = [("entries".to_owned(), json!(node.others))].into_iter();
            object.insert(
                "others".to_owned(),
                entries.chain(self.numbers(node.others_usage)).collect(),
            );
        }
        object
    }

    fn numbers(&self, usage: Usage) -> impl Iterator<Item = (String, Value)> {
        let names = ["keys", "bytes", "revisions", "stored_bytes"].map(str::to_owned);
        let numbers = [usage.keys, usage.bytes, usage.revisions, usage.stored_bytes];
        let known = if self.compacted.is_some() { 4 } else { 2 };
        names.into_iter().zip(numbers.map(Value::from)).take(known)
    }
}

/// Quotes a name that has special characters, so that each entry takes one line.
fn name(bytes: &[u8], out: &Output) -> String {
    if out.hex {
        return hex(bytes);
    }
    let quoted = quote(bytes);
    if quoted.len() == bytes.len() + 2 { String::from_utf8_lossy(bytes).into() } else { quoted }
}

/// Draws a share in eighths of a character.
fn bar(part: u64, whole: u64) -> String {
    let eighths = (part as f64 / whole.max(1) as f64 * (BAR_WIDTH * 8) as f64).round() as usize;
    "█".repeat(eighths / 8) + ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"][eighths % 8]
}
