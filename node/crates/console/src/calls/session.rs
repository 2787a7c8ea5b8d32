//! Logging in and out. The token is not a cookie, because a browser would send that to every port
//! of the host.

use std::time::Instant;

use revd_client::Keys;
use serde_json::{Value, json};

use super::{Context, Shared};
use crate::error::Result;
use crate::host::Host;
use crate::wire::{Arguments, key};

const PREFIXES_MAX: usize = 20;
const PREFIX_BYTES_MAX: usize = 256;

pub(crate) async fn log_in(shared: &Shared, host: &dyn Host, given: &Arguments) -> Result<Value> {
    let (name, password) = (given.text("name")?, given.text("password")?);
    let credentials = host.log_in(name.to_owned(), password.to_owned()).await?;
    Ok(json!({ "token": shared.sessions.lock().issue(name, credentials, Instant::now()) }))
}

pub(crate) fn log_out(shared: &Shared, token: &str) -> Value {
    shared.sessions.lock().take(token, Instant::now());
    json!({})
}

pub(super) async fn describe(context: &Context) -> Result<Value> {
    let status = context.client.status().await?;
    let id = status.header.unwrap_or_default().member_id;
    let own = context.host.members().into_iter().find(|member| member.id == id);
    let permissions = context.caller.readable.iter().flatten();
    let mut prefixes: Vec<_> = permissions
        .filter(|(key, end)| {
            key.len() <= PREFIX_BYTES_MAX && Keys::prefix(key.clone()).into_wire().1 == end
        })
        .map(|(prefix, _)| key::escape(prefix))
        .collect();
    prefixes.sort();
    prefixes.dedup();
    prefixes.truncate(PREFIXES_MAX);
    Ok(json!({
        "member": own.map_or_else(|| format!("{id:x}"), |member| member.name),
        "version": env!("CARGO_PKG_VERSION"),
        "user": context.caller.name,
        "isAdmin": context.caller.is_admin,
        "allowsWrites": context.shared.allows_writes,
        "hasLeader": status.leader != 0,
        "prefixes": prefixes,
    }))
}
