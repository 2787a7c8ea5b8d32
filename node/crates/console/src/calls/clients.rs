//! Lists and disconnects the clients of all members.

use revd_api::revdpb::tenancy_client::TenancyClient;
use revd_api::revdpb::{Client, DisconnectRequest, ListClientsRequest};
use serde_json::{Value, json};

use super::Context;
use crate::error::Result;
use crate::wire::{Arguments, key};

const CLIENTS_MAX: usize = 100;

pub(super) async fn list(context: &Context) -> Result<Value> {
    let request = ListClientsRequest { by_address: context.arguments.flag("byAddress")? };
    let mut client = TenancyClient::new(context.client.channel().clone());
    let list = client.list_clients(request).await?.into_inner();
    let clients = Value::from_iter(list.clients.iter().take(CLIENTS_MAX).map(describe));
    Ok(json!({ "clients": clients, "total": list.clients.len(), "errors": list.errors }))
}

fn describe(client: &Client) -> Value {
    json!({
        "user": client.user,
        "address": client.address,
        "calls": client.calls,
        "work": client.work,
        "writtenBytes": client.written_bytes,
        "readBytes": client.read_bytes,
        "leaseGrants": client.lease_grants,
        "limited": client.limited,
        "watchers": client.watchers,
        "leases": client.leases,
        "connections": client.connections,
        "memoryBytes": client.memory_bytes,
        "busiestPrefix": key::escape(&client.busiest_prefix),
    })
}

pub(super) async fn disconnect(context: &Context) -> Result<Value> {
    let text = |name| {
        let owned = |arguments: &Arguments, name: &str| arguments.text(name).map(str::to_owned);
        context.arguments.optional(name, owned).map(Option::unwrap_or_default)
    };
    let request = DisconnectRequest { user: text("user")?, address: text("address")? };
    let mut client = TenancyClient::new(context.client.channel().clone());
    let done = client.disconnect(request).await?.into_inner();
    let problem = done.errors.first();
    Ok(json!({ "connections": done.connections, "problem": problem }))
}
