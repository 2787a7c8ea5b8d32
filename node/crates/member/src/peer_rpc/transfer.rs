//! The peer RPC with which a follower forwards a leadership transfer to the leader.
//!
//! `POST /members/transfer/7` has the headers, the confirmation and the errors of a
//! [membership change](super::change). A release that lacks it responds with 404.

use bytes::Bytes;
use http::StatusCode;
use revd_replica::{Caller, Rejected};

use crate::audit;
use crate::error::{CallError, error_text};
use crate::handle::{Handle, Leader};
use crate::peer::client::change::{ForwardedChange, TRANSFER, read_error};

/// The method name for the audit log.
pub(super) const METHOD: &str = "PeerMoveLeader";

/// Has the leader transfer leadership to the member `to`, for an authorized caller.
///
/// # Errors
/// No leader was found in time, `to` is not a voter, or the transfer has failed.
pub async fn request(handle: &Handle, to: u64, caller: &Caller) -> Result<(), CallError> {
    let (path, caller) = (format!("{TRANSFER}{to}"), caller.clone());
    let request = ForwardedChange { path, body: Bytes::new(), caller };
    let mut search = handle.search();
    loop {
        let outcome = match search.next(handle).await? {
            Leader::Here => transfer_here(handle, to).await,
            Leader::At(urls) => forward(handle, &urls, &request).await,
        };
        if !matches!(outcome, Err(CallError::NotLeader | CallError::NotPrimary)) {
            return outcome;
        }
    }
}

async fn forward(
    handle: &Handle,
    urls: &[String],
    request: &ForwardedChange,
) -> Result<(), CallError> {
    let response = handle.peer_client().forward(urls, request);
    let response = tokio::time::timeout(handle.request_timeout(), response).await;
    let response = response.map_err(|_| CallError::TransferTimeout)??;
    match response.status() {
        StatusCode::OK => Ok(()),
        _ => Err(read_error(&response)),
    }
}

/// Makes and audits a confirmed transfer. It writes no entry, so it is authorized here.
pub(super) async fn apply_forwarded(
    handle: &Handle,
    to: u64,
    caller: &Caller,
) -> Result<(), CallError> {
    let transfer = async {
        let allowed = handle.permissions().auth().check_admin(caller);
        allowed.map_err(|why| CallError::Rejected(Rejected::Auth(why)))?;
        transfer_here(handle, to).await
    };
    audit::recorded(caller, METHOD, &format!("{to:x}"), transfer, error_text).await
}

async fn transfer_here(handle: &Handle, to: u64) -> Result<(), CallError> {
    if !matches!(handle.leader(), Some(Leader::Here)) {
        return Err(CallError::NotLeader);
    }
    if !handle.members().iter().any(|member| member.id == to && !member.is_learner) {
        return Err(CallError::BadTransferee);
    }
    handle.transfer(to).await
}
