//! The audit log: changes of users, roles, members and alarms, and denied requests.
//!
//! Every line has the message `audit` and the same fields. Each change gets its own line. Denials
//! cost a client nothing, so repeated ones are aggregated (see `denials`), and their lines also
//! have a `count`.

mod denials;

use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use revd_member::fields::truncated;
use revd_replica::Caller;

use super::errors::Refusal;
use crate::status::Status;
use denials::{Denial, Denials};

/// Limits for the fields that clients control.
const USER_BYTES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 1024;

/// How long repeated denials are counted before their total is logged.
const WINDOW: Duration = Duration::from_secs(1);

/// Shared by all servers in the process, like the log output whose volume it bounds.
static DENIALS: LazyLock<Mutex<Denials>> = LazyLock::new(Mutex::default);

/// The name of a caller for the log.
fn name(caller: &Caller) -> &str {
    match caller {
        Caller::Anonymous => "",
        Caller::User { name, .. } => name,
        Caller::Internal => "(server)",
    }
}

/// Logs the outcome of a change. Prefer [`recorded`] if the request can be cancelled.
pub(crate) fn change(
    caller: &Caller,
    method: &'static str,
    subject: &str,
    outcome: Result<(), &Status>,
) {
    match outcome {
        Ok(()) => log_change(caller, method, subject, "done", ""),
        Err(status) => log_change(caller, method, subject, "failed", status.message()),
    }
}

/// Runs a change and logs its outcome. A client that cancels its request does not stop a change
/// that was already proposed, so that case is logged too, with the outcome `unknown`.
pub(crate) async fn recorded<T>(
    caller: &Caller,
    method: &'static str,
    subject: &str,
    proposal: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let mut pending = PendingChange(Some((caller, method, subject)));
    let result = proposal.await;
    pending.0 = None;
    change(caller, method, subject, result.as_ref().map(drop));
    result
}

/// The caller, method and subject of a change whose outcome has not been logged.
struct PendingChange<'a>(Option<(&'a Caller, &'static str, &'a str)>);

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if let Some((caller, method, subject)) = self.0 {
            let error = "the request was cancelled; the change may still be applied";
            log_change(caller, method, subject, "unknown", error);
        }
    }
}

fn log_change(caller: &Caller, method: &str, subject: &str, outcome: &str, error: &str) {
    let user = &*truncated(name(caller), USER_BYTES_MAX);
    let subject = &*truncated(subject, TEXT_BYTES_MAX);
    let error = &*truncated(error, TEXT_BYTES_MAX);
    if outcome == "done" {
        tracing::info!(user, method, subject, outcome, error, "audit");
    } else {
        tracing::warn!(user, method, subject, outcome, error, "audit");
    }
}

/// Records that a caller was denied a request.
pub(crate) fn refused(caller: &Caller, method: &'static str, why: Refusal) {
    deny(name(caller), method, why.text());
}

/// Records a failed password check. `user` is the name that the client claimed.
pub(crate) fn login_failed(user: &str, method: &'static str, status: &Status) {
    if deny(user, method, status.message()) {
        // Existing alerts match this line of etcd.
        let user = &*truncated(user, USER_BYTES_MAX);
        tracing::warn!(user, error = %status, "invalid authentication was requested");
    }
}

/// Counts a denial. Returns whether it was logged at once.
fn deny(user: &str, method: &'static str, error: &str) -> bool {
    let denial = Denial {
        user: truncated(user, USER_BYTES_MAX).into_owned(),
        method,
        error: truncated(error, TEXT_BYTES_MAX).into_owned(),
    };
    let mut denials = DENIALS.lock();
    let opens_window = denials.is_empty();
    let is_first = denials.record(&denial);
    drop(denials);
    if is_first {
        log_denials(&denial, 1);
    }
    if opens_window {
        flush_after_window();
    }
    is_first
}

/// Uses a thread, because the runtime of the calling server may stop before the window ends.
fn flush_after_window() {
    let timer = std::thread::Builder::new().name("revd-audit".to_owned()).spawn(|| {
        std::thread::sleep(WINDOW);
        flush();
    });
    if timer.is_err() {
        flush();
    }
}

/// Logs the denials that were only counted so far, and starts a new window.
fn flush() {
    // The lock is held while writing, so that a stopping server waits for the timer's lines.
    let mut denials = DENIALS.lock();
    for (denial, count) in denials.drain() {
        log_denials(&denial, count);
    }
}

fn log_denials(denial: &Denial, count: u64) {
    let Denial { user, method, error } = denial;
    tracing::warn!(user, method, subject = "", outcome = "refused", error, count, "audit");
}

/// Logs the pending counts when it is dropped. A server holds one until it has stopped.
pub(crate) struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        flush();
    }
}
