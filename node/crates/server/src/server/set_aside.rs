//! Deletes data that a member has set aside, before it fills the volume.

use std::time::Duration;

use super::blocking;
use crate::bootstrap::SetAside;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until no such data is left.
pub(super) async fn limit(data: SetAside) {
    loop {
        let data = data.clone();
        match blocking::run_to_completion(move || data.limit()).await {
            Ok(Ok(true)) => tokio::time::sleep(CHECK_INTERVAL).await,
            Ok(Err(error)) => {
                return tracing::warn!(%error, "cannot delete the data that was set aside");
            }
            _ => return,
        }
    }
}
