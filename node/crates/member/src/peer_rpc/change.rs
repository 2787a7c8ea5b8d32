//! The membership change RPC, with which a member forwards an addition, removal or promotion to the
//! leader.
//!
//! A change is not forwarded as a Raft proposal, because Raft allows one change at a time and a
//! leader silently drops a forwarded proposal that it rejects. With an RPC, the leader can queue
//! the change until the previous one completes, and can return an error.
//!
//! | request | body |
//! |---|---|
//! | `POST /members/add` | the new member as JSON |
//! | `POST /members/remove/7`, `/members/promote/7` | none |
//!
//! The response is the new member list, or an error with its code in the `x-revd-refusal` header.
//! Status 409 means that the member is not the leader, and that nothing has changed.
//!
//! The request's headers identify the client that asked for the change. While authentication is
//! enabled, the leader trusts that identity only if another member confirms that it forwarded the
//! request (see the `confirm` module).

use http::header::HeaderValue;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use revd_replica::auth::Refused;
use revd_replica::{Author, Caller, Membership, Rejected};

use super::confirm::{self, Confirmation};
use super::reply::{self, Reply};
use super::{clients, transfer};
use crate::error::{CallError, WIRE_ERRORS, error_text};
use crate::handle::Handle;
use crate::peer::client::change::{
    ADD, AUTH_REVISION, ERROR_CODE, ForwardedChange, PROMOTE, REMOVE, TRANSFER, USER,
};
use crate::peer::client::member_json::{self, write_list};
use crate::{audit, membership};

/// The maximum size of a request body, which holds one member with all of its URLs.
const BODY_BYTES_MAX: usize = 1 << 20;

/// A request extension that makes a membership change require confirmation even though
/// authentication is disabled in this cluster. A server adds it when it knows of users that the
/// member does not have.
#[derive(Clone, Copy, Debug, Default)]
pub struct NeedsConfirmation;

/// Decodes a change from a request. Returns `None` if the request is malformed.
pub(super) fn read(path: &str, body: &[u8]) -> Option<Membership> {
    if path == ADD {
        let member = member_json::read(&serde_json::from_slice(body).ok()?)?;
        // A member with a name counts as started, so accepting one would defeat the quorum checks.
        let is_new = member.id != 0 && member.name.is_empty() && member.client_urls.is_empty();
        let is_valid = is_new && membership::are_peer_urls(&member.peer_urls);
        return is_valid.then_some(Membership::Add(member));
    }
    match path.strip_prefix(REMOVE) {
        Some(id) => Some(Membership::Remove(id.parse().ok()?)),
        None => Some(Membership::Promote(path.strip_prefix(PROMOTE)?.parse().ok()?)),
    }
}

pub(super) fn read_caller(headers: &HeaderMap) -> Caller {
    let user = || {
        let user = serde_json::from_slice(headers.get(USER)?.as_bytes()).ok()?;
        let auth_revision = headers.get(AUTH_REVISION)?.to_str().ok()?.parse().ok()?;
        Some(Caller::from(&Author { user, auth_revision }))
    };
    user().unwrap_or_default()
}

fn write_error(error: &CallError) -> Reply {
    if *error == CallError::NotLeader {
        return reply::failure(StatusCode::CONFLICT, "etcdserver: not leader");
    }
    let error = match error {
        // etcd returns the same error for both cases.
        CallError::Rejected(Rejected::LastVoter) => &CallError::NotEnoughStarted,
        // The disk is not that of the member that has forwarded the change.
        CallError::DiskFull => &CallError::NoLeader,
        error => error,
    };
    let Some((number, _, text)) = WIRE_ERRORS.iter().find(|(_, entry, _)| entry == error) else {
        return reply::failure(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error:?}"));
    };
    let status = match error {
        CallError::Rejected(Rejected::MemberNotFound) => StatusCode::NOT_FOUND,
        _ => StatusCode::PRECONDITION_FAILED,
    };
    let mut reply = reply::failure(status, text);
    reply.headers_mut().insert(ERROR_CODE, HeaderValue::from(*number));
    reply
}

/// Returns whether a request is a membership change, or the confirmation of one.
pub fn is_meant<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    let path = path.strip_prefix(confirm::PREFIX).unwrap_or(path);
    let is_change = path == ADD
        || [REMOVE, PROMOTE, TRANSFER, clients::PATH].iter().any(|it| path.starts_with(it));
    is_change && request.method() == Method::POST
}

/// Handles a membership change request, or the confirmation of one.
pub async fn answer<B: Body>(handle: &Handle, request: Request<B>) -> Reply
where
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (head, body) = request.into_parts();
    let body = match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return reply::failure(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let (path, caller) = (head.uri.path(), read_caller(&head.headers));
    if let Some(path) = path.strip_prefix(confirm::PREFIX) {
        let request = ForwardedChange { path: path.to_owned(), body, caller };
        return confirm::respond(&handle.peer_client().forwarding, &request);
    }
    // During a live migration, the source cluster's users apply, and they may not have been copied
    // yet.
    let is_protected = handle.permissions().is_enabled()
        || handle.is_following()
        || head.extensions.get::<NeedsConfirmation>().is_some();
    let request = ForwardedChange { path: path.to_owned(), body, caller };
    if let Some(operation) = path.strip_prefix(clients::PATH) {
        return match verify(handle, &request, clients::METHOD, true).await {
            Ok(()) => clients::respond(handle, operation, request.body).await,
            Err(error) => write_error(&error),
        };
    }
    if let Some(to) = path.strip_prefix(TRANSFER).and_then(|id| id.parse().ok()) {
        let outcome = async {
            verify(handle, &request, transfer::METHOD, is_protected).await?;
            transfer::apply_forwarded(handle, to, &request.caller).await
        };
        return outcome.await.map_or_else(|error| write_error(&error), |()| reply::json("{}"));
    }
    let Some(change) = read(path, &request.body) else {
        let text = "invalid membership change: it needs a decimal member id; a new member also \
                    needs peer URLs such as https://host:2380, and no name or client URLs";
        return reply::failure(StatusCode::BAD_REQUEST, text);
    };
    match apply_forwarded(handle, &change, &request, is_protected).await {
        Ok(()) => reply::json(write_list(&handle.members())),
        Err(error) => write_error(&error),
    }
}

/// Verifies the origin of a forwarded change, makes the change, and writes it to the audit log.
async fn apply_forwarded(
    handle: &Handle,
    change: &Membership,
    request: &ForwardedChange,
    is_protected: bool,
) -> Result<(), CallError> {
    let (method, id) = match change {
        Membership::Add(member) => ("PeerMemberAdd", member.id),
        Membership::Remove(id) => ("PeerMemberRemove", *id),
        Membership::Promote(id) => ("PeerMemberPromote", *id),
        Membership::Found(_) | Membership::Survive(_) => {
            unreachable!("a peer request can only add, remove or promote a member")
        }
    };
    verify(handle, request, method, is_protected).await?;
    let (caller, subject) = (&request.caller, format!("{id:x}"));
    let proposal = async { Ok(membership::apply_here(handle, change, caller).await?) };
    audit::recorded(caller, method, &subject, proposal, error_text).await
}

/// Checks that a request comes from a member, unless anonymous callers may change the membership.
async fn verify(
    handle: &Handle,
    request: &ForwardedChange,
    method: &'static str,
    is_protected: bool,
) -> Result<(), CallError> {
    if !is_protected && request.caller == Caller::Anonymous {
        return Ok(());
    }
    let verified = match confirm::request(handle, request).await {
        Confirmation::Confirmed => Ok(()),
        Confirmation::Denied => Err(CallError::Rejected(Rejected::Auth(Refused::Denied))),
        Confirmation::Unknown => Err(CallError::Unhealthy),
    };
    verified.inspect_err(|_| {
        // The user name in the headers is unverified, so it is not logged.
        audit::deny("", method, "no member confirms that it has forwarded this change");
    })
}

#[cfg(test)]
mod tests {
    use crate::peer::client::change::write;
    use bytes::Bytes;
    use http::Response;
    use revd_replica::Member;

    use super::*;
    use crate::peer::client::change::{read_error, write_caller};

    #[test]
    fn changes_round_trip() {
        let peer_urls = vec!["http://a:1".to_owned(), "http://b:2".to_owned()];
        let learner = Member { id: u64::MAX, peer_urls, is_learner: true, ..Member::default() };
        for change in
            [Membership::Add(learner), Membership::Remove(7), Membership::Promote(u64::MAX)]
        {
            let (path, body) = write(&change).unwrap();
            assert_eq!(read(&path, &body), Some(change));
            let request = |method| Request::builder().method(method).uri(&path).body(()).unwrap();
            assert!(is_meant(&request("POST")) && !is_meant(&request("GET")));
        }
        assert_eq!(write(&Membership::Found(Vec::new())), None);
    }

    #[test]
    fn malformed_change_requests_are_rejected() {
        for (path, body) in [
            (ADD, ""),
            (ADD, "[]"),
            (ADD, "{\"peerURLs\":[\"http://a:1\"]}"),
            (ADD, r#"{"id":0,"peerURLs":["http://a:1"]}"#),
            (ADD, r#"{"id":1,"peerURLs":[]}"#),
            (ADD, r#"{"id":1,"peerURLs":["file:///etc/passwd"]}"#),
            (ADD, r#"{"id":1,"peerURLs":["http://a:1"],"name":"started"}"#),
            (ADD, r#"{"id":1,"peerURLs":["http://a:1"],"clientURLs":["http://a:2"]}"#),
            ("/members/remove/", ""),
            ("/members/remove/x", ""),
            ("/members/promote/-1", ""),
            ("/members", ""),
        ] {
            assert_eq!(read(path, body.as_bytes()), None, "{path} {body}");
        }
    }

    #[test]
    fn callers_round_trip() {
        for name in ["ada", "Ærøskøbing\n\"x\""] {
            let caller = Caller::User { name: name.to_owned(), auth_revision: 9 };
            assert_eq!(read_caller(&write_caller(&caller)), caller);
        }
        for caller in [Caller::Anonymous, Caller::Internal] {
            assert_eq!(read_caller(&write_caller(&caller)), caller);
        }
    }

    #[tokio::test]
    async fn errors_are_decoded_by_code_or_else_by_text() {
        for (_, error, text) in WIRE_ERRORS {
            let (mut head, body) = write_error(&error).into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            assert_eq!(body, format!("{text}\n"));
            // The code takes precedence over the text.
            let other = Response::from_parts(head.clone(), Bytes::from_static(b"other words"));
            assert_eq!(read_error(&other), error);
            head.headers.remove(ERROR_CODE);
            assert_eq!(read_error(&Response::from_parts(head, body)), error);
        }
        assert_eq!(write_error(&CallError::NotLeader).status(), 409);
    }
}
