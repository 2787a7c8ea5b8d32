//! Deletes data that a member has set aside, before it fills the volume.

use std::time::Duration;

use super::blocking;
use crate::bootstrap::Layout;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until no such data is left.
pub(super) async fn limit(layout: Layout) {
    loop {
        let layout = layout.clone();
        match blocking::run_to_completion(move || layout.limit_set_aside()).await {
            Ok(Ok(true)) => tokio::time::sleep(CHECK_INTERVAL).await,
            Ok(Err(error)) => {
                return tracing::warn!(%error, "cannot delete the data that was set aside");
            }
            _ => return,
        }
    }
}
