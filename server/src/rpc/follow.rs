//! `revdpb.Follow`: how far the cluster has followed another one, and the change to its place.

use revd_api::revdpb as pb;

use super::audit;
use super::checks::Door;
use crate::call::Call;
use crate::migration::{FollowError, Migration, Privilege};
use crate::status::{Code, Status};

/// The service.
pub(crate) struct FollowService {
    door: Door,
    following: Option<Migration>,
}

fn failed(error: &FollowError) -> Status {
    let code = match error {
        FollowError::NotLeading => Code::Unavailable,
        FollowError::NotFollowing => Code::FailedPrecondition,
        _ => Code::Aborted,
    };
    Status::new(code, error.to_string())
}

impl FollowService {
    pub(super) const fn new(door: Door, following: Option<Migration>) -> Self {
        Self { door, following }
    }

    /// The way to the source, if the cluster follows one.
    pub(crate) fn source(&self) -> Option<&Migration> {
        self.following.as_ref().filter(|following| following.is_on())
    }

    /// Whether the v2 API may be served. It checks passwords against the local users, which are
    /// missing or stale until cutover.
    pub(crate) fn allows_v2(&self) -> bool {
        self.source().is_none_or(Migration::is_open_to_all)
    }

    pub(crate) async fn progress(
        &self,
        call: Call<pb::ProgressRequest>,
    ) -> Result<pb::ProgressResponse, Status> {
        let revision = self.door.member.view().revision().0;
        let Some(following) = self.source() else {
            return Ok(pb::ProgressResponse { revision, ..pb::ProgressResponse::default() });
        };
        following.authorize(&self.door, &call, Privilege::Admin).await?;
        let source_revision = following.source_revision().await.map_err(|error| failed(&error))?;
        Ok(pb::ProgressResponse { source: following.endpoints(), source_revision, revision })
    }

    pub(crate) async fn take_over(
        &self,
        call: Call<pb::TakeOverRequest>,
    ) -> Result<pb::TakeOverResponse, Status> {
        let changed = match self.source() {
            Some(following) => {
                let caller = following.authorize(&self.door, &call, Privilege::Admin).await?;
                let cutover = async { following.take_over().await.map_err(|why| failed(&why)) };
                audit::recorded(&caller, "TakeOver", &following.endpoints(), cutover).await
            }
            None => Err(failed(&FollowError::NotFollowing)),
        };
        match changed {
            Ok(changed) => {
                let microseconds = i64::try_from(changed.took.as_micros()).unwrap_or(i64::MAX);
                Ok(pb::TakeOverResponse { revision: changed.revision, microseconds })
            }
            // It was done for a caller who has lost the answer, or for another one.
            Err(_) if self.door.member.has_followed() => Ok(pb::TakeOverResponse::default()),
            Err(status) => Err(status),
        }
    }
}
