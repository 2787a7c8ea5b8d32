//! `top`: shows the clients of all members.

use revd_api::revdpb as pb;
use serde_json::{Value, json};

use super::{Kind, Tenancy, cell, table, with_prefix};
use crate::failure::Outcome;
use crate::output::terminal::note;
use crate::output::text::size;
use crate::output::{Format, Output};

const HEADER: [&str; 11] = [
    "CLIENT",
    "CALLS/S",
    "WORK/S",
    "WRITTEN/S",
    "READ/S",
    "LIMITED/S",
    "WATCHERS",
    "LEASES",
    "CONNS",
    "MEMORY",
    "BUSIEST PREFIX",
];

#[derive(clap::Args)]
pub(crate) struct Top {
    /// What tells clients apart. A client without a user is always shown by its address
    #[arg(long, value_enum, default_value_t = Kind::User)]
    by: Kind,
    /// Show this many clients. JSON has all, up to 1,000
    #[arg(long, default_value_t = 20, value_name = "N")]
    rows: usize,
    /// Print one table and exit, as when the output is not a terminal
    #[arg(long)]
    once: bool,
}

impl Top {
    pub(super) async fn run(self, tenancy: &Tenancy, out: &mut Output) -> Outcome {
        let request = pb::ListClientsRequest { by_address: self.by == Kind::Address };
        loop {
            let list = tenancy.call(async |it| it.list_clients(request).await).await?;
            if out.format == Format::Json {
                let clients = Value::from_iter(list.clients.iter().map(object));
                return out.json(&json!({ "clients": clients, "errors": list.errors }));
            }
            let is_live = out.is_terminal && !self.once;
            if is_live {
                out.clear_screen()?;
            }
            table(out, &HEADER, &Vec::from_iter(list.clients.iter().take(self.rows).map(row)))?;
            if let Some(more @ 1..) = list.clients.len().checked_sub(self.rows) {
                out.line(format_args!("({more} more; raise --rows)"))?;
            }
            out.flush()?;
            list.errors.iter().for_each(|why| note(format_args!("Clients are missing: {why}.")));
            if !is_live {
                return Ok(());
            }
        }
    }
}

fn row(it: &pb::Client) -> Vec<String> {
    let (name, leases) = match (&it.user[..], &it.address[..]) {
        ("", "") => ("(local)".to_owned(), format!("+{}/s", it.lease_grants)),
        // Only a user owns leases.
        ("", address) => (cell(address.as_bytes()), format!("+{}/s", it.lease_grants)),
        (user, _) => (cell(user.as_bytes()), it.leases.to_string()),
    };
    vec![
        name,
        it.calls.to_string(),
        it.work.to_string(),
        size(it.written_bytes),
        size(it.read_bytes),
        it.limited.to_string(),
        it.watchers.to_string(),
        leases,
        it.connections.to_string(),
        size(it.memory_bytes),
        cell(&it.busiest_prefix),
    ]
}

fn object(it: &pb::Client) -> Value {
    let object = json!({
        "user": it.user,
        "address": it.address,
        "calls": it.calls,
        "work": it.work,
        "written_bytes": it.written_bytes,
        "read_bytes": it.read_bytes,
        "lease_grants": it.lease_grants,
        "limited": it.limited,
        "watchers": it.watchers,
        "leases": it.leases,
        "connections": it.connections,
        "memory_bytes": it.memory_bytes,
    });
    with_prefix(object, "busiest_prefix", &it.busiest_prefix)
}
