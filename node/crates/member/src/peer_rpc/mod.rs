//! Peer RPCs: request-response calls between members, which do not use the unidirectional Raft
//! streams. Each submodule documents and serves one group of RPCs.
//!
//! | request | served by | module |
//! |---|---|---|
//! | `POST /revd/lease/renew?id=7`, `/revd/lease/remaining?id=7` | the leader | [`lease`] |
//! | `POST /members/add`, `/members/remove/7`, `/members/promote/7` | the leader | [`change`] |
//! | `POST /members/transfer/7` | the leader | [`transfer`] |
//! | `POST /revd/confirm/members/…` | any member | `confirm` |
//! | `POST /revd/clients/…` | any member | [`clients`] |
//! | `POST /revd/hashes` | any member | [`hashes`] |
//! | `POST /revd/terms` | any member | [`terms`] |
//! | `POST /revd/health` | any member | `health` |
//! | `POST /revd/entries` | any member | [`entries`] |
//! | `POST /revd/migration` | any member | [`migration`] |
//! | `POST /revd/report` | any member | [`report`] |
//! | `POST /revd/self-managed` | any self-managed process | [`self_managed`] |
//! | `GET /members` | any member | [`members`] |
//! | `GET /version` | any member | [`version`] |
//!
//! An RPC is an HTTP/1.1 request to the peer port, sent by [`PeerClient`]. Consecutive releases
//! must interoperate, so paths, fields and error codes never change their meaning, and a missing
//! field implies the behaviour from before that field was added.

pub mod change;
pub mod clients;
mod confirm;
pub mod entries;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod hashes;
mod health;
pub mod lease;
pub mod members;
pub mod migration;
pub mod reply;
pub mod report;
pub mod self_managed;
pub mod terms;
pub mod transfer;
pub mod version;

use http::Request;
use hyper::body::Body;

use crate::handle::Handle;
use reply::Reply;

pub use crate::peer::client::{PeerClient, PeerRpcError};

/// Routes a peer RPC to its handler, and returns the response.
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
    if let Some(reply) = terms::respond(handle, &request).await {
        return reply;
    }
    if let Some(reply) = entries::respond(&request)
        .or_else(|| health::respond(handle, &request))
        .or_else(|| migration::respond(handle, &request))
        .or_else(|| report::respond(handle, &request))
    {
        return reply;
    }
    if change::is_meant(&request) {
        return change::answer(handle, request).await;
    }
    match (request.method(), request.uri().path()) {
        (&http::Method::GET, "/version") => version::respond(handle),
        (&http::Method::GET, members::PATH) => members::respond(handle),
        (_, "/version" | members::PATH) => reply::only_get(),
        _ => reply::not_found(),
    }
}
