//! Which kinds of entry a member can read.
//!
//! `POST /revd/entries` is answered with `{"newest":20,"token_keys":true,"migration_state":true}`.
//!
//! `newest` is the greatest number of a kind. A member stops at an entry of a kind that it does not
//! know. So the first entry of a new kind waits until all members know it. Members of the releases
//! before this question know the kinds up to 17.
//!
//! `token_keys` says that the member applies changes of token keys, and verifies tokens with them.
//! `migration_state` says that it applies a [`revd_replica::MigrationState`].

use std::time::Duration;

use http::{Method, Request};
use revd_replica::entry::Kind;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::reply::{self, Reply};
use crate::driver::Handle;

const ENTRIES: &str = "/revd/entries";

/// The newest kind that members know which cannot answer the question.
const FIRST_NEWEST: u64 = Kind::Survive as u64;

/// How long another member may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// Why a kind of entry cannot be used yet.
#[derive(Debug, thiserror::Error)]
pub enum Unready {
    /// A member would stop at it.
    #[error(
        "member {} runs an earlier release of revd, which cannot read this change: upgrade it \
         first",
        crate::names::label(*.0)
    )]
    Earlier(u64),
    /// Nobody knows whether a member can read it.
    #[error(
        "member {} does not say whether its release can read this change ({why}): start it, or \
         remove it from the cluster",
        crate::names::label(*id)
    )]
    Silent {
        /// The member.
        id: u64,
        /// Why there is no answer.
        why: String,
    },
}

/// Checks that all members of the cluster can read a kind of entry.
///
/// # Errors
/// [`Unready`] names one that cannot, or that does not answer.
pub async fn check(handle: &Handle, kind: Kind) -> Result<(), Unready> {
    check_all(handle, move |support| {
        support["newest"].as_u64().unwrap_or(FIRST_NEWEST) >= kind as u64
    })
    .await
}

/// Checks that all members of the cluster support token keys.
///
/// # Errors
/// As [`check`].
pub async fn check_token_keys(handle: &Handle) -> Result<(), Unready> {
    check_all(handle, |support| support["token_keys"] == true).await
}

/// Checks that all members of the cluster apply a [`revd_replica::MigrationState`].
///
/// # Errors
/// As [`check`].
pub async fn check_migration_state(handle: &Handle) -> Result<(), Unready> {
    check_all(handle, |support| support["migration_state"] == true).await
}

/// `is_enough` gets the response of each other member; null if it does not know the request.
async fn check_all(
    handle: &Handle,
    is_enough: impl Fn(&Value) -> bool + Copy + Send + 'static,
) -> Result<(), Unready> {
    let (me, mut asking) = (handle.status().member_id, JoinSet::new());
    for member in handle.members().iter().filter(|member| member.id != me) {
        let (calls, urls, id) = (handle.calls().clone(), handle.ways().to(member.id), member.id);
        asking.spawn(async move {
            let answer = tokio::time::timeout(PATIENCE, calls.ask(&urls, ENTRIES)).await;
            match answer.map(|answer| answer.map(Option::unwrap_or_default)) {
                Ok(Ok(support)) if is_enough(&support) => Ok(()),
                Ok(Ok(_)) => Err(Unready::Earlier(id)),
                Ok(Err(error)) => Err(Unready::Silent { id, why: error.to_string() }),
                Err(_) => Err(Unready::Silent { id, why: "it takes too long".to_owned() }),
            }
        });
    }
    while let Some(answer) = asking.join_next().await {
        answer.expect("a question does not panic")?;
    }
    Ok(())
}

/// Answers the question; `None` if the request is a different one.
pub(super) fn answer<B>(request: &Request<B>) -> Option<Reply> {
    let is_meant = request.uri().path() == ENTRIES && request.method() == Method::POST;
    let support =
        || json!({ "newest": Kind::NEWEST as u8, "token_keys": true, "migration_state": true });
    is_meant.then(|| reply::json(support().to_string()))
}
