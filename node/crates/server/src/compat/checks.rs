//! The released names in `rpc::checks`.

use revd_replica::Command;
use revd_replica::auth::{Needs, Pass};

use crate::auth::CallerIdentity;
use crate::services::checks::ServiceContext;
use crate::status::Status;

#[deprecated(note = "renamed to `ServiceContext`")]
pub type Door = ServiceContext;

#[doc(hidden)]
impl ServiceContext {
    #[deprecated(note = "use `authorize`")]
    pub fn judge(
        &self,
        caller: &CallerIdentity,
        method: &'static str,
        request: &impl Needs,
    ) -> Result<Pass, Status> {
        self.authorize(caller, method, request)
    }

    #[deprecated(note = "use `check_quota`")]
    pub fn check_space(&self, command: &Command) -> Result<(), Status> {
        self.check_quota(&command.clone().into())
    }

    #[deprecated(note = "use `check_quota`")]
    pub fn check_room(&self, command: &Command) -> Result<(), Status> {
        self.check_space(command)
    }
}
