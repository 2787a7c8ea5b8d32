//! The feature negotiation RPC, which reports the kinds of log entry that a member supports.
//!
//! `POST /revd/entries` returns `{"newest":20,"token_keys":true,"migration_state":true}`.
//!
//! - `newest` is the highest entry kind (the number that identifies an entry's type of command)
//!   that the member can decode. A member shuts down when it encounters an unknown kind, so a new
//!   kind is not proposed until all members support it.
//! - `token_keys` and `migration_state` are for members of 0.1.5, which use these commands only if
//!   all members report them.

use http::{Method, Request};
use revd_replica::entry::Tag;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::reply::{self, Reply};
use crate::handle::Handle;

const ENTRIES: &str = "/revd/entries";

/// The newest entry kind of the previous release.
const NEWEST_OF_PREVIOUS: Tag = Tag::Migration;

/// Why an entry kind cannot be used yet.
#[derive(Debug, thiserror::Error)]
pub enum Unready {
    /// The member with this ID does not support it.
    #[error(
        "member {} runs an earlier release of revd, which cannot read this change: \
         upgrade it first",
        crate::names::label(*.0)
    )]
    Earlier(u64),
    /// A member did not respond, so its support is unknown.
    #[error(
        "cannot check whether member {} supports this change ({why}): start it, or remove it from \
         the cluster",
        crate::names::label(*id)
    )]
    Silent {
        /// The member's ID.
        id: u64,
        /// Why the request failed.
        why: String,
    },
}

/// Checks that all members can decode an entry kind. For a kind that the previous release has too,
/// a member that is down does not count.
///
/// # Errors
/// [`Unready`] names a member that cannot, or that did not respond.
pub async fn check_tag(handle: &Handle, tag: Tag) -> Result<(), Unready> {
    let is_new = tag as u8 > NEWEST_OF_PREVIOUS as u8;
    let is_supported = move |support: &Value| support["newest"].as_u64() >= Some(tag as u64);
    let (me, mut requests) = (handle.status().member_id, JoinSet::new());
    let is_asked = |id| id != me && (is_new || handle.is_connected(id));
    for member in handle.members().iter().filter(|member| is_asked(member.id)) {
        let (calls, urls, id) =
            (handle.peer_client().clone(), handle.routes().to(member.id), member.id);
        let limit = handle.request_timeout();
        requests.spawn(async move {
            let response = tokio::time::timeout(limit, calls.post_json(&urls, ENTRIES)).await;
            match response.map(|response| response.map(Option::unwrap_or_default)) {
                Ok(Ok(support)) if is_supported(&support) => Ok(()),
                Ok(Ok(_)) => Err(Unready::Earlier(id)),
                Ok(Err(error)) => Err(Unready::Silent { id, why: error.to_string() }),
                Err(_) => Err(Unready::Silent { id, why: "the request timed out".to_owned() }),
            }
        });
    }
    while let Some(response) = requests.join_next().await {
        response.expect("the RPC task does not panic")?;
    }
    Ok(())
}

/// Handles the RPC. Returns `None` if the request is for a different one.
pub(super) fn respond<B>(request: &Request<B>) -> Option<Reply> {
    let matches = request.uri().path() == ENTRIES && request.method() == Method::POST;
    let support =
        json!({ "newest": Tag::NEWEST as u8, "token_keys": true, "migration_state": true });
    matches.then(|| reply::json(support.to_string()))
}
