//! SIGTERM and SIGINT, which stop the server and the proxies.

use std::process::ExitCode;

use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives the signals that request a shutdown.
pub(super) struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    /// Installs the signal handlers. Must be called within a Tokio runtime.
    pub(super) fn install() -> std::io::Result<Self> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { terminate, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for either signal, logs it, and returns its number.
    pub(super) async fn recv(&mut self) -> i32 {
        let (number, name) = tokio::select! {
            _ = self.terminate.recv() => (SIGTERM, "terminated"),
            _ = self.interrupt.recv() => (SIGINT, "interrupt"),
        };
        tracing::info!(signal = name, "received signal; shutting down");
        number
    }
}

/// Terminates the process with the signal that it received, so that its parent sees the cause.
/// PID 1 of a container cannot be terminated this way, and exits with code 0 instead.
pub(super) fn reraise(number: i32) -> ExitCode {
    if std::process::id() != 1 {
        // This returns only if the signal's default action does not terminate the process.
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
    ExitCode::SUCCESS
}
