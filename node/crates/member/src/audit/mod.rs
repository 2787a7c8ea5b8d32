//! The audit log, which records denied requests and changes to users, roles, members and alarms.
//!
//! Every line has the message `audit` and the same fields. Each change gets its own line. A client
//! can cause denials at any rate, so repeated ones are aggregated (see `denials`), and their lines
//! also have a `count` field.
//!
//! Both the peer port and the client port of `revd-server` use this module. It is not a stable API.

mod denials;

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use revd_net::fields::truncated;
use revd_replica::Caller;

use denials::{Denial, Denials};

/// Limits for the fields that clients control.
pub const USER_BYTES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 1024;

/// How long repeated denials are counted before their total is logged.
const WINDOW: Duration = Duration::from_secs(1);

/// Shared by all servers in the process, like the log output whose volume it bounds.
static DENIALS: LazyLock<Mutex<Denials>> = LazyLock::new(Mutex::default);

tokio::task_local! {
    /// The address of the connection that the current task or thread works for.
    pub static REMOTE: Option<SocketAddr>;
}

fn remote() -> Option<SocketAddr> {
    REMOTE.try_with(|address| *address).ok().flatten()
}

/// Returns the name under which a caller is logged.
#[must_use]
pub fn name(caller: &Caller) -> &str {
    match caller {
        Caller::Anonymous => "",
        Caller::User { name, .. } => name,
        Caller::Internal => "(server)",
    }
}

/// Runs a change and logs its outcome. A client that cancels its request does not stop a change
/// that was already proposed, so that case is logged too, with the outcome `unknown`.
pub async fn recorded<T, E>(
    caller: &Caller,
    method: &'static str,
    subject: &str,
    proposal: impl Future<Output = Result<T, E>>,
    describe: fn(&E) -> String,
) -> Result<T, E> {
    let mut pending = PendingChange(Some((caller, method, subject)));
    let result = proposal.await;
    pending.0 = None;
    match &result {
        Ok(_) => log_change(name(caller), method, subject, "done", ""),
        Err(error) => log_change(name(caller), method, subject, "failed", &describe(error)),
    }
    result
}

/// The caller, method and subject of a change whose outcome has not been logged.
struct PendingChange<'a>(Option<(&'a Caller, &'static str, &'a str)>);

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if let Some((caller, method, subject)) = self.0 {
            let error = "the request was cancelled; the change may still be applied";
            log_change(name(caller), method, subject, "unknown", error);
        }
    }
}

/// Logs a change with the outcome `done`, `failed` or `unknown`.
pub fn log_change(user: &str, method: &str, subject: &str, outcome: &str, error: &str) {
    let user = &*truncated(user, USER_BYTES_MAX);
    let subject = &*truncated(subject, TEXT_BYTES_MAX);
    let error = &*truncated(error, TEXT_BYTES_MAX);
    let remote = remote().map(|address| address.to_string()).unwrap_or_default();
    if outcome == "done" {
        tracing::info!(user, method, subject, outcome, error, remote, "audit");
    } else {
        tracing::warn!(user, method, subject, outcome, error, remote, "audit");
    }
}

/// Records a denial. Returns true if it was logged immediately, and false if it was only counted.
pub fn deny(user: &str, method: &'static str, error: &str) -> bool {
    let denial = Denial {
        user: truncated(user, USER_BYTES_MAX).into_owned(),
        host: remote().map(|address| address.ip()),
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
    let Denial { user, host, method, error } = denial;
    let remote = host.map(|host| host.to_string()).unwrap_or_default();
    tracing::warn!(user, method, subject = "", outcome = "refused", error, count, remote, "audit");
}

/// Logs the pending counts when it is dropped. A server holds one until it has stopped.
#[derive(Debug)]
pub struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        flush();
    }
}
