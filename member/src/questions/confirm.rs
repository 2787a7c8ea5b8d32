//! Proof that a forwarded membership change comes from a member.
//!
//! The headers of a forwarded change name the caller, and any client of the peer port can write
//! them. So the leader sends the request back to the other members, at the URLs that the cluster
//! has for them, and makes the change only if one of them is forwarding exactly this request. The
//! proof needs no shared secret and cannot be replayed.
//!
//! | request | response |
//! |---|---|
//! | `POST /revd/confirm/members/…`, with the headers and body of the change | `{"confirmed":true}` or `{"confirmed":false}` |
//!
//! A member of a release without this RPC responds with 404. It may be the one that forwards, so
//! the leader trusts the headers until that member is upgraded.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use revd_replica::Caller;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::change::write_caller;
use super::reply::{self, Reply};
use crate::driver::Handle;

/// Precedes the path of the change.
pub(super) const PREFIX: &str = "/revd/confirm";

/// How long the leader waits for a member's response.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A membership change as it is forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Forwarded {
    pub(super) path: String,
    pub(super) body: Bytes,
    pub(super) caller: Caller,
}

/// The changes that this member is forwarding: one for each authorized call in flight. Cheap to
/// clone.
#[derive(Clone, Default)]
pub(super) struct InFlight(Arc<Mutex<Vec<Forwarded>>>);

/// The member confirms a change for as long as this exists.
pub(super) struct Registration<'a>(&'a InFlight, &'a Forwarded);

impl InFlight {
    pub(super) fn register<'a>(&'a self, change: &'a Forwarded) -> Registration<'a> {
        self.0.lock().push(change.clone());
        Registration(self, change)
    }

    /// Responds to the leader's request for confirmation.
    pub(super) fn respond(&self, change: &Forwarded) -> Reply {
        reply::json(json!({ "confirmed": self.0.lock().contains(change) }).to_string())
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut changes = self.0.0.lock();
        let position = changes.iter().position(|change| change == self.1);
        changes.swap_remove(position.expect("it was registered"));
    }
}

/// What the other members say about a forwarded change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// A member is forwarding it.
    Confirmed,
    /// The member with this id runs a release that cannot confirm.
    Unsupported(u64),
    /// No member is forwarding it.
    Denied,
    /// No member has confirmed it, and at least one has not responded.
    Unknown,
}

/// Finds out whether another member is forwarding this change.
pub(super) async fn request(handle: &Handle, change: &Forwarded) -> Confirmation {
    let (own, mut requests) = (handle.status().member_id, JoinSet::new());
    for member in handle.members().iter().filter(|member| member.id != own) {
        let (calls, urls) = (handle.calls().clone(), handle.ways().to(member.id));
        let (path, headers) = (format!("{PREFIX}{}", change.path), write_caller(&change.caller));
        // Any HTTP server may listen at the URL of a member that has never started.
        let (id, has_started, body) = (member.id, !member.name.is_empty(), change.body.clone());
        requests.spawn(async move {
            let response = tokio::time::timeout(TIMEOUT, calls.post(&urls, &path, &headers, body));
            match response.await {
                Ok(Ok(response)) if response.status() == StatusCode::OK => read(response.body()),
                Ok(Ok(response)) if response.status() == StatusCode::NOT_FOUND && has_started => {
                    Confirmation::Unsupported(id)
                }
                _ => Confirmation::Unknown,
            }
        });
    }
    let mut outcome = Confirmation::Denied;
    while let Some(response) = requests.join_next().await {
        match response.unwrap_or(Confirmation::Unknown) {
            accepted @ (Confirmation::Confirmed | Confirmation::Unsupported(_)) => return accepted,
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
    use http_body_util::BodyExt;

    use super::*;

    async fn confirmation(in_flight: &InFlight, change: &Forwarded) -> Confirmation {
        read(&in_flight.respond(change).into_body().collect().await.unwrap().to_bytes())
    }

    #[tokio::test]
    async fn a_member_confirms_only_the_very_change_that_it_is_forwarding() {
        let user = |name: &str| Caller::User { name: name.to_owned(), auth_revision: 4 };
        let (path, body) = ("/members/add".to_owned(), Bytes::from_static(b"{}"));
        let change = Forwarded { path, body, caller: user("ada") };
        let in_flight = InFlight::default();
        let registrations = [in_flight.register(&change), in_flight.register(&change)];
        for other in [
            Forwarded { caller: user("root"), ..change.clone() },
            Forwarded { body: Bytes::new(), ..change.clone() },
            Forwarded { path: "/members/remove/1".to_owned(), ..change.clone() },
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
