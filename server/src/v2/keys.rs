//! `/v2/keys`: reads, writes and watches.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use revd_member::CallError;
use revd_member::driver::v2::moment;
use revd_member::memory::MemoryGuard;
use revd_member::questions::{entries, reply};
use revd_replica::entry::Kind;
use revd_replica::v2::{
    ANCESTOR_BYTES_MAX, Action, Change, Delete, Done, Expected, Operation, Path, Refused, Rule,
    Shown, Watch, WatchOptions, Write,
};
use revd_replica::{Answer as Applied, Caller, Command, Rejected};
use tokio_stream::Stream;

use super::callers::{self, INSUFFICIENT};
use super::form::{Asked, Malformed};
use super::{Answer, BODY_BYTES_MAX, json, not_allowed};
use crate::http::body::{AnswerBody, BreaksOff, RequestBody};
use crate::http::door::PageRequest;
use crate::limits::{Account, Charge};
use crate::rpc::checks::Door;
use crate::rpc::errors;

/// The index of the store.
pub(super) const INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// Codes of errors that do not come from the store.
const UNAUTHORIZED: u16 = 110;
const INVALID_FIELD: u16 = 209;
const INTERNAL: u16 = 300;

/// Answers a request about the key that a path names.
pub(super) async fn answer(door: &Door, request: PageRequest, key: &[u8]) -> Answer {
    let method = request.head.method.clone();
    let is_read = matches!(method, Method::GET | Method::HEAD);
    if !is_read && !matches!(method, Method::PUT | Method::POST | Method::DELETE) {
        return not_allowed("HEAD,GET,PUT,POST,DELETE");
    }
    let PageRequest { head, mut body, account, held, .. } = request;
    let has_form =
        matches!(method, Method::PUT | Method::POST) && is_form(head.headers.get(CONTENT_TYPE));
    let form = match has_form {
        true => body.whole(BODY_BYTES_MAX, &account).await,
        false => Ok(Bytes::new()),
    };
    let asked =
        form.map_err(|why| Malformed { code: 210, cause: why.to_string() }).and_then(|form| {
            Asked::read(&method, head.uri.query().unwrap_or_default().as_bytes(), &form)
        });
    let asked = match asked {
        Ok(asked) => asked,
        Err(Malformed { code, cause }) => return failed(code, cause.as_bytes(), 0),
    };
    if asked.is_quorum
        && is_read
        && !asked.is_wait
        && let Err(error) = door.member.newest().await
    {
        return undone(error);
    }
    // Callers are judged with the users and roles that belong to the keys that are read.
    let shown = door.member.v2().read();
    let Ok(caller) = callers::judge(door, &account, &head.headers, &shown.auth).await else {
        return unauthorized();
    };
    let path = Path::read(key);
    if asked.is_wait {
        drop(held);
        return watch(door, &asked, path, &shown, body);
    }
    if is_read {
        return get(door, &asked, &path, &shown);
    }
    let operation = operation(&method, path, &asked);
    let charge = match admit_directories(&operation, &shown, &account) {
        Ok(charge) => charge,
        Err((code, cause)) => return failed(code, cause.as_bytes(), 0),
    };
    let written = write(door, &caller, &shown, operation, !asked.no_value_on_success);
    MemoryGuard::with_current(charge).scope(written).await
}

/// Limits the directories that a write may create, and charges the memory that they take until they
/// are written. Each is stored with its whole path, so they grow with the square of the depth. An
/// error is the code and the cause of the response.
fn admit_directories(
    operation: &Operation,
    shown: &Shown,
    account: &Account,
) -> Result<Option<Charge>, (u16, String)> {
    let Some(path) = operation.created_path() else { return Ok(None) };
    let bytes = path.ancestor_bytes();
    // Directories that are deeper and exist already stay writable.
    if bytes > ANCESTOR_BYTES_MAX && !shown.state.has_parent(&path) {
        let cause = format!(
            "the key is too deep: the paths of its directories have {bytes} bytes in total, and \
             may have {ANCESTOR_BYTES_MAX}; use fewer levels or shorter names"
        );
        return Err((INVALID_FIELD, cause));
    }
    let charge = account.charge(bytes).map_err(errors::exhausted);
    charge.map(Some).map_err(|status| (INTERNAL, status.message().to_owned()))
}

/// Whether the body is a form. Any other body is not looked at.
fn is_form(content_type: Option<&HeaderValue>) -> bool {
    let text = content_type.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let kind = text.split(';').next().unwrap_or_default().trim();
    kind.eq_ignore_ascii_case("application/x-www-form-urlencoded")
}

/// What a request asks the store to do.
fn operation(method: &Method, path: Path, asked: &Asked) -> Operation {
    let Asked { prev_value, prev_index, is_dir, is_recursive, is_refresh, .. } = asked.clone();
    let expected = (prev_index > 0 || !prev_value.is_empty())
        .then_some(Expected { value: prev_value, index: prev_index });
    if method == Method::DELETE {
        return Operation::Delete(Delete { path, is_dir, is_recursive, expected });
    }
    let rule = match (asked.prev_exist, expected) {
        _ if method == Method::POST => Rule::InOrder,
        (Some(false), _) => Rule::Absent,
        (_, Some(expected)) => Rule::Same(expected),
        (Some(true), None) => Rule::Present,
        (None, None) => Rule::Any,
    };
    let expires = asked.ttl.and_then(|ttl| moment().after(ttl));
    let value = asked.value.clone();
    Operation::Write(Write { path, value, is_dir, expires, is_refresh, rule })
}

async fn write(
    door: &Door,
    caller: &Caller,
    shown: &Shown,
    operation: Operation,
    has_nodes: bool,
) -> Answer {
    match propose(door, caller, shown, operation).await {
        Ok(Ok(Done { event: Some(event), index })) => {
            let is_new = event.action == Action::Create
                || (event.action == Action::Set && event.previous.is_none());
            let is_removal = matches!(event.action, Action::Delete | Action::CompareAndDelete);
            let mut answer = line(door, index, body(json::event(&event, has_nodes || is_removal)));
            if is_new {
                *answer.status_mut() = StatusCode::CREATED;
            }
            answer
        }
        Ok(Ok(Done { event: None, index })) => failed(INTERNAL, b"there was no event", index),
        Ok(Err(refused)) => self::refused(&refused),
        Err(answer) => answer,
    }
}

/// Has the cluster make a change.
pub(super) async fn propose(
    door: &Door,
    caller: &Caller,
    shown: &Shown,
    operation: Operation,
) -> Result<Result<Done, Refused>, Answer> {
    if shown.state.is_untouched() {
        let ready = entries::check(&door.member, Kind::V2).await;
        ready.map_err(|unready| failed(INTERNAL, unready.to_string().as_bytes(), 0))?;
    }
    let command = Command::V2(Box::new(Change { at: moment(), operation }));
    let applied = door.member.propose_for(caller, command).await.map_err(undone)?;
    match applied.answer {
        Applied::V2(done) => Ok(done),
        _ => Err(failed(INTERNAL, errors::misanswered().message().as_bytes(), 0)),
    }
}

fn get(door: &Door, asked: &Asked, path: &Path, shown: &Shown) -> Answer {
    let found = shown.state.find(path);
    door.member.v2().counts().got(found.is_ok());
    let node = match found {
        Ok(node) => node.clone(),
        Err(refused) => return self::refused(&refused),
    };
    let listing = shown.state.list(path, asked.is_recursive);
    line(door, shown.state.index(), body(json::Found::new(node, listing, moment()).flatten()))
}

/// A body that is streamed if it has more than one piece.
fn body(pieces: impl Iterator<Item = Vec<u8>> + Send + 'static) -> AnswerBody {
    let mut pieces = pieces.peekable();
    let first = pieces.next().unwrap_or_default();
    if pieces.peek().is_none() {
        return AnswerBody::from(http_body_util::Full::from(first));
    }
    let pieces = std::iter::once(first).chain(pieces).map(|piece| Ok(piece.into()));
    AnswerBody::stream(tokio_stream::iter(pieces))
}

fn watch(door: &Door, asked: &Asked, path: Path, shown: &Shown, body: RequestBody) -> Answer {
    let Asked { is_recursive, is_stream, wait_index: from, .. } = *asked;
    let options = WatchOptions { path, is_recursive, from, is_stream };
    match door.member.v2().watch(options, shown) {
        Ok(watch) => {
            let index = watch.index();
            line(
                door,
                index,
                AnswerBody::stream(Events { watch, body, line: json::Draft::default() }),
            )
        }
        Err(refused) => self::refused(&refused),
    }
}

/// The answer to a watch: a line for each event.
struct Events {
    watch: Watch,
    body: RequestBody,
    /// The rest of the event that is being sent.
    line: json::Draft,
}

impl Stream for Events {
    type Item = Result<Bytes, BreaksOff>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Whether the client has gone is known only while somebody reads from it.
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
        Poll::Ready(self.line.next().map(|piece| Ok(piece.into())))
    }
}

/// A success.
fn line(door: &Door, index: u64, body: AnswerBody) -> Answer {
    let status = door.member.status();
    let mut answer = Answer::new(body);
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(INDEX, index.into());
    headers.insert(RAFT_INDEX, status.commit.into());
    headers.insert(RAFT_TERM, status.raft_term.into());
    answer
}

/// The status and the message of an error.
const fn words(code: u16) -> (StatusCode, &'static str) {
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

pub(super) fn refused(refused: &Refused) -> Answer {
    failed(refused.reason as u16, &refused.cause, refused.index)
}

fn failed(code: u16, cause: &[u8], index: u64) -> Answer {
    let (status, message) = words(code);
    let mut answer = reply::json(json::error(code, message, cause, index));
    *answer.status_mut() = status;
    answer.headers_mut().insert(INDEX, index.into());
    answer.map(AnswerBody::from)
}

fn unauthorized() -> Answer {
    failed(UNAUTHORIZED, INSUFFICIENT.as_bytes(), 0)
}

/// The cluster has not done what was asked for, or it is unknown whether it has.
fn undone(error: CallError) -> Answer {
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
    fn every_refusal_of_the_store_has_words() {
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
            assert!(words(reason as u16).0.is_client_error(), "{reason:?}");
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
