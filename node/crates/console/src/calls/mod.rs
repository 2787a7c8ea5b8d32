//! The calls of `api.d.ts`. The table says which ones write, and [`run`] applies the rules for
//! writes, so that no handler can omit them.

mod audit;
mod changes;
mod clients;
mod cluster;
mod context;
mod download;
mod export;
mod keys;
mod leases;
mod locks;
mod objects;
mod recent;
pub(crate) mod session;
mod snapshot;
mod space;
mod tree;
mod undo;
mod versions;

use futures_util::future::BoxFuture;
use serde_json::Value;

use self::Effect::{Read, Write};
use self::audit::AuditEntry;
pub(crate) use self::context::{Context, Shared};
pub(crate) use self::download::download;
use crate::error::{Kind, Result};
use crate::host::Reservation;

/// The only calls that need no identity.
pub(crate) const SESSION_CALLS: [&str; 2] = ["log-in", "log-out"];

pub(crate) enum Effect {
    Read,
    /// With the method's name in the audit log.
    Write(&'static str),
}

/// A call's name, its effect, the KiB of memory that it works with, and its handler.
type Route = (&'static str, Effect, usize, fn(&Context) -> BoxFuture<'_, Result<Value>>);

pub(crate) static ROUTES: [Route; 33] = [
    ("session", Read, 16, |it| Box::pin(session::describe(it))),
    ("cluster", Read, 512, |it| Box::pin(cluster::health(it))),
    ("charts", Read, 768, |it| Box::pin(async { cluster::charts(it) })),
    ("migration", Read, 16, |it| Box::pin(cluster::migration(it))),
    ("list", Read, 1024, |it| Box::pin(tree::list(it))),
    ("search", Read, 1024, |it| Box::pin(tree::search(it))),
    ("usage", Read, 1024, |it| Box::pin(space::usage(it))),
    ("get", Read, 16, |it| Box::pin(keys::get(it))),
    ("count", Read, 16, |it| Box::pin(keys::count(it))),
    ("access", Read, 16, |it| Box::pin(async { keys::access(it) })),
    ("describe", Read, 16, |it| Box::pin(objects::describe(it))),
    ("recent", Read, 2048, |it| Box::pin(recent::list(it))),
    ("space", Read, 16, |it| Box::pin(space::totals(it))),
    ("revisions", Read, 16, |it| Box::pin(versions::span(it))),
    ("versions", Read, 2048, |it| Box::pin(versions::list(it))),
    ("undo-plan", Read, 16, |it| Box::pin(undo::show_plan(it))),
    ("changes", Read, 2048, |it| Box::pin(changes::list(it))),
    ("leases", Read, 1024, |it| Box::pin(leases::list(it))),
    ("locks", Read, 2048, |it| Box::pin(locks::list(it))),
    ("clients", Read, 1024, |it| Box::pin(clients::list(it))),
    ("snapshot", Read, 16, |it| Box::pin(async { snapshot::ticket(it) })),
    ("export", Read, 16, |it| Box::pin(export::ticket(it))),
    ("put", Write("ConsolePut"), 16, |it| Box::pin(keys::put(it))),
    ("delete", Write("ConsoleDelete"), 16, |it| Box::pin(keys::delete(it))),
    ("delete-prefix", Write("ConsoleDeletePrefix"), 16, |it| Box::pin(keys::delete_prefix(it))),
    ("undo", Write("ConsoleUndo"), 16, |it| Box::pin(undo::apply(it))),
    ("compact", Write("ConsoleCompact"), 16, |it| Box::pin(space::compact(it))),
    ("revoke-lease", Write("ConsoleRevokeLease"), 16, |it| Box::pin(leases::revoke(it))),
    ("transfer-leadership", Write("ConsoleTransferLeadership"), 16, |it| {
        Box::pin(cluster::transfer(it))
    }),
    ("promote-member", Write("ConsolePromoteMember"), 16, |it| Box::pin(cluster::promote(it))),
    ("remove-member", Write("ConsoleRemoveMember"), 16, |it| Box::pin(cluster::remove(it))),
    ("disarm-alarm", Write("ConsoleDisarmAlarm"), 16, |it| Box::pin(cluster::disarm(it))),
    ("disconnect", Write("ConsoleDisconnect"), 16, |it| Box::pin(clients::disconnect(it))),
];

/// `request` is the memory of the arguments.
pub(crate) async fn run(
    (_, effect, kibibytes, handler): &'static Route,
    context: Context,
    request: Reservation,
) -> Result<Value> {
    let memory = (request, context.host.reserve(kibibytes << 10)?);
    let Write(method) = effect else { return handler(&context).await };
    let entry = AuditEntry::new(&context, method);
    if !context.shared.allows_writes {
        let why = "this console is read-only; start the member with --console-allow-writes";
        return entry.finish(Err(Kind::Denied.error(why)));
    }
    // A browser that disconnects must not stop an undo halfway.
    let write = tokio::spawn(async move {
        let result = match context.require_leader().await {
            Ok(()) => handler(&context).await,
            Err(error) => Err(error),
        };
        context.shared.health.invalidate();
        drop(memory);
        entry.finish(result)
    });
    write.await?
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_pages_know_exactly_these_calls() {
        let (_, calls) = include_str!("../../api.d.ts").split_once("interface Calls").unwrap();
        let names = calls.lines().filter(|line| !line.starts_with("    "));
        let names = names.filter_map(|line| Some(line.split_once(": [")?.0));
        let names: Vec<_> = names.map(|name| name.trim_matches([' ', '\''])).collect();
        assert_eq!(names, Vec::from_iter(crate::calls()));
    }
}
