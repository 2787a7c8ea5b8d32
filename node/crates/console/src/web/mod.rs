//! HTTP: checks and routes a request, reads its body, and encodes the response.

mod affinity;
mod assets;
mod guard;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use serde_json::{Value, json};
use tonic::body::Body;

use crate::calls::{self, Context, Shared, session};
use crate::error::{Kind, Result};
use crate::host::{Host, Reservation};
use crate::wire::Arguments;

const LOGIN_BYTES_MAX: usize = 32 << 10;
const REQUEST_BYTES_MAX: usize = 8 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A request is in memory as text, as JSON, and decoded.
const REQUEST_COPIES: usize = 3;

pub(crate) async fn respond(
    shared: Arc<Shared>,
    host: Arc<dyn Host>,
    request: Request<Body>,
) -> Response<Body> {
    let instance = HeaderValue::from_str(&shared.instance).expect("it is a number");
    let mut response = route(shared, host, request).await.unwrap_or_else(|error| {
        let (kind, status) = error.kind.name_and_status();
        let text = json!({ "kind": kind, "message": error.message }).to_string();
        let mut response = with_type("application/json", text.into());
        *response.status_mut() = status;
        response
    });
    response.headers_mut().insert(affinity::INSTANCE, instance);
    guard::add_headers(response.headers_mut());
    response
}

async fn route(
    shared: Arc<Shared>,
    host: Arc<dyn Host>,
    request: Request<Body>,
) -> Result<Response<Body>> {
    let (head, body) = request.into_parts();
    guard::check_host(&head, host.is_protected())?;
    match (&head.method, head.uri.path(), head.uri.path().strip_prefix("/api/")) {
        (&Method::POST, _, Some(name)) => {
            guard::check_origin(&head)?;
            affinity::check(&head, &shared.instance)?;
            let text = call(shared, Arc::clone(&host), name, &head, body).await?.to_string();
            Ok(with_type("application/json", charged(&*host, text.into_bytes())?))
        }
        (&Method::GET, "/download", _) => match affinity::redirect(&head, &shared.instance) {
            Some(redirect) => Ok(redirect),
            None => calls::download(shared, host, affinity::parameter(&head, "ticket")).await,
        },
        (&Method::GET | &Method::HEAD, _, None) => assets::respond(&head, &*host),
        _ => Err(Kind::Denied.error("use GET for the console's pages, and POST below /api/")),
    }
}

async fn call(
    shared: Arc<Shared>,
    host: Arc<dyn Host>,
    name: &str,
    head: &Parts,
    body: Body,
) -> Result<Value> {
    let token = header(head, AUTHORIZATION).strip_prefix("Bearer ").unwrap_or_default();
    if calls::SESSION_CALLS.contains(&name) {
        let (arguments, _memory) = read(&*host, head, body, LOGIN_BYTES_MAX).await?;
        return match name {
            "log-in" => session::log_in(&shared, &*host, &arguments).await,
            _ => Ok(session::log_out(&shared, token)),
        };
    }
    let route = calls::ROUTES.iter().find(|route| route.0 == name);
    let route = route.ok_or_else(|| Kind::NotFound.error("unknown call; reload the page"))?;
    // Only an identified caller can make the member read a large body.
    let mut context = Context::identify(shared, host, token).await?;
    let (arguments, memory) = read(&*context.host, head, body, REQUEST_BYTES_MAX).await?;
    context.arguments = arguments;
    calls::run(route, context, memory).await
}

async fn read(
    host: &dyn Host,
    head: &Parts,
    body: Body,
    bytes_max: usize,
) -> Result<(Arguments, Reservation)> {
    let failed = |why: &str| Kind::Invalid.error(format!("cannot read the request: {why}"));
    let length = header(head, CONTENT_LENGTH).parse().map_err(|_| failed("it has no length"))?;
    if length > bytes_max {
        return Err(failed(&format!("it exceeds {bytes_max} bytes; use revctl")));
    }
    let memory = host.reserve(REQUEST_COPIES * length)?;
    let (mut body, mut text) = (Limited::new(body, length), Vec::with_capacity(length));
    let deadline = tokio::time::Instant::now() + REQUEST_TIMEOUT;
    loop {
        match tokio::time::timeout_at(deadline, body.frame()).await {
            Ok(Some(Ok(frame))) => text.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Ok(None) => return Ok((Arguments::parse(&text)?, memory)),
            Ok(Some(Err(error))) => return Err(failed(&error.to_string())),
            Err(_) => return Err(failed("it has timed out")),
        }
    }
}

/// Empty if the header is missing.
fn header(head: &Parts, name: HeaderName) -> &str {
    head.headers.get(name).map_or("", |value| value.to_str().unwrap_or("?"))
}

fn with_type(content_type: &'static str, body: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(body)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Charges the bytes to the connection until they are sent.
fn charged(host: &dyn Host, bytes: Vec<u8>) -> Result<Bytes> {
    struct Charged {
        bytes: Box<[u8]>,
        _memory: Reservation,
    }
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Ok(Bytes::from_owner(Charged { _memory: host.reserve(bytes.len())?, bytes: bytes.into() }))
}
