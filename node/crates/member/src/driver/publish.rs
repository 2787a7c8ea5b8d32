//! Announces a member's name and client URLs to its cluster through Raft, at startup.

use revd_replica::{Caller, Command, Identity};

use super::logging;
use crate::error::CallError;
use crate::handle::Handle;

impl Handle {
    /// Publishes this member's name and client URLs through Raft, and sets the cluster version if
    /// there is none yet. Call it after each start, before serving clients.
    ///
    /// # Errors
    /// [`CallError`] if an entry could not be applied in time.
    pub async fn publish(&self, version: &str) -> Result<(), CallError> {
        let member = self.status().member_id;
        let name = self.config().name.clone();
        let client_urls = self.config().client_urls.clone();
        let status = self.status();
        let identity = Identity { cluster: status.cluster_id, member };
        let attributes =
            Command::Attributes { member, name: name.clone(), client_urls: client_urls.clone() };
        self.write(&Caller::Internal, attributes).await?;
        logging::published(identity, &name, &client_urls, self.request_timeout());
        if self.cluster_version().is_none() {
            self.write(&Caller::Internal, Command::ClusterVersion(version.to_owned())).await?;
            logging::cluster_version(identity, version);
        }
        Ok(())
    }
}
