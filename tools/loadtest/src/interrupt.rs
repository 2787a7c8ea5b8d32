//! Turns SIGINT, SIGTERM and SIGHUP into errors, so that destructors end child processes and
//! remove cgroups and data directories.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::servers::usage::field;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);
static WAITERS: Notify = Notify::const_new();

const INTERRUPTED: &str = "interrupted by a signal";

/// From now on, the signals make the other functions of this module fail.
///
/// # Errors
/// If a signal handler cannot be installed.
pub fn handle_signals() -> Result<(), String> {
    let hangup = (!ignores_hangup()).then(SignalKind::hangup);
    for kind in [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup) {
        let runtime = runtime()?;
        let signals = runtime.block_on(async { signal(kind) });
        let mut signals = signals.map_err(|e| format!("cannot handle signals: {e}"))?;
        std::thread::spawn(move || {
            runtime.block_on(signals.recv());
            IS_INTERRUPTED.store(true, Ordering::SeqCst);
            WAITERS.notify_waiters();
        });
    }
    Ok(())
}

/// True under `nohup`, whose effect a handler would undo.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = field::<String>(&status, "SigIgn:").unwrap_or_default();
    u64::from_str_radix(&mask, 16).is_ok_and(|signals| signals & 1 == 1)
}

/// Lets a polling loop notice a signal.
///
/// # Errors
/// If a signal has arrived.
pub fn check() -> Result<(), String> {
    if IS_INTERRUPTED.load(Ordering::SeqCst) { Err(INTERRUPTED.to_owned()) } else { Ok(()) }
}

/// Runs `future` on a new runtime and [`LocalSet`] on this thread.
///
/// # Errors
/// If the future fails, or a signal arrives.
pub fn block_on<T>(future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    // Created before the check, so that no signal is missed in between.
    let interrupted = WAITERS.notified();
    check()?;
    LocalSet::new().block_on(&runtime()?, async {
        tokio::select! {
            result = future => result,
            () = interrupted => Err(INTERRUPTED.to_owned()),
        }
    })
}

/// Blocks this thread for `duration`.
///
/// # Errors
/// If a signal arrives.
pub fn sleep(duration: Duration) -> Result<(), String> {
    block_on(async {
        tokio::time::sleep(duration).await;
        Ok(())
    })
}

fn runtime() -> Result<Runtime, String> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| format!("cannot start a runtime: {e}"))
}
