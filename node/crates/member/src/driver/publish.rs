//! Announces a member's name, client URLs and role to its cluster through Raft.

use std::time::Duration;

use revd_replica::entry::Tag;
use revd_replica::{Caller, Command, Identity};

use super::logging;
use crate::error::CallError;
use crate::handle::Handle;
use crate::peer_rpc::entries;

/// How often a read replica checks whether all members store roles.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Handle {
    /// Publishes this member's attributes through Raft, and sets the cluster version if there is
    /// none yet. Call it after each start, before serving clients.
    ///
    /// # Errors
    /// [`CallError`] if an entry could not be applied in time.
    pub async fn publish(&self, version: &str) -> Result<(), CallError> {
        let (status, config) = (self.status(), self.config());
        let identity = Identity { cluster: status.cluster_id, member: status.member_id };
        self.write(&Caller::Internal, self.attributes()).await?;
        logging::published(identity, &config.name, &config.client_urls, self.request_timeout());
        if self.cluster_version().is_none() {
            self.write(&Caller::Internal, Command::ClusterVersion(version.to_owned())).await?;
            logging::cluster_version(identity, version);
        }
        Ok(())
    }

    /// Publishes a read replica's role again once no member runs release 0.1.5, which drops it.
    pub async fn republish_role(self) {
        while self.status().is_read_replica {
            // The release that stores roles has added this tag.
            if entries::check_tag(&self, Tag::Limits).await.is_ok()
                && self.write(&Caller::Internal, self.attributes()).await.is_ok()
            {
                return;
            }
            tokio::time::sleep(ROLE_CHECK_INTERVAL).await;
        }
    }

    fn attributes(&self) -> Command {
        let (status, config) = (self.status(), self.config());
        Command::Attributes {
            member: status.member_id,
            name: config.name.clone(),
            client_urls: config.client_urls.clone(),
            is_read_replica: status.is_read_replica || config.options.read_replica,
        }
    }
}
