//! Converts Kubernetes objects to YAML. The browser sends the values, so that an edit that is not
//! stored yet can be compared too.

use base64::prelude::{BASE64_STANDARD, Engine};
use revd_admin::kubernetes::{self, Secrets};
use serde_json::{Value, json};

use super::Context;
use crate::error::{Kind, Result};
use crate::wire::Arguments;

/// The memory of the decoded values and their text, as a multiple of their size.
const MEMORY_FACTOR: usize = 40;

pub(super) async fn describe(Context { arguments, host, .. }: &Context) -> Result<Value> {
    let value = |name| {
        let bytes = arguments.optional(name, |arguments: &Arguments, name| {
            let decoded = BASE64_STANDARD.decode(arguments.text(name)?);
            decoded.map_err(|_| Kind::Invalid.error("a value must be Base64"))
        });
        bytes.map(|bytes| bytes.map(|it| Some(it).filter(|it| !it.is_empty())))
    };
    let (key, before, after) = (arguments.key("key")?, value("before")?, value("after")?.flatten());
    let secrets = Secrets::shown_if(arguments.flag("showsSecrets")?);
    let bytes: usize = before.iter().flatten().chain(&after).map(Vec::len).sum();
    let memory = host.reserve(MEMORY_FACTOR * bytes)?;
    // A large object takes long enough to delay the other browsers.
    let convert = tokio::task::spawn_blocking(move || {
        let values = [before.as_ref().and_then(Option::as_deref), after.as_deref()];
        let texts = match before {
            Some(_) => kubernetes::yaml_pair(&key, values, secrets),
            None => values[1]
                .and_then(|it| kubernetes::yaml(&key, it, secrets))
                .map(|yaml| [String::new(), yaml]),
        };
        let is_secret = values.iter().flatten().any(|value| kubernetes::is_secret(&key, value));
        drop(memory);
        json!({ "yaml": texts, "isSecret": is_secret })
    });
    Ok(convert.await?)
}
