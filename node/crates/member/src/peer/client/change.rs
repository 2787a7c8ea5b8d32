//! Client side of the membership change RPC, with which a member forwards a change to the leader.
//! `peer_rpc::change` documents and serves it.

use std::sync::Arc;

use bytes::Bytes;
use http::header::HeaderValue;
use http::{HeaderMap, Response, StatusCode};
use parking_lot::Mutex;
use revd_replica::{Author, Caller, Member, Membership};

use super::member_json::{self, read_list};
use super::{PeerClient, PeerRpcError};
use crate::error::{CallError, WIRE_ERRORS};

pub(crate) const ADD: &str = "/members/add";
pub(crate) const REMOVE: &str = "/members/remove/";
pub(crate) const PROMOTE: &str = "/members/promote/";
pub(crate) const TRANSFER: &str = "/members/transfer/";

/// The header with the error code from [`WIRE_ERRORS`].
pub(crate) const ERROR_CODE: &str = "x-revd-refusal";
/// The headers that identify the caller: the user, and the auth revision at which the forwarding
/// member authenticated that user.
pub(crate) const USER: &str = "x-revd-user";
pub(crate) const AUTH_REVISION: &str = "x-revd-auth-revision";

impl PeerClient {
    /// Forwards a membership change to the leader at `urls` on behalf of `caller`. Returns the new
    /// member list.
    ///
    /// # Errors
    /// [`CallError::NotPrimary`] if that member is unreachable or is not the leader, in which case
    /// nothing has changed. After a timeout or a lost response, the change may have been made.
    pub async fn change(
        &self,
        urls: &[String],
        change: &Membership,
        caller: &Caller,
    ) -> Result<Vec<Member>, CallError> {
        let (path, body) =
            write(change).expect("only additions, removals and promotions are forwarded");
        let request = ForwardedChange { path, body, caller: caller.clone() };
        let response = self.forward(urls, &request).await?;
        if !response.status().is_success() {
            return Err(read_error(&response));
        }
        read_list(response.body()).ok_or(CallError::Unanswered)
    }

    /// Sends a change to the leader, and confirms it until the leader has responded.
    pub(crate) async fn forward(
        &self,
        urls: &[String],
        request: &ForwardedChange,
    ) -> Result<Response<Bytes>, CallError> {
        let _registration = self.forwarding.register(request);
        let headers = write_caller(&request.caller);
        match self.post(urls, &request.path, &headers, request.body.clone()).await {
            Ok(response) if response.status() == StatusCode::CONFLICT => Err(CallError::NotPrimary),
            Ok(response) => Ok(response),
            Err(PeerRpcError::Unanswered(_)) => Err(CallError::Unanswered),
            Err(PeerRpcError::Unreachable(_) | PeerRpcError::NotLeader) => {
                Err(CallError::NotPrimary)
            }
        }
    }
}

/// Encodes a change as a request path and body. Returns `None` for the kinds of change that are
/// never forwarded.
pub(crate) fn write(change: &Membership) -> Option<(String, Bytes)> {
    match change {
        Membership::Add(member) => {
            Some((ADD.to_owned(), member_json::write(member).to_string().into()))
        }
        Membership::Remove(id) => Some((format!("{REMOVE}{id}"), Bytes::new())),
        Membership::Promote(id) => Some((format!("{PROMOTE}{id}"), Bytes::new())),
        Membership::Found(_) | Membership::Survive(_) => None,
    }
}

pub(crate) fn write_caller(caller: &Caller) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let Author { user, auth_revision } = caller.into();
    // JSON encoding makes any user name a valid header value.
    if *caller != Caller::Anonymous
        && let Ok(name) = HeaderValue::try_from(serde_json::json!(user).to_string())
    {
        headers.insert(USER, name);
        headers.insert(AUTH_REVISION, HeaderValue::from(auth_revision));
    }
    headers
}

/// Decodes an error response. An unrecognized one becomes [`CallError::Unanswered`], because the
/// change may have been made.
pub(crate) fn read_error(response: &Response<Bytes>) -> CallError {
    let number = response.headers().get(ERROR_CODE).and_then(|number| number.to_str().ok());
    let number: Option<u16> = number.and_then(|number| number.parse().ok());
    let text = String::from_utf8_lossy(response.body());
    let found = match number {
        Some(number) => WIRE_ERRORS.iter().find(|(known, _, _)| *known == number),
        None => WIRE_ERRORS.iter().find(|(_, _, known)| *known == text.trim_end()),
    };
    found.map_or(CallError::Unanswered, |(_, error, _)| error.clone())
}

/// A membership change or leadership transfer, in the form in which it is forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForwardedChange {
    pub(crate) path: String,
    pub(crate) body: Bytes,
    pub(crate) caller: Caller,
}

/// The changes that this member is forwarding: one for each authorized call in flight. Cheap to
/// clone.
#[derive(Clone, Default)]
pub(crate) struct InFlightChanges(Arc<Mutex<Vec<ForwardedChange>>>);

/// While this guard exists, the member confirms the change.
pub(crate) struct Registration<'a>(&'a InFlightChanges, &'a ForwardedChange);

impl InFlightChanges {
    pub(crate) fn register<'a>(&'a self, change: &'a ForwardedChange) -> Registration<'a> {
        self.0.lock().push(change.clone());
        Registration(self, change)
    }

    /// Returns whether this member is forwarding exactly this change.
    pub(crate) fn contains(&self, change: &ForwardedChange) -> bool {
        self.0.lock().contains(change)
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut changes = self.0.0.lock();
        let position = changes.iter().position(|change| change == self.1);
        changes.swap_remove(position.expect("a change stays listed until this drop"));
    }
}
