//! Changes of members: a member that was asked for one asks the leader to make it.
//!
//! Consensus takes one change at a time, and a leader that refuses another member's proposal does
//! not say so. So a change is not passed on as a proposal. The leader is asked for it here, and can
//! let it wait for the change before it.
//!
//! | question | body |
//! |---|---|
//! | `POST /members/add` | the new member as JSON |
//! | `POST /members/remove/7`, `/members/promote/7` | none |
//!
//! The answer is the list of members after the change, or a refusal, with its number in the header
//! `x-revd-refusal`. Status 409 means that the member does not lead; then nothing has happened.
//!
//! While authentication is on, the leader believes the caller named in the headers only if another
//! member confirms the request (`confirm`).

use bytes::Bytes;
use http::header::HeaderValue;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use revd_replica::auth::Refused;
use revd_replica::{Author, Caller, Member, Membership, Rejected};

use super::confirm::{self, Confirmation, Forwarded};
use super::members::{self, read_list, write_list};
use super::reply::{self, Reply};
use super::{AskError, Calls};
use crate::driver::{CallError, Handle};
use crate::{audit, membership};

const ADD: &str = "/members/add";
const REMOVE: &str = "/members/remove/";
const PROMOTE: &str = "/members/promote/";

/// The number of a refusal.
const REFUSAL: &str = "x-revd-refusal";
/// Who wants the change: a user, and the auth revision at which the asking member has checked the
/// user.
const USER: &str = "x-revd-user";
const AUTH_REVISION: &str = "x-revd-auth-revision";

/// The longest body that is read, in bytes: one member with all of its URLs.
const BODY: usize = 1 << 20;

/// The refusals by number. A number is never used for another refusal. Members of the first release
/// send and read only the text, which is etcd's.
const REFUSALS: [(u16, CallError, &str); 20] = [
    (1, CallError::Rejected(Rejected::MemberNotFound), "etcdserver: member not found"),
    (2, CallError::Rejected(Rejected::MemberExists), "etcdserver: member ID already exist"),
    (3, CallError::Rejected(Rejected::PeerUrlExists), "etcdserver: Peer URLs already exists"),
    (4, CallError::Rejected(Rejected::NotLearner), "etcdserver: can only promote a learner member"),
    (
        5,
        CallError::NotEnoughStarted,
        "etcdserver: re-configuration failed due to not enough started members",
    ),
    (
        6,
        CallError::NotCaughtUp,
        "etcdserver: can only promote a learner member which is in sync with leader",
    ),
    (7, CallError::TooManyLearners, "etcdserver: too many learner members in cluster"),
    (8, CallError::Unhealthy, "etcdserver: unhealthy cluster"),
    (9, CallError::Rejected(Rejected::Corrupt), "etcdserver: corrupt cluster"),
    (10, CallError::TooManyRequests, "etcdserver: too many requests"),
    (11, CallError::Timeout, "etcdserver: request timed out"),
    (12, CallError::LeaderChanged, "etcdserver: leader changed"),
    (13, CallError::NoLeader, "etcdserver: no leader"),
    (14, CallError::Stopped, "etcdserver: server stopped"),
    (15, CallError::TooLarge, "etcdserver: request is too large"),
    (16, CallError::Dropped, "raft proposal dropped"),
    (17, CallError::NoLeaderInTime, "context deadline exceeded"),
    (18, CallError::Rejected(Rejected::Auth(Refused::Denied)), "etcdserver: permission denied"),
    (19, CallError::Rejected(Rejected::Auth(Refused::Anonymous)), "etcdserver: user name is empty"),
    (
        20,
        CallError::Rejected(Rejected::Auth(Refused::UserNotFound)),
        "etcdserver: user name not found",
    ),
];

/// An extension of a peer request: a membership change needs confirmation even while authentication
/// is off in this cluster. A server adds it when it knows of users that the member does not have.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct NeedsConfirmation;

impl Calls {
    /// Asks the leader to change the members, in the name of a caller. Returns the members after
    /// the change.
    ///
    /// # Errors
    /// [`CallError::NotPrimary`] if the member cannot be asked, or does not lead; then nothing has
    /// happened. After any other error that is no refusal, the change may have been made.
    pub async fn change(
        &self,
        urls: &[String],
        change: &Membership,
        caller: &Caller,
    ) -> Result<Vec<Member>, CallError> {
        let (path, body) = write(change).expect("clients ask for no other changes");
        let request = Forwarded { path, body, caller: caller.clone() };
        let _registration = self.forwarding.register(&request);
        match self.post(urls, &request.path, &write_caller(caller), request.body.clone()).await {
            Ok(answer) if answer.status().is_success() => {
                read_list(answer.body()).ok_or(CallError::Unanswered)
            }
            Ok(answer) if answer.status() == StatusCode::CONFLICT => Err(CallError::NotPrimary),
            Ok(answer) => Err(read_refusal(&answer)),
            Err(AskError::Unanswered(_)) => Err(CallError::Unanswered),
            Err(AskError::Unreachable(_) | AskError::NotLeader) => Err(CallError::NotPrimary),
        }
    }
}

/// The path and the body of a request for a change; `None` for a change that is never asked for.
#[doc(hidden)] // Public for `revd::http`.
pub fn write(change: &Membership) -> Option<(String, Bytes)> {
    match change {
        Membership::Add(member) => {
            Some((ADD.to_owned(), members::write(member).to_string().into()))
        }
        Membership::Remove(id) => Some((format!("{REMOVE}{id}"), Bytes::new())),
        Membership::Promote(id) => Some((format!("{PROMOTE}{id}"), Bytes::new())),
        Membership::Found(_) | Membership::Survive(_) => None,
    }
}

/// The change that a request asks for; `None` if the request is malformed.
pub(super) fn read(path: &str, body: &[u8]) -> Option<Membership> {
    if path == ADD {
        let member = members::read(&serde_json::from_slice(body).ok()?)?;
        // A name would count the member as started, which the quorum checks rely on.
        let is_new = member.id != 0 && member.name.is_empty() && member.client_urls.is_empty();
        let is_valid = is_new && membership::are_peer_urls(&member.peer_urls);
        return is_valid.then_some(Membership::Add(member));
    }
    match path.strip_prefix(REMOVE) {
        Some(id) => Some(Membership::Remove(id.parse().ok()?)),
        None => Some(Membership::Promote(path.strip_prefix(PROMOTE)?.parse().ok()?)),
    }
}

pub(super) fn write_caller(caller: &Caller) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let Author { user, auth_revision } = caller.into();
    // In this form, any text is valid in a header.
    if *caller != Caller::Anonymous
        && let Ok(name) = HeaderValue::try_from(serde_json::json!(user).to_string())
    {
        headers.insert(USER, name);
        headers.insert(AUTH_REVISION, HeaderValue::from(auth_revision));
    }
    headers
}

pub(super) fn read_caller(headers: &HeaderMap) -> Caller {
    let user = || {
        let user = serde_json::from_slice(headers.get(USER)?.as_bytes()).ok()?;
        let auth_revision = headers.get(AUTH_REVISION)?.to_str().ok()?.parse().ok()?;
        Some(Caller::from(&Author { user, auth_revision }))
    };
    user().unwrap_or_default()
}

fn write_refusal(why: &CallError) -> Reply {
    if *why == CallError::NotLeader {
        return reply::failure(StatusCode::CONFLICT, "etcdserver: not leader");
    }
    let why = match why {
        // etcd's clients get the same error for both.
        CallError::Rejected(Rejected::LastVoter) => &CallError::NotEnoughStarted,
        why => why,
    };
    let Some((number, _, text)) = REFUSALS.iter().find(|(_, refusal, _)| refusal == why) else {
        return reply::failure(StatusCode::INTERNAL_SERVER_ERROR, &format!("{why:?}"));
    };
    let status = match why {
        CallError::Rejected(Rejected::MemberNotFound) => StatusCode::NOT_FOUND,
        _ => StatusCode::PRECONDITION_FAILED,
    };
    let mut reply = reply::failure(status, text);
    reply.headers_mut().insert(REFUSAL, HeaderValue::from(*number));
    reply
}

/// Reads a refusal. Any other answer leaves open whether the change was made.
pub(super) fn read_refusal(answer: &Response<Bytes>) -> CallError {
    let number = answer.headers().get(REFUSAL).and_then(|number| number.to_str().ok());
    let number: Option<u16> = number.and_then(|number| number.parse().ok());
    let text = String::from_utf8_lossy(answer.body());
    let found = match number {
        Some(number) => REFUSALS.iter().find(|(known, _, _)| *known == number),
        None => REFUSALS.iter().find(|(_, _, known)| *known == text.trim_end()),
    };
    found.map_or(CallError::Unanswered, |(_, refusal, _)| refusal.clone())
}

/// Whether a request asks for a change of members, or for the confirmation of one.
#[doc(hidden)] // Public for `revd::http`.
pub fn is_meant<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    let path = path.strip_prefix(confirm::PREFIX).unwrap_or(path);
    let is_change = path == ADD || path.starts_with(REMOVE) || path.starts_with(PROMOTE);
    is_change && request.method() == Method::POST
}

/// Answers a request for a change of members.
#[doc(hidden)] // Public for `revd::http`.
pub async fn answer<B: Body>(handle: &Handle, request: Request<B>) -> Reply
where
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (head, body) = request.into_parts();
    let body = match Limited::new(body, BODY).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return reply::failure(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let (path, caller) = (head.uri.path(), read_caller(&head.headers));
    if let Some(path) = path.strip_prefix(confirm::PREFIX) {
        let request = Forwarded { path: path.to_owned(), body, caller };
        return handle.calls().forwarding.respond(&request);
    }
    let Some(change) = read(path, &body) else {
        let text = "invalid membership change: it needs a decimal member id; a new member also \
                    needs peer URLs such as https://host:2380, and no name or client URLs";
        return reply::failure(StatusCode::BAD_REQUEST, text);
    };
    // During a live migration the source cluster's users count, which may not have been copied yet.
    let is_protected = handle.rights().is_enabled()
        || handle.is_following()
        || head.extensions.get::<NeedsConfirmation>().is_some();
    let request = Forwarded { path: path.to_owned(), body, caller };
    match make(handle, &change, &request, is_protected).await {
        Ok(()) => reply::json(write_list(&handle.members())),
        Err(why) => write_refusal(&why),
    }
}

/// Makes a forwarded change, if its origin can be verified, and audits it.
async fn make(
    handle: &Handle,
    change: &Membership,
    request: &Forwarded,
    is_protected: bool,
) -> Result<(), CallError> {
    let (method, id) = match change {
        Membership::Add(member) => ("PeerMemberAdd", member.id),
        Membership::Remove(id) => ("PeerMemberRemove", *id),
        Membership::Promote(id) => ("PeerMemberPromote", *id),
        Membership::Found(_) | Membership::Survive(_) => unreachable!("no request reads as these"),
    };
    verify(handle, request, is_protected).await.inspect_err(|_| {
        // The name in the headers is unproven, so it is not logged as the user.
        audit::deny("", method, "no member confirms that it has forwarded this change");
    })?;
    let (caller, subject) = (&request.caller, format!("{id:x}"));
    let proposal = membership::change_here(handle, change, caller);
    audit::recorded(caller, method, &subject, proposal, refusal_text).await
}

/// Checks that a request comes from a member, unless anonymous callers may change the members.
async fn verify(handle: &Handle, request: &Forwarded, is_protected: bool) -> Result<(), CallError> {
    if !is_protected && request.caller == Caller::Anonymous {
        return Ok(());
    }
    match confirm::request(handle, request).await {
        Confirmation::Confirmed => Ok(()),
        Confirmation::Unsupported(id) => {
            tracing::warn!(
                "member-id" = format!("{id:x}"),
                "accepted a membership change at the peer port without proof of its origin, \
                 because this member runs an older release; upgrade it"
            );
            Ok(())
        }
        Confirmation::Denied => Err(CallError::Rejected(Rejected::Auth(Refused::Denied))),
        Confirmation::Unknown => Err(CallError::Unhealthy),
    }
}

pub(crate) fn refusal_text(why: &CallError) -> String {
    let known = REFUSALS.iter().find(|(_, refusal, _)| refusal == why);
    known.map_or_else(|| format!("{why:?}"), |(_, _, text)| (*text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read_as_they_were_written() {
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
    fn malformed_requests_for_a_change_are_refused() {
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
    fn callers_are_read_as_they_were_written() {
        for name in ["ada", "Ærøskøbing\n\"x\""] {
            let caller = Caller::User { name: name.to_owned(), auth_revision: 9 };
            assert_eq!(read_caller(&write_caller(&caller)), caller);
        }
        for caller in [Caller::Anonymous, Caller::Internal] {
            assert_eq!(read_caller(&write_caller(&caller)), caller);
        }
    }

    #[tokio::test]
    async fn a_refusal_travels_as_a_number_and_the_first_release_reads_its_text() {
        for (_, why, text) in REFUSALS {
            let (mut head, body) = write_refusal(&why).into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            assert_eq!(body, format!("{text}\n"));
            // If there is a number, the text does not count.
            let other = Response::from_parts(head.clone(), Bytes::from_static(b"other words"));
            assert_eq!(read_refusal(&other), why);
            head.headers.remove(REFUSAL);
            assert_eq!(read_refusal(&Response::from_parts(head, body)), why);
        }
        assert_eq!(write_refusal(&CallError::NotLeader).status(), 409);
    }
}
