//! The `/v2/members` and `/v2/machines` endpoints: cluster membership.
//!
//! Changes are delegated to the v3 Cluster service, which validates them.

use std::sync::Arc;

use crate::transport::reply;
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use revd_api::etcdserverpb as pb;
use revd_replica::{Caller, Member};
use serde_json::Value;

use super::{HttpResponse, callers, json, message, not_allowed};
use crate::auth::{AccessLevel, MethodInfo};
use crate::errors::EtcdError;
use crate::grpc::call::Call;
use crate::services::ServiceSet;
use crate::services::checks::ServiceContext;
use crate::status::Status;
use crate::transport::body::ResponseBody;
use crate::transport::request::HttpRequest;

static ADD: MethodInfo = MethodInfo { name: "MemberAdd", level: AccessLevel::Admin };
static UPDATE: MethodInfo = MethodInfo { name: "MemberUpdate", level: AccessLevel::Admin };
static REMOVE: MethodInfo = MethodInfo { name: "MemberRemove", level: AccessLevel::Admin };

const JSON: &str = "application/json";

/// Handles `/v2/machines`, which lists the client URLs of all members.
pub(super) async fn machines(context: &ServiceContext, request: &HttpRequest) -> HttpResponse {
    if !matches!(request.head.method, Method::GET | Method::HEAD) {
        return not_allowed("GET,HEAD");
    }
    if let Err(response) = callers::admit(context, &request.account, &request.head.headers).await {
        return response;
    }
    let members = context.member.members();
    let mut urls: Vec<&str> =
        members.iter().flat_map(|member| &member.client_urls).map(|url| &**url).collect();
    urls.sort_unstable();
    reply::text(urls.join(", ")).map(ResponseBody::from)
}

pub(super) async fn handle(services: &ServiceSet, request: HttpRequest, id: &[u8]) -> HttpResponse {
    let (context, method) = (&services.context, request.head.method.clone());
    let caller = match callers::admit(context, &request.account, &request.head.headers).await {
        Ok(caller) => caller,
        Err(response) => return response,
    };
    let id = String::from_utf8_lossy(id.strip_prefix(b"/").unwrap_or(id)).into_owned();
    match (method, &*id) {
        (Method::GET, "") => list(context),
        (Method::GET, "leader") => leader(context),
        (Method::GET, _) => message(StatusCode::NOT_FOUND, "Not found"),
        (Method::POST, _) => add(services, request, caller).await,
        (Method::PUT | Method::DELETE, "") => {
            reply::failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed")
                .map(ResponseBody::from)
        }
        (Method::PUT, id) => update(services, request, caller, id).await,
        (Method::DELETE, id) => remove(services, request, caller, id).await,
        _ => not_allowed("GET,POST,DELETE,PUT"),
    }
}

fn write(out: &mut Vec<u8>, member: &Member) {
    out.extend(format!("{{\"id\":\"{:x}\",\"name\":", member.id).into_bytes());
    json::text(out, member.name.as_bytes());
    for (name, urls) in [("peerURLs", &member.peer_urls), ("clientURLs", &member.client_urls)] {
        out.extend(format!(",\"{name}\":[").into_bytes());
        for (at, url) in urls.iter().enumerate() {
            out.extend((at > 0).then_some(b','));
            json::text(out, url.as_bytes());
        }
        out.push(b']');
    }
    out.push(b'}');
}

fn list(context: &ServiceContext) -> HttpResponse {
    let mut out = b"{\"members\":[".to_vec();
    for (at, member) in context.member.members().iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        write(&mut out, member);
    }
    out.extend(b"]}\n");
    reply::json(out).map(ResponseBody::from)
}

fn member_response(member: &Member, status: StatusCode) -> HttpResponse {
    let mut out = Vec::new();
    write(&mut out, member);
    out.push(b'\n');
    let mut response = reply::json(out);
    *response.status_mut() = status;
    response.map(ResponseBody::from)
}

fn leader(context: &ServiceContext) -> HttpResponse {
    let leader = context.member.status().leader;
    match context.member.members().iter().find(|member| member.id == leader) {
        Some(member) => member_response(member, StatusCode::OK),
        None => message(StatusCode::SERVICE_UNAVAILABLE, "During election"),
    }
}

/// Builds an in-process call to a v3 service.
fn call<T>(
    request: T,
    caller: Caller,
    method: &'static MethodInfo,
    origin: &HttpRequest,
) -> Call<T> {
    Call {
        message: request,
        identity: Ok(caller).into(),
        method,
        identity_source: None,
        deadline: None,
        metadata: Arc::default(),
        account: origin.account.clone(),
        observer: None,
    }
}

/// The maximum size of a JSON body with peer URLs. Its parsed form can be 40 times as large.
const MEMBER_BODY_BYTES_MAX: usize = 64 << 10;

/// Parses and validates the peer URLs in a request body.
async fn peer_urls(request: &mut HttpRequest) -> Result<Vec<String>, HttpResponse> {
    let bad = |text: &str| message(StatusCode::BAD_REQUEST, text);
    let kind = request.head.headers.get(CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if kind.split(';').next().unwrap_or_default().trim() != JSON {
        let text = format!("Bad Content-Type {kind}, accept {JSON}");
        return Err(message(StatusCode::UNSUPPORTED_MEDIA_TYPE, &text));
    }
    let body = request.body.read_to_end(MEMBER_BODY_BYTES_MAX, &request.account).await;
    let body = body.map_err(|error| bad(&error.to_string()))?;
    let body: Value = serde_json::from_slice(&body).map_err(|error| bad(&error.to_string()))?;
    let urls = body["peerURLs"].as_array().map(Vec::as_slice).unwrap_or_default();
    let urls: Option<Vec<String>> =
        urls.iter().map(|url| url.as_str().map(str::to_owned)).collect();
    let urls = urls.ok_or_else(|| bad("peerURLs must be a list of strings"))?;
    match url_error(&urls) {
        None => Ok(urls),
        Some(url_error) => Err(bad(&url_error)),
    }
}

/// etcd's error message for these peer URLs, if they are invalid.
fn url_error(urls: &[String]) -> Option<String> {
    if urls.is_empty() {
        return Some("no valid URLs given".to_owned());
    }
    let has_scheme = |url: &&String| {
        let scheme = url.split_once("://").map(|(scheme, _)| scheme);
        scheme.is_some_and(|scheme| ["http", "https", "unix", "unixs"].contains(&scheme))
    };
    let bad = urls.iter().find(|url| !has_scheme(url))?;
    Some(format!("URL scheme must be http, https, unix, or unixs: {bad}"))
}

async fn add(services: &ServiceSet, mut request: HttpRequest, caller: Caller) -> HttpResponse {
    let peer_urls = match peer_urls(&mut request).await {
        Ok(urls) => urls,
        Err(response) => return response,
    };
    let message = pb::MemberAddRequest { peer_urls, is_learner: false };
    let added = services.cluster.member_add(call(message, caller, &ADD, &request)).await;
    match added.map(|added| added.member.unwrap_or_default()) {
        Ok(member) => member_response(&member.into(), StatusCode::CREATED),
        Err(status) => error_response(&services.context, &status, ""),
    }
}

async fn update(
    services: &ServiceSet,
    mut request: HttpRequest,
    caller: Caller,
    id: &str,
) -> HttpResponse {
    let Ok(number) = u64::from_str_radix(id, 16) else { return no_such_member(id) };
    let peer_urls = match peer_urls(&mut request).await {
        Ok(urls) => urls,
        Err(response) => return response,
    };
    let message = pb::MemberUpdateRequest { id: number, peer_urls };
    match services.cluster.member_update(call(message, caller, &UPDATE, &request)).await {
        Ok(_) => no_content(),
        Err(status) => error_response(&services.context, &status, id),
    }
}

async fn remove(
    services: &ServiceSet,
    request: HttpRequest,
    caller: Caller,
    id: &str,
) -> HttpResponse {
    let Ok(number) = u64::from_str_radix(id, 16) else { return no_such_member(id) };
    let message = pb::MemberRemoveRequest { id: number };
    match services.cluster.member_remove(call(message, caller, &REMOVE, &request)).await {
        Ok(_) => no_content(),
        Err(status) => error_response(&services.context, &status, id),
    }
}

fn no_content() -> HttpResponse {
    let mut response = HttpResponse::new(ResponseBody::from(http_body_util::Full::default()));
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

fn no_such_member(id: &str) -> HttpResponse {
    message(StatusCode::NOT_FOUND, &format!("No such member: {id}"))
}

/// Converts an error of the Cluster service to a v2 response.
fn error_response(context: &ServiceContext, status: &Status, id: &str) -> HttpResponse {
    let is = |error: EtcdError| status.message() == error.text();
    let was_removed = || {
        let id = u64::from_str_radix(id, 16).unwrap_or_default();
        context.member.removed().binary_search(&id).is_ok()
    };
    if is(EtcdError::MemberNotFound) && was_removed() {
        return message(StatusCode::GONE, &format!("Member permanently removed: {id}"));
    }
    match () {
        () if is(EtcdError::MemberNotFound) => no_such_member(id),
        () if is(EtcdError::PeerUrlExists) => {
            message(StatusCode::CONFLICT, "membership: peerURL exists")
        }
        () if is(EtcdError::MemberExists) => message(StatusCode::CONFLICT, "membership: ID exists"),
        () if is(EtcdError::MemberBadUrls) => message(StatusCode::BAD_REQUEST, status.message()),
        () => message(StatusCode::INTERNAL_SERVER_ERROR, status.message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_written_in_etcds_format() {
        let member = Member {
            id: 0x84af,
            peer_urls: vec!["http://a:1".to_owned(), "http://b:1".to_owned()],
            ..Member::default()
        };
        let mut out = Vec::new();
        write(&mut out, &member);
        let expected =
            r#"{"id":"84af","name":"","peerURLs":["http://a:1","http://b:1"],"clientURLs":[]}"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn invalid_peer_urls_get_etcds_messages() {
        let urls = |urls: &[&str]| {
            url_error(&urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>())
        };
        assert_eq!(urls(&[]).unwrap(), "no valid URLs given");
        let text = "URL scheme must be http, https, unix, or unixs: bad";
        assert_eq!(urls(&["http://a:1", "bad"]).unwrap(), text);
        assert_eq!(urls(&["http://a:1"]), None);
    }
}
