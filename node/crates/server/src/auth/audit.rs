//! Writes the outcomes of client requests to the audit log ([`revd_member::audit`]).

pub(crate) use revd_member::audit::FlushOnDrop;
use revd_member::audit::{self, USER_BYTES_MAX};
use revd_net::fields::truncated;
use revd_replica::Caller;

use crate::errors::EtcdError;
use crate::status::Status;

/// Runs a change and logs its outcome, also if the client cancels the request.
pub(crate) async fn recorded<T>(
    caller: &Caller,
    method: &'static str,
    subject: &str,
    proposal: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    audit::recorded(caller, method, subject, proposal, |status| status.message().to_owned()).await
}

/// Records that a caller was denied a request.
pub(crate) fn denied(caller: &Caller, method: &'static str, why: EtcdError) {
    audit::deny(audit::name(caller), method, why.text());
}

/// Records a failed password check. `user` is the name that the client claimed.
pub(crate) fn login_failed(user: &str, method: &'static str, status: &Status) {
    if audit::deny(user, method, status.message()) {
        // Existing alerts match this line of etcd.
        let user = &*truncated(user, USER_BYTES_MAX);
        tracing::warn!(user, error = %status, "invalid authentication was requested");
    }
}
