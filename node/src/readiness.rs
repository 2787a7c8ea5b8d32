//! Tells systemd that the service is ready.

use sd_notify::NotifyState;

/// Sends `READY=1` if `NOTIFY_SOCKET` is set. A failure is only logged, because it must not stop a
/// working service.
pub fn notify() {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|it| !it.is_empty()) else {
        return;
    };
    tracing::info!("notifying init daemon");
    match sd_notify::notify(&[NotifyState::Ready]) {
        Ok(()) => tracing::info!("successfully notified init daemon"),
        Err(error) => tracing::error!(
            error = format!("NOTIFY_SOCKET={}: {error}; it must be a path", socket.display()),
            "failed to notify systemd for readiness"
        ),
    }
}
