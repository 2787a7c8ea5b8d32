//! The JSON gateway: the services as JSON over HTTP, below `/v3/`.
//!
//! ```text
//! path ──► method          JSON ──► message ──► a service ──► message ──► JSON
//!      schema                  read      LocalCall        stream     write
//! ```
//!
//! - `schema`, `descriptor`: paths and types of messages, from the .proto files. No service has a
//!   line of code here;
//! - `read`, `write`: between JSON and the bytes of messages;
//! - `requests`: the JSON values of a request that is a stream;
//! - `answers`: answers and refusals as HTTP has them;
//! - `websocket`: the same for browsers, over a websocket.
//!
//! A call goes the way of all calls: the same limits, counters, deadlines, tokens and permissions
//! hold. But no certificate tells who asks.

mod answers;
mod descriptor;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod read;
mod requests;
pub(crate) mod schema;
#[cfg(test)]
mod tests;
mod websocket;
mod write;

use std::collections::HashMap;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method as HttpMethod, Response};

use crate::grpc::{
    GRPC_TIMEOUT, LocalCall, Opening, PREFIX, Question as Requested, Services, Step,
};
use crate::http::body::{AnswerBody, BodyError, RequestBody};
use crate::http::serve::Call as Held;
use crate::limits::{self, Account, Reservation};
use crate::rpc::errors;
use crate::status::{Code, Status};
use requests::Requests;
use schema::{MessageId, Method, SCHEMA};
use write::{WriteError, Writer};

pub(crate) use answers::foreign;
pub(crate) use websocket::is_asked as is_websocket;

/// What begins the names of header fields that are for the service.
const METADATA: &str = "grpc-metadata-";

/// So many bytes of an answer are gathered. The rest of a longer one is made while it is sent.
const WHOLE: usize = 1 << 20;

/// Translating JSON takes up to this many times its size: the message, and one value unescaped and
/// decoded.
const TRANSLATION_COPIES: usize = 3;

/// How the services are reached over HTTP.
pub(crate) struct Gateway {
    /// By path, without what all paths begin with.
    routes: HashMap<&'static str, Route>,
}

/// The way to a method.
struct Route {
    method: &'static Method,
    /// How a call begins whose client sends no metadata.
    opening: Opening,
}

/// What is asked.
pub(crate) struct Question {
    pub(crate) body: RequestBody,
    /// Pays for the memory that the question and its answer take.
    pub(crate) account: Account,
    /// While this is held, a stop of the server waits for the answer.
    pub(crate) held: Option<Held>,
}

/// Whether a path belongs to the gateway.
pub(crate) fn has(path: &str) -> bool {
    inner(path).is_some()
}

/// Whether the method at a path waits for other clients, without a time limit.
pub(crate) fn is_open_ended(path: &str) -> bool {
    matches!(inner(path), Some("watch" | "lock/lock" | "election/campaign" | "election/observe"))
}

/// A path without its beginning. etcd 3.3 had another one, which clients still use.
fn inner(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

impl Gateway {
    pub(crate) fn new() -> Self {
        let routes = SCHEMA.methods.iter().flat_map(|method| {
            let opening = Opening::new(&method.name, HeaderMap::new());
            method.paths.iter().map(move |path| {
                let path = inner(path).expect("the .proto files have paths below /v3/");
                (path, Route { method, opening: opening.clone() })
            })
        });
        Self { routes: routes.collect() }
    }

    /// Answers a request. Without `services`, the member is still starting.
    pub(crate) async fn answer(
        &self,
        services: Option<&Services>,
        head: &Parts,
        question: Question,
    ) -> Response<AnswerBody> {
        match self.serve(services, head, question).await {
            Ok(answer) => answer,
            Err(status) => answers::refused(&status),
        }
    }

    async fn serve(
        &self,
        services: Option<&Services>,
        head: &Parts,
        question: Question,
    ) -> Result<Response<AnswerBody>, Status> {
        let route = self.route(head)?;
        let opening = route.opening(&head.headers)?;
        let services = services.ok_or_else(starting)?;
        if route.method.takes_stream {
            converse(services, route.method, &opening, question).await
        } else {
            ask(services, route.method, &opening, question).await
        }
    }

    fn route(&self, head: &Parts) -> Result<&Route, Status> {
        let route = inner(head.uri.path()).and_then(|path| self.routes.get(path));
        let route = route.ok_or_else(|| Status::new(Code::NotFound, "Not Found"))?;
        match head.method {
            HttpMethod::POST => Ok(route),
            _ => Err(Status::new(Code::Unimplemented, "Method Not Allowed")),
        }
    }
}

fn starting() -> Status {
    Status::new(Code::Unavailable, "the member is starting")
}

impl Route {
    /// How a call with these header fields begins.
    fn opening(&self, headers: &HeaderMap) -> Result<Opening, Status> {
        let mut metadata = HeaderMap::new();
        for (name, value) in headers {
            let name = match name.as_str().strip_prefix(METADATA) {
                Some(name) => HeaderName::from_bytes(name.as_bytes()).ok(),
                None => Some(AUTHORIZATION).filter(|known| known == name),
            };
            if let Some(name) = name {
                metadata.append(name, value.clone());
            }
        }
        let opening = match metadata.is_empty() {
            true => self.opening.clone(),
            false => Opening::new(&self.method.name, metadata),
        };
        let Some(timeout) = headers.get(GRPC_TIMEOUT) else { return Ok(opening) };
        let opening = opening.with_timeout(Some(timeout.as_bytes()));
        if opening.has_good_timeout() {
            return Ok(opening);
        }
        let timeout = String::from_utf8_lossy(timeout.as_bytes());
        Err(Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {timeout}")))
    }
}

/// The longest JSON that may still be a message of the allowed size.
fn most(services: &Services) -> usize {
    services.receive_bytes_max().saturating_mul(limits::JSON_TIMES)
}

/// Makes a message of JSON, with what gRPC puts before it.
fn framed(id: MessageId, json: &[u8], account: &Account) -> Result<Bytes, Status> {
    let mut reservation = Reservation::new(account);
    reservation.resize(TRANSLATION_COPIES * json.len()).map_err(errors::exhausted)?;
    let mut frame = Vec::with_capacity(PREFIX + json.len());
    frame.resize(PREFIX, 0);
    let read = read::message(id, json, &mut frame);
    read.map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;
    let length = u32::try_from(frame.len() - PREFIX);
    let length = length.map_err(|_| Status::new(Code::ResourceExhausted, "4 GiB are too much"))?;
    frame[1..PREFIX].copy_from_slice(&length.to_be_bytes());
    Ok(frame.into())
}

/// What a client is told if the body of its request cannot be had.
fn unread(error: BodyError) -> Status {
    match error {
        BodyError::Exhausted(exhausted) => errors::exhausted(exhausted),
        BodyError::TooLong(_) => Status::new(Code::ResourceExhausted, error.to_string()),
        BodyError::TooSlow | BodyError::Broken(_) => {
            Status::new(Code::InvalidArgument, error.to_string())
        }
    }
}

fn unwritten(error: WriteError) -> Status {
    match error {
        WriteError::Malformed => Status::internal(error.to_string()),
        WriteError::Exhausted(exhausted) => errors::exhausted(exhausted),
    }
}

/// Makes a call with one request.
async fn ask(
    services: &Services,
    method: &'static Method,
    opening: &Opening,
    question: Question,
) -> Result<Response<AnswerBody>, Status> {
    let Question { mut body, account, held } = question;
    let json = body.whole(most(services), &account).await.map_err(unread)?;
    let request = framed(method.request, &json, &account)?;
    drop(json);
    let mut call = LocalCall::begin((services, &account), opening, request, None);
    if method.answers_stream {
        return Ok(answers::stream(call, method.answer, account, held).await);
    }
    let (mut json, mut before) = (Writer::new(method.answer).charged_to(&account), PREFIX);
    loop {
        match call.next().await {
            Step::Begun => {}
            Step::Message(piece) => {
                let mut reservation = Reservation::new(&account);
                reservation.resize(piece.len()).map_err(errors::exhausted)?;
                json.add(&piece[std::mem::take(&mut before)..]).map_err(unwritten)?;
            }
            Step::Done => break,
            Step::Failed(failure) => return Err(failure.status),
        }
        if call.is_long() && json.written() > WHOLE {
            return Ok(answers::long(call, json, held));
        }
    }
    json.end().map_err(unwritten)?;
    // The transport pays for it from here on.
    Ok(answers::whole(json.take().into()))
}

/// Makes a call whose requests are a stream.
async fn converse(
    services: &Services,
    method: &'static Method,
    opening: &Opening,
    question: Question,
) -> Result<Response<AnswerBody>, Status> {
    let Question { body, account, held } = question;
    // It lasts as long as the client likes.
    drop(held);
    let mut requests = Requests::new(method.request, body, most(services), &account);
    let first = requests.next().await.transpose()?.unwrap_or_default();
    let requests: Requested = Box::pin(requests);
    let call = LocalCall::begin((services, &account), opening, first, Some(requests));
    Ok(answers::stream(call, method.answer, account, None).await)
}
