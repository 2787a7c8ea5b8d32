//! The JSON of requests and responses, as `api.d.ts` describes it.

mod arguments;
pub(crate) mod key;

use std::time::{Duration, Instant, SystemTime};

use revd_client::KeyValue;
use serde_json::{Value, json};

pub(crate) use arguments::Arguments;

/// The limits of a page. Its last item can exceed the size.
const PAGE_ITEMS_MAX: usize = 50;
const PAGE_BYTES_MAX: usize = 24 << 10;
const PAGE_TIME_MAX: Duration = Duration::from_millis(80);

const SHORT_KEY_BYTES_MAX: usize = 256;
const PREVIEW_BYTES_MAX: usize = 100;

/// The items of a response that the browser can continue.
pub(crate) struct Page {
    pub(crate) items: Vec<Value>,
    bytes: usize,
    deadline: Instant,
}

impl Page {
    pub(crate) fn new() -> Self {
        Self { items: Vec::new(), bytes: 0, deadline: Instant::now() + PAGE_TIME_MAX }
    }

    pub(crate) fn push(&mut self, item: Value) {
        self.bytes += item.to_string().len();
        self.items.push(item);
    }

    /// Check this after each step and not before, so that every response makes progress.
    pub(crate) fn is_finished(&self) -> bool {
        self.items.len() >= PAGE_ITEMS_MAX
            || self.bytes >= PAGE_BYTES_MAX
            || Instant::now() >= self.deadline
    }
}

/// Joins the fields of two objects.
pub(crate) fn merge(mut object: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, more) {
        fields.extend(more);
    }
    object
}

pub(crate) fn version(kv: &KeyValue) -> Value {
    json!({
        "revision": kv.mod_revision.to_string(),
        "createRevision": kv.create_revision.to_string(),
        "version": kv.version,
        "bytes": kv.value.len(),
        "lease": (kv.lease != 0).then(|| format!("{:x}", kv.lease)),
        "kind": revd_admin::kubernetes::kind(&kv.key, &kv.value),
    })
}

pub(crate) fn short_key(bytes: &[u8]) -> Value {
    let (key, is_cut) = key::start(bytes, SHORT_KEY_BYTES_MAX);
    json!({ "key": key, "isCut": is_cut })
}

pub(crate) fn preview(value: &[u8]) -> String {
    match key::start(value, PREVIEW_BYTES_MAX) {
        (text, true) => text + "…",
        (text, false) => text,
    }
}

pub(crate) fn change(kv: &KeyValue) -> Value {
    let preview =
        revd_admin::kubernetes::label(&kv.key, &kv.value).unwrap_or_else(|| preview(&kv.value));
    merge(merge(short_key(&kv.key), version(kv)), json!({ "preview": preview }))
}

/// In seconds.
pub(crate) fn unix_time() -> f64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}
