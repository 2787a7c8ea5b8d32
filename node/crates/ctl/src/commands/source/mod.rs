//! Where commands read keys and their history: a cluster, a snapshot or an archive.

mod archive;
mod flags;
mod snapshot;

use revd_net::task::spawn_blocking;

pub(super) use self::archive::ArchiveSource;
pub(super) use self::flags::{ArchiveFlags, SourceFlags, StateFlags, connect, target};
use crate::context::{Context, interruption};
use crate::failure::{Failure, Outcome, code};
use crate::output::Output;
use crate::output::terminal::note;

/// Runs blocking work that changes nothing, so that a signal may end it at any point.
pub(super) async fn read_on_thread<T: Send + 'static>(
    context: &Context,
    work: impl FnOnce(&mut Output) -> Outcome<T> + Send + 'static,
) -> Outcome<T> {
    let (interrupted, mut out) =
        (interruption()?, Output::new(context.out.format, context.out.hex));
    (out.objects, out.hides_secrets) = (context.out.objects, context.out.hides_secrets);
    let thread =
        spawn_blocking(move || work(&mut out).and_then(|result| out.flush().map(|()| result)));
    tokio::select! {
        done = thread => done.map_err(Failure::error)?,
        () = interrupted => {
            note("Error: interrupted; nothing was changed");
            // Returning would shut the runtime down, which makes the thread's timers panic.
            std::process::exit(code::INTERRUPTED.into())
        }
    }
}
