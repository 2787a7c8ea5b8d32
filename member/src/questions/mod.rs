//! Questions between members, which need an answer and so do not use the streams between them. Each
//! question has a file, with the asking and the answering side by side.
//!
//! | question | who answers | file |
//! |---|---|---|
//! | `POST /revd/lease/renew?id=7`, `/revd/lease/remaining?id=7` | the leader | [`lease`] |
//! | `POST /members/add`, `/members/remove/7`, `/members/promote/7` | the leader | [`change`] |
//! | `POST /revd/confirm/members/…` | each member | `confirm` |
//! | `POST /revd/hashes` | each member | [`hashes`] |
//! | `POST /revd/entries` | each member | [`entries`] |
//! | `POST /revd/migration` | each member | [`migration`] |
//! | `GET /members` | any member | [`members`] |
//! | `GET /version` | any member | [`version`] |
//!
//! A question is an HTTP/1.1 request on the peer port, sent by [`Calls`]. Members of two successive
//! releases ask each other. So a path, a field and a number keep their meaning, and a missing field
//! means what was true before the field existed.

mod asking;
pub mod change;
mod confirm;
pub mod entries;
#[doc(hidden)]
pub mod first_release;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod hashes;
pub mod lease;
pub mod members;
pub mod migration;
pub mod reply;
pub mod version;

use http::Request;
use hyper::body::Body;

use crate::driver::Handle;
use reply::Reply;

pub use asking::{AskError, Calls};

/// Answers a question of another member.
pub async fn answer<B: Body>(handle: &Handle, request: Request<B>) -> Reply
where
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    if let Some(reply) = lease::answer(handle, &request).await {
        return reply;
    }
    if let Some(reply) = hashes::answer(handle, &request).await {
        return reply;
    }
    if let Some(reply) = entries::answer(&request).or_else(|| migration::respond(handle, &request))
    {
        return reply;
    }
    if change::is_meant(&request) {
        return change::answer(handle, request).await;
    }
    match (request.method(), request.uri().path()) {
        (&http::Method::GET, "/version") => version::answer(handle),
        (&http::Method::GET, members::PATH) => members::answer(handle),
        (_, "/version" | members::PATH) => reply::only_get(),
        _ => reply::not_found(),
    }
}
