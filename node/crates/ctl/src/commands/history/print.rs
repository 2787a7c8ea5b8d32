//! Keys, values and versions, as text and as JSON.

use clap::builder::styling::{AnsiColor, Style};
use revd_admin::kubernetes;
use revd_client::KeyValue;
use serde_json::{Value, json};

use crate::failure::Outcome;
use crate::output::{Format, Output, text};

const EXCERPT_BYTES: usize = 60;
/// How much an excerpt shows in front of the position that it is about.
const CONTEXT_BYTES: usize = 20;

pub(super) fn quote(out: &Output, bytes: &[u8]) -> String {
    if out.hex { text::hex(bytes) } else { text::quote(bytes) }
}

/// The value and the lease. Of a long value, it has only the part around `position`.
pub(super) fn excerpt(out: &Output, kv: &KeyValue, position: usize) -> String {
    let lease = if kv.lease == 0 { String::new() } else { format!(" (lease {:016x})", kv.lease) };
    let is_hidden = out.hides_secrets && kubernetes::is_secret(&kv.key, &kv.value);
    if (out.objects.is_some() || is_hidden)
        && let Some(label) = kubernetes::label(&kv.key, &kv.value)
    {
        return label + &lease;
    }
    let length = kv.value.len();
    let start = position.saturating_sub(CONTEXT_BYTES).min(length.saturating_sub(EXCERPT_BYTES));
    let end = length.min(start + EXCERPT_BYTES);
    let [head, tail] = [start > 0, end < length].map(|is_cut| if is_cut { "..." } else { "" });
    format!("{head}{}{tail}{lease}", quote(out, &kv.value[start..end]))
}

/// Prints up to `lines_max` lines of the difference between two versions of a Kubernetes object.
/// For other values, it prints nothing.
pub(super) fn object_change(
    out: &mut Output,
    key: &[u8],
    versions: [Option<&KeyValue>; 2],
    lines_max: usize,
) -> Outcome {
    let values = versions.map(|kv| kv.filter(|kv| kv.version > 0).map(|kv| &kv.value[..]));
    let secrets = out.objects.filter(|_| out.format == Format::Simple);
    let Some([old, new]) = secrets.and_then(|it| kubernetes::yaml_pair(key, values, it)) else {
        return Ok(());
    };
    let lines = text::difference(&old, &new);
    for line in lines.iter().take(lines_max) {
        let style = match line.as_bytes().first() {
            Some(b'+') => AnsiColor::Green.on_default(),
            Some(b'-') => AnsiColor::Red.on_default(),
            _ => Style::new(),
        };
        out.styled(style, format_args!("    {line}"))?;
        out.line("")?;
    }
    match lines.len().saturating_sub(lines_max) {
        0 => Ok(()),
        more => out.line(format_args!("    ... and {more} more; --show 0 prints all lines")),
    }
}

/// Adds a field as `export` does: `NAME` for UTF-8, and otherwise `NAME_base64`.
pub(super) fn with_bytes(mut object: Value, name: &str, bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = crate::output::json::base64(bytes).into(),
    }
    object
}

/// A version without its key.
pub(super) fn version(kv: &KeyValue, keys_only: bool) -> Value {
    let mut object = json!({ "revision": kv.mod_revision });
    if kv.version == 0 {
        return object;
    }
    object["create_revision"] = kv.create_revision.into();
    object["version"] = kv.version.into();
    if kv.lease != 0 {
        object["lease"] = format!("{:016x}", kv.lease).into();
    }
    if keys_only { object } else { with_bytes(object, "value", &kv.value) }
}
