//! The `/v2/keys` endpoint: reads, writes and watches.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use revd_member::CallError;
use revd_member::memory::MemoryGuard;
use revd_member::moment;
use revd_member::peer_rpc::{entries, reply};
use revd_replica::entry::Tag;
use revd_replica::v2::{
    ANCESTOR_BYTES_MAX, Action, Change, Delete, Done, Expected, Operation, Path, Refused, Rule,
    Shown, Watch, WatchOptions, Write,
};
use revd_replica::{Caller, Command, Rejected, Response as Applied};
use tokio_stream::Stream;

use super::callers::{self, INSUFFICIENT_CREDENTIALS};
use super::form::{Malformed, Parameters};
use super::{BODY_BYTES_MAX, HttpResponse, json, not_allowed};
use crate::errors;
use crate::limits::{Account, Charge};
use crate::services::checks::ServiceContext;
use crate::services::writes;
use crate::transport::body::{BodyAborted, RequestBody, ResponseBody};
use crate::transport::request::HttpRequest;

/// The header that carries the v2 store's index.
pub(super) const INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The v2 error codes that do not come from the store.
const UNAUTHORIZED: u16 = 110;
const INVALID_FIELD: u16 = 209;
const INTERNAL: u16 = 300;

/// Handles a request for `key`.
pub(super) async fn handle(
    context: &ServiceContext,
    request: HttpRequest,
    key: &[u8],
) -> HttpResponse {
    let method = request.head.method.clone();
    let is_read = matches!(method, Method::GET | Method::HEAD);
    if !is_read && !matches!(method, Method::PUT | Method::POST | Method::DELETE) {
        return not_allowed("HEAD,GET,PUT,POST,DELETE");
    }
    let HttpRequest { head, mut body, account, held, .. } = request;
    let has_form =
        matches!(method, Method::PUT | Method::POST) && is_form(head.headers.get(CONTENT_TYPE));
    let form = match has_form {
        true => body.read_to_end(BODY_BYTES_MAX, &account).await,
        false => Ok(Bytes::new()),
    };
    let parameters =
        form.map_err(|why| Malformed { code: 210, cause: why.to_string() }).and_then(|form| {
            Parameters::read(&method, head.uri.query().unwrap_or_default().as_bytes(), &form)
        });
    let parameters = match parameters {
        Ok(parameters) => parameters,
        Err(Malformed { code, cause }) => return failed(code, cause.as_bytes(), 0),
    };
    if parameters.is_quorum
        && is_read
        && !parameters.is_wait
        && let Err(error) = context.member.ensure_linearizable().await
    {
        return call_failed(error);
    }
    // Authorize against the users and roles from the same snapshot as the keys.
    let snapshot = context.member.v2().read();
    let Ok(caller) = callers::authorize(context, &account, &head.headers, &snapshot.auth).await
    else {
        return unauthorized();
    };
    let path = Path::read(key);
    if parameters.is_wait {
        drop(held);
        return watch(context, &parameters, path, &snapshot, body);
    }
    if is_read {
        return get(context, &parameters, &path, &snapshot);
    }
    let operation = operation(&method, path, &parameters);
    let charge = match admit_directories(&operation, &snapshot, &account) {
        Ok(charge) => charge,
        Err((code, cause)) => return failed(code, cause.as_bytes(), 0),
    };
    let bytes = key.len() + parameters.value.len() + parameters.prev_value.len();
    let written = async {
        let done = propose(context, &account, &caller, &snapshot, operation, bytes).await;
        written(context, done, !parameters.no_value_on_success)
    };
    MemoryGuard::with_current(charge).scope(written).await
}

/// Limits the parent directories that a write may create, and charges their memory until they are
/// written. Each is stored with its full path, so their total size is quadratic in the depth. An
/// error holds the v2 error code and cause.
fn admit_directories(
    operation: &Operation,
    snapshot: &Shown,
    account: &Account,
) -> Result<Option<Charge>, (u16, String)> {
    let Some(path) = operation.created_path() else { return Ok(None) };
    let bytes = path.ancestor_bytes();
    // An existing directory stays writable even if it exceeds the limit.
    if bytes > ANCESTOR_BYTES_MAX && !snapshot.state.has_parent(&path) {
        let cause = format!(
            "the key is too deep: the paths of its parent directories total {bytes} bytes, and \
             the limit is {ANCESTOR_BYTES_MAX}; use fewer levels or shorter names"
        );
        return Err((INVALID_FIELD, cause));
    }
    let charge = account.charge(bytes).map_err(errors::exhausted);
    charge.map(Some).map_err(|status| (INTERNAL, status.message().to_owned()))
}

/// Whether the body is a URL-encoded form. Any other body is ignored.
fn is_form(content_type: Option<&HeaderValue>) -> bool {
    let text = content_type.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let kind = text.split(';').next().unwrap_or_default().trim();
    kind.eq_ignore_ascii_case("application/x-www-form-urlencoded")
}

/// Converts a write request to a store operation.
fn operation(method: &Method, path: Path, parameters: &Parameters) -> Operation {
    let Parameters { prev_value, prev_index, is_dir, is_recursive, is_refresh, .. } =
        parameters.clone();
    let expected = (prev_index > 0 || !prev_value.is_empty())
        .then_some(Expected { value: prev_value, index: prev_index });
    if method == Method::DELETE {
        return Operation::Delete(Delete { path, is_dir, is_recursive, expected });
    }
    let rule = match (parameters.prev_exist, expected) {
        _ if method == Method::POST => Rule::InOrder,
        (Some(false), _) => Rule::Absent,
        (_, Some(expected)) => Rule::Same(expected),
        (Some(true), None) => Rule::Present,
        (None, None) => Rule::Any,
    };
    let expires = parameters.ttl.and_then(|ttl| moment().after(ttl));
    let value = parameters.value.clone();
    Operation::Write(Write { path, value, is_dir, expires, is_refresh, rule })
}

/// The response to a write.
fn written(
    context: &ServiceContext,
    done: Result<Result<Done, Refused>, HttpResponse>,
    has_nodes: bool,
) -> HttpResponse {
    match done {
        Ok(Ok(Done { event: Some(event), index })) => {
            let is_new = event.action == Action::Create
                || (event.action == Action::Set && event.previous.is_none());
            let is_removal = matches!(event.action, Action::Delete | Action::CompareAndDelete);
            let mut response =
                success(context, index, body(json::event(&event, has_nodes || is_removal)));
            if is_new {
                *response.status_mut() = StatusCode::CREATED;
            }
            response
        }
        Ok(Ok(Done { event: None, index })) => {
            failed(INTERNAL, b"the write produced no event", index)
        }
        Ok(Err(error)) => store_error(&error),
        Err(response) => response,
    }
}

/// Proposes a change of about `bytes` to the v2 store, and waits until it is applied.
pub(super) async fn propose(
    context: &ServiceContext,
    account: &Account,
    caller: &Caller,
    snapshot: &Shown,
    operation: Operation,
    bytes: usize,
) -> Result<Result<Done, Refused>, HttpResponse> {
    if snapshot.state.is_untouched() {
        let ready = entries::check_tag(&context.member, Tag::V2).await;
        ready.map_err(|unready| failed(INTERNAL, unready.to_string().as_bytes(), 0))?;
    }
    let command = Command::V2(Box::new(Change { at: moment(), operation }));
    let mut account = account.clone();
    account.identify(caller);
    let write = writes::Write { account: &account, caller, command, bytes };
    let written = context.writes.submit(write, None).await;
    let (applied, _) = written.map_err(|error| call_failed(error.into()))?;
    match applied.response {
        Applied::V2(done) => Ok(done),
        _ => Err(failed(INTERNAL, errors::misanswered().message().as_bytes(), 0)),
    }
}

fn get(
    context: &ServiceContext,
    parameters: &Parameters,
    path: &Path,
    snapshot: &Shown,
) -> HttpResponse {
    let found = snapshot.state.find(path);
    context.member.v2().counts().got(found.is_ok());
    let node = match found {
        Ok(node) => node.clone(),
        Err(error) => return store_error(&error),
    };
    let listing = snapshot.state.list(path, parameters.is_recursive);
    success(
        context,
        snapshot.state.index(),
        body(json::ListingJson::new(node, listing, moment()).flatten()),
    )
}

/// A body that is streamed if it has more than one piece.
fn body(chunks: impl Iterator<Item = Vec<u8>> + Send + 'static) -> ResponseBody {
    let mut chunks = chunks.peekable();
    let first = chunks.next().unwrap_or_default();
    if chunks.peek().is_none() {
        return ResponseBody::from(http_body_util::Full::from(first));
    }
    let chunks = std::iter::once(first).chain(chunks).map(|chunk| Ok(chunk.into()));
    ResponseBody::stream(tokio_stream::iter(chunks))
}

fn watch(
    context: &ServiceContext,
    parameters: &Parameters,
    path: Path,
    snapshot: &Shown,
    body: RequestBody,
) -> HttpResponse {
    let Parameters { is_recursive, is_stream, wait_index: from, .. } = *parameters;
    let options = WatchOptions { path, is_recursive, from, is_stream };
    match context.member.v2().watch(options, snapshot) {
        Ok(watch) => {
            let index = watch.index();
            success(
                context,
                index,
                ResponseBody::stream(Events { watch, body, line: json::LazyJson::default() }),
            )
        }
        Err(error) => store_error(&error),
    }
}

/// The response body of a watch: one line per event.
struct Events {
    watch: Watch,
    body: RequestBody,
    /// The rest of the event that is being sent.
    line: json::LazyJson,
}

impl Stream for Events {
    type Item = Result<Bytes, BodyAborted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // A client disconnect is detected only by reading the request body.
        while !self.body.is_over() {
            match self.body.poll_next(cx) {
                Poll::Ready(Some(Ok(_))) => {}
                Poll::Ready(Some(Err(_))) => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        if self.line.is_done() {
            let Some(event) = ready!(self.watch.poll_next(cx)) else { return Poll::Ready(None) };
            self.line = json::event(&event, true);
        }
        Poll::Ready(self.line.next().map(|chunk| Ok(chunk.into())))
    }
}

/// A 200 response with etcd's index and term headers.
fn success(context: &ServiceContext, index: u64, body: ResponseBody) -> HttpResponse {
    let status = context.member.status();
    let mut response = HttpResponse::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(INDEX, index.into());
    headers.insert(RAFT_INDEX, status.commit.into());
    headers.insert(RAFT_TERM, status.raft_term.into());
    response
}

/// The HTTP status and etcd's message for a v2 error code.
const fn status_and_message(code: u16) -> (StatusCode, &'static str) {
    match code {
        100 => (StatusCode::NOT_FOUND, "Key not found"),
        101 => (StatusCode::PRECONDITION_FAILED, "Compare failed"),
        102 => (StatusCode::FORBIDDEN, "Not a file"),
        104 => (StatusCode::BAD_REQUEST, "Not a directory"),
        105 => (StatusCode::PRECONDITION_FAILED, "Key already exists"),
        107 => (StatusCode::BAD_REQUEST, "Root is read only"),
        108 => (StatusCode::FORBIDDEN, "Directory not empty"),
        UNAUTHORIZED => (StatusCode::UNAUTHORIZED, "The request requires user authentication"),
        201 => (StatusCode::BAD_REQUEST, "PrevValue is Required in POST form"),
        202 => (StatusCode::BAD_REQUEST, "The given TTL in POST form is not a number"),
        203 => (StatusCode::BAD_REQUEST, "The given index in POST form is not a number"),
        INVALID_FIELD => (StatusCode::BAD_REQUEST, "Invalid field"),
        210 => (StatusCode::BAD_REQUEST, "Invalid POST form"),
        211 => (StatusCode::BAD_REQUEST, "Value provided on refresh"),
        212 => (StatusCode::BAD_REQUEST, "A TTL must be provided on refresh"),
        401 => (StatusCode::BAD_REQUEST, "The event in requested index is outdated and cleared"),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "Raft Internal Error"),
    }
}

pub(super) fn store_error(error: &Refused) -> HttpResponse {
    failed(error.reason as u16, &error.cause, error.index)
}

fn failed(code: u16, cause: &[u8], index: u64) -> HttpResponse {
    let (status, message) = status_and_message(code);
    let mut response = reply::json(json::error(code, message, cause, index));
    *response.status_mut() = status;
    response.headers_mut().insert(INDEX, index.into());
    response.map(ResponseBody::from)
}

fn unauthorized() -> HttpResponse {
    failed(UNAUTHORIZED, INSUFFICIENT_CREDENTIALS.as_bytes(), 0)
}

/// The response to a failed proposal or read barrier. A failed proposal may still be applied.
fn call_failed(error: CallError) -> HttpResponse {
    if matches!(error, CallError::Rejected(Rejected::Auth(_))) {
        return unauthorized();
    }
    failed(INTERNAL, errors::call_failed(error).message().as_bytes(), 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use revd_replica::v2::Reason;

    #[test]
    fn every_store_error_is_a_client_error() {
        let reasons = [
            Reason::NotFound,
            Reason::CompareFailed,
            Reason::NotFile,
            Reason::NotDirectory,
            Reason::Exists,
            Reason::Root,
            Reason::NotEmpty,
            Reason::Cleared,
        ];
        for reason in reasons {
            assert!(status_and_message(reason as u16).0.is_client_error(), "{reason:?}");
        }
    }

    #[test]
    fn only_forms_are_read() {
        let is_read = |text| is_form(Some(&HeaderValue::from_static(text)));
        assert!(is_read("application/x-www-form-urlencoded"));
        assert!(is_read("Application/X-WWW-Form-Urlencoded ; charset=utf-8"));
        assert!(!is_read("application/json") && !is_read("") && !is_form(None));
    }
}
