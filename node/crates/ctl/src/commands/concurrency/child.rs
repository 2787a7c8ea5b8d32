//! Runs a command under a lock. The lock is released only after the command has ended.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::pin::pin;
use std::process::{Child, Command, ExitStatus, Stdio};

use futures_util::FutureExt;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::holder::Holder;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;

/// etcdctl's exit code if a signal ended the command.
const SIGNALLED_CODE: u8 = 255;

/// `interrupted` reports a signal that arrived before this function listened for signals itself.
pub(super) async fn run(
    holder: &Holder<'_>,
    program: &OsStr,
    arguments: &[OsString],
    interrupted: impl Future<Output = ()>,
) -> Outcome {
    let name = program.display();
    let failed = |error: io::Error| Failure::error(format!("cannot run {name}: {error}"));
    let listen = |kind| signal(kind).map_err(failed);
    let mut exits = listen(SignalKind::child())?;
    let mut interrupts = listen(SignalKind::interrupt())?;
    let mut terminations = listen(SignalKind::terminate())?;
    if interrupted.now_or_never().is_some() {
        return Err(Failure::error(format!("interrupted before {name} was started")));
    }
    let mut child = Command::new(program)
        .args(arguments)
        .env("ETCD_LOCK_KEY", OsStr::from_bytes(&holder.kv.key))
        .env("ETCD_LOCK_REV", holder.header.revision.to_string())
        .stdin(Stdio::null())
        .spawn()
        .map_err(failed)?;
    // A terminal sends Ctrl-C to the command itself, and many commands abort their cleanup on a
    // second one.
    let has_terminal = File::open("/dev/tty").is_ok();
    let (mut lost, mut is_lost) = (pin!(holder.lost()), false);
    let status = loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            break status;
        }
        tokio::select! {
            _ = exits.recv() => {}
            _ = interrupts.recv(), if !has_terminal => send(&child, Signal::INT),
            _ = terminations.recv() => send(&child, Signal::TERM),
            loss = &mut lost, if !is_lost => {
                is_lost = true;
                send(&child, Signal::TERM);
                note(format_args!("Warning: {loss}, so {name} was sent SIGTERM"));
            }
        }
    };
    if is_lost {
        return Err(Failure::error(format!("the lock was lost while {name} was running")));
    }
    holder.verify().await?;
    outcome(program, status)
}

/// The child has not been waited for, so its process ID cannot have been reused.
fn send(child: &Child, signal: Signal) {
    if let Err(error) = kill_process(Pid::from_child(child), signal) {
        note(format_args!("Warning: cannot signal process {}: {error}", child.id()));
    }
}

fn outcome(program: &OsStr, status: ExitStatus) -> Outcome {
    match status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(SIGNALLED_CODE) {
        0 => Ok(()),
        code => Err(Failure::new(code, format!("{} ended with {status}", program.display()))),
    }
}
