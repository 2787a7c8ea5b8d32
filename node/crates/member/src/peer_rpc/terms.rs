//! The term history RPC, with which a member checks whether data that it has set aside is a prefix
//! of its cluster's history.
//!
//! `POST /revd/terms` returns `[index,term,…]`: the last applied entry, and then the numbers of the
//! [`TermHistory`]. Every member serves it, from release 0.1.6 on.

use http::{Method, Request, StatusCode};
use revd_raft::{Index, Position, Term};
use revd_replica::term_history::{Lineage, TermHistory};
use serde_json::json;

use super::reply::{self, Reply};
use crate::handle::Handle;

const TERMS: &str = "/revd/terms";

/// How a log that ends with `entry` relates to the leader's history. `None` if that cannot be told
/// yet, and the caller should try again.
pub async fn lineage(handle: &Handle, entry: Position) -> Option<Lineage> {
    let status = handle.status();
    let (last, terms) = match status.leader {
        0 => return None,
        leader if leader == status.member_id => handle.term_history().await.ok()?,
        leader => {
            let urls = handle.routes().to(leader);
            let response = handle.peer_client().post_json(&urls, TERMS);
            let response = tokio::time::timeout(handle.request_timeout(), response).await;
            let numbers: Vec<u64> = serde_json::from_value(response.ok()?.ok()??).ok()?;
            let (&[index, term], rest) = numbers.split_first_chunk()?;
            (Position::new(Index(index), Term(term)), TermHistory::from_numbers(rest))
        }
    };
    (entry.index <= last.index).then(|| terms.lineage(last, entry))
}

/// Handles the RPC. Returns `None` if the request is for a different one.
pub(super) async fn respond<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    if request.uri().path() != TERMS || request.method() != Method::POST {
        return None;
    }
    Some(match handle.term_history().await {
        Ok((last, terms)) => {
            let numbers = [last.index.0, last.term.0].into_iter().chain(terms.numbers());
            reply::json(json!(Vec::from_iter(numbers)).to_string())
        }
        Err(_) => reply::failure(StatusCode::SERVICE_UNAVAILABLE, "the member is busy or stopping"),
    })
}
