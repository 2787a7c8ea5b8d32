//! The feature negotiation RPC, which reports the kinds of log entry that a member supports.
//!
//! `POST /revd/entries` returns `{"newest":20,"token_keys":true,"migration_state":true}`.
//!
//! - `newest` is the highest entry kind (the number that identifies an entry's type of command)
//!   that the member can decode. A member shuts down when it encounters an unknown kind, so a new
//!   kind is not proposed until all members support it. Releases that predate this RPC support the
//!   kinds up to 17.
//! - `token_keys` means that the member applies changes to the public keys for auth tokens, and
//!   verifies tokens with those keys.
//! - `migration_state` means that the member applies entries that record the progress of a live
//!   migration from etcd, a [`revd_replica::MigrationState`].
//!
//! While a downgrade is enabled, a member responds as release 0.1.1 does.

use http::{Method, Request};
use revd_replica::entry::Tag;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::reply::{self, Reply};
use crate::handle::Handle;

const ENTRIES: &str = "/revd/entries";

/// The newest entry kind of the releases that predate this RPC.
const NEWEST_KIND_DEFAULT: u64 = Tag::ForceNewCluster as u64;

/// The newest entry kind of release 0.1.1, the oldest to which a cluster can be rolled back.
const NEWEST_KIND_OF_ROLLBACK: u8 = Tag::Migration as u8;

/// Why an entry kind cannot be used yet.
#[derive(Debug, thiserror::Error)]
pub enum Unready {
    /// The member with this ID does not support it.
    #[error(
        "member {} runs an earlier release of revd, which cannot read this change, or is \
         prepared for one: upgrade it first, or run `revctl downgrade cancel`",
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

/// Checks that all members can decode an entry kind. For a kind that only release 0.1.0 lacks, a
/// member that is down does not count, so that it cannot delay a cluster's first user.
///
/// # Errors
/// [`Unready`] names a member that cannot, or that did not respond.
pub async fn check_tag(handle: &Handle, tag: Tag) -> Result<(), Unready> {
    let tag = tag as u8;
    let asks_absent = tag > NEWEST_KIND_OF_ROLLBACK;
    check_all(handle, asks_absent, move |support| {
        support["newest"].as_u64().unwrap_or(NEWEST_KIND_DEFAULT) >= u64::from(tag)
    })
    .await
}

/// Checks that all members support token keys.
///
/// # Errors
/// The same as [`check_tag`].
pub async fn check_token_keys(handle: &Handle) -> Result<(), Unready> {
    check_all(handle, true, |support| support["token_keys"] == true).await
}

/// Checks that all members apply a [`revd_replica::MigrationState`].
///
/// # Errors
/// The same as [`check_tag`].
pub async fn check_migration_state(handle: &Handle) -> Result<(), Unready> {
    check_all(handle, true, |support| support["migration_state"] == true).await
}

/// Queries the peers, and tests each response with `is_supported`. The response is null for a
/// release that predates the RPC. Without `asks_absent`, it skips those that are not connected.
async fn check_all(
    handle: &Handle,
    asks_absent: bool,
    is_supported: impl Fn(&Value) -> bool + Copy + Send + 'static,
) -> Result<(), Unready> {
    let (me, mut requests) = (handle.status().member_id, JoinSet::new());
    if !is_supported(&support(handle)) {
        return Err(Unready::Earlier(me));
    }
    let is_asked = |id| id != me && (asks_absent || handle.is_connected(id));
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

/// What this member supports.
fn support(handle: &Handle) -> Value {
    match handle.downgrade_target() {
        Some(_) => json!({ "newest": NEWEST_KIND_OF_ROLLBACK }),
        None => {
            json!({ "newest": Tag::NEWEST as u8, "token_keys": true, "migration_state": true })
        }
    }
}

/// Handles the RPC. Returns `None` if the request is for a different one.
pub(super) fn respond<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    let matches = request.uri().path() == ENTRIES && request.method() == Method::POST;
    matches.then(|| reply::json(support(handle).to_string()))
}
