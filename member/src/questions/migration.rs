//! A member's report on its part in a live migration.
//!
//! The response to `POST /revd/migration` is a JSON object that the server around the member
//! defines. It is 404 if there is no such server, and at members of earlier releases.

use std::sync::{Arc, OnceLock};

use http::{Method, Request};
use serde_json::Value;

use super::AskError;
use super::reply::{self, Reply};
use crate::driver::Handle;

const PATH: &str = "/revd/migration";

/// Makes this member's report; `None` once the server has stopped.
pub(super) type Reporter = Arc<OnceLock<Box<dyn Fn() -> Option<Value> + Send + Sync>>>;

/// Sets the function that makes this member's report. Only the first call has an effect. The member
/// keeps the function, so the function must not keep the member.
pub fn serve(handle: &Handle, report: impl Fn() -> Option<Value> + Send + Sync + 'static) {
    handle.calls().migration.get_or_init(|| Box::new(report));
}

/// The report of another member; `None` if it makes none.
///
/// # Errors
/// [`AskError`].
pub async fn request(handle: &Handle, member: u64) -> Result<Option<Value>, AskError> {
    handle.calls().ask(&handle.ways().to(member), PATH).await
}

/// `None` if the request is a different one, or if there is no report.
pub(super) fn respond<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    if request.uri().path() != PATH || request.method() != Method::POST {
        return None;
    }
    Some(reply::json(handle.calls().migration.get()?()?.to_string()))
}
