//! The confirmation RPC, which verifies that a forwarded membership change comes from a member.
//!
//! When a follower forwards a change to the leader, the request's headers name the user who asked
//! for it. Anyone who can reach the peer port can forge such a request. So the leader sends a copy
//! of the request to each peer at its known URLs, and makes the change only if a peer confirms that
//! it is currently forwarding exactly this request. This needs no shared secret. A recorded request
//! cannot be replayed later, because no peer is forwarding it by then.
//!
//! | request | response |
//! |---|---|
//! | `POST /revd/confirm/members/…`, with the change's headers and body | `{"confirmed":<bool>}` |
//!
//! A member whose release lacks this RPC responds with 404. That member could be the one that
//! forwarded the change, so the leader trusts the headers until that member is upgraded.

use http::StatusCode;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::reply::{self, Reply};
use crate::handle::Handle;
use crate::peer::client::change::{ForwardedChange, InFlightChanges, write_caller};

/// Prepended to the path of the change.
pub(super) const PREFIX: &str = "/revd/confirm";

/// Responds to the leader's request for confirmation.
pub(super) fn respond(in_flight: &InFlightChanges, change: &ForwardedChange) -> Reply {
    reply::json(json!({ "confirmed": in_flight.contains(change) }).to_string())
}

/// The peers' combined response to a confirmation request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// A member is forwarding it.
    Confirmed,
    /// No member is forwarding it.
    Denied,
    /// No member has confirmed it, and at least one has not responded.
    Unknown,
}

/// Checks whether any peer is forwarding this change.
pub(super) async fn request(handle: &Handle, change: &ForwardedChange) -> Confirmation {
    let (own, mut requests) = (handle.status().member_id, JoinSet::new());
    for member in handle.members().iter().filter(|member| member.id != own) {
        let (calls, urls) = (handle.peer_client().clone(), handle.routes().to(member.id));
        let (path, headers) = (format!("{PREFIX}{}", change.path), write_caller(&change.caller));
        let body = change.body.clone();
        // The rest of the time is left to the change itself.
        let limit = handle.request_timeout() / 2;
        requests.spawn(async move {
            let response = tokio::time::timeout(limit, calls.post(&urls, &path, &headers, body));
            match response.await {
                Ok(Ok(response)) if response.status() == StatusCode::OK => read(response.body()),
                _ => Confirmation::Unknown,
            }
        });
    }
    let mut outcome = Confirmation::Denied;
    while let Some(response) = requests.join_next().await {
        match response.unwrap_or(Confirmation::Unknown) {
            Confirmation::Confirmed => return Confirmation::Confirmed,
            Confirmation::Unknown => outcome = Confirmation::Unknown,
            Confirmation::Denied => {}
        }
    }
    outcome
}

fn read(body: &[u8]) -> Confirmation {
    let body = serde_json::from_slice::<Value>(body).unwrap_or_default();
    match body.get("confirmed").and_then(Value::as_bool) {
        Some(true) => Confirmation::Confirmed,
        Some(false) => Confirmation::Denied,
        None => Confirmation::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::BodyExt;
    use revd_replica::Caller;

    use super::*;

    async fn confirmation(in_flight: &InFlightChanges, change: &ForwardedChange) -> Confirmation {
        read(&respond(in_flight, change).into_body().collect().await.unwrap().to_bytes())
    }

    #[tokio::test]
    async fn a_member_confirms_only_the_exact_change_that_it_is_forwarding() {
        let user = |name: &str| Caller::User { name: name.to_owned(), auth_revision: 4 };
        let (path, body) = ("/members/add".to_owned(), Bytes::from_static(b"{}"));
        let change = ForwardedChange { path, body, caller: user("ada") };
        let in_flight = InFlightChanges::default();
        let registrations = [in_flight.register(&change), in_flight.register(&change)];
        for other in [
            ForwardedChange { caller: user("root"), ..change.clone() },
            ForwardedChange { body: Bytes::new(), ..change.clone() },
            ForwardedChange { path: "/members/remove/1".to_owned(), ..change.clone() },
        ] {
            assert_eq!(confirmation(&in_flight, &other).await, Confirmation::Denied, "{other:?}");
        }
        for registration in registrations {
            assert_eq!(confirmation(&in_flight, &change).await, Confirmation::Confirmed);
            drop(registration);
        }
        assert_eq!(confirmation(&in_flight, &change).await, Confirmation::Denied);
    }
}
