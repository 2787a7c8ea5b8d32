//! `/v2/members` and `/v2/machines`: the members of the cluster. Changes go through the service of
//! the v3 API, which has the checks for them.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use revd_api::etcdserverpb as pb;
use revd_member::questions::reply;
use revd_replica::{Caller, Member};
use serde_json::Value;

use super::{Answer, callers, json, message, not_allowed};
use crate::auth::{Called, Level};
use crate::call::Call;
use crate::http::body::AnswerBody;
use crate::http::door::PageRequest;
use crate::rpc::All;
use crate::rpc::checks::Door;
use crate::rpc::errors::Refusal;
use crate::status::Status;

static ADD: Called = Called { name: "MemberAdd", level: Level::Admin };
static UPDATE: Called = Called { name: "MemberUpdate", level: Level::Admin };
static REMOVE: Called = Called { name: "MemberRemove", level: Level::Admin };

const JSON: &str = "application/json";

/// The client URLs of all members.
pub(super) async fn machines(door: &Door, request: &PageRequest) -> Answer {
    if !matches!(request.head.method, Method::GET | Method::HEAD) {
        return not_allowed("GET,HEAD");
    }
    if let Err(refused) = callers::admit(door, &request.account, &request.head.headers).await {
        return refused;
    }
    let members = door.member.members();
    let mut urls: Vec<&str> =
        members.iter().flat_map(|member| &member.client_urls).map(|url| &**url).collect();
    urls.sort_unstable();
    reply::text(urls.join(", ")).map(AnswerBody::from)
}

pub(super) async fn answer(all: &All, request: PageRequest, id: &[u8]) -> Answer {
    let (door, method) = (&all.door, request.head.method.clone());
    let caller = match callers::admit(door, &request.account, &request.head.headers).await {
        Ok(caller) => caller,
        Err(refused) => return refused,
    };
    let id = String::from_utf8_lossy(id.strip_prefix(b"/").unwrap_or(id)).into_owned();
    match (method, &*id) {
        (Method::GET, "") => list(door),
        (Method::GET, "leader") => leader(door),
        (Method::GET, _) => message(StatusCode::NOT_FOUND, "Not found"),
        (Method::POST, _) => add(all, request, caller).await,
        (Method::PUT | Method::DELETE, "") => {
            reply::failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed")
                .map(AnswerBody::from)
        }
        (Method::PUT, id) => update(all, request, caller, id).await,
        (Method::DELETE, id) => remove(all, request, caller, id).await,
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

fn list(door: &Door) -> Answer {
    let mut out = b"{\"members\":[".to_vec();
    for (at, member) in door.member.members().iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        write(&mut out, member);
    }
    out.extend(b"]}\n");
    reply::json(out).map(AnswerBody::from)
}

fn one(member: &Member, status: StatusCode) -> Answer {
    let mut out = Vec::new();
    write(&mut out, member);
    out.push(b'\n');
    let mut answer = reply::json(out);
    *answer.status_mut() = status;
    answer.map(AnswerBody::from)
}

fn leader(door: &Door) -> Answer {
    let leader = door.member.status().leader;
    match door.member.members().iter().find(|member| member.id == leader) {
        Some(member) => one(member, StatusCode::OK),
        None => message(StatusCode::SERVICE_UNAVAILABLE, "During election"),
    }
}

/// A call of a service within the process.
fn call<T>(request: T, caller: Caller, method: &'static Called, of: &PageRequest) -> Call<T> {
    Call {
        message: request,
        identity: Ok(caller).into(),
        method,
        voucher: None,
        deadline: None,
        metadata: Arc::default(),
        account: of.account.clone(),
        note: None,
    }
}

/// The longest JSON body with peer URLs. Its parsed form can be 40 times as large.
const MEMBER_BODY_BYTES_MAX: usize = 64 << 10;

/// The peer URLs in the body of a request.
async fn peer_urls(request: &mut PageRequest) -> Result<Vec<String>, Answer> {
    let bad = |text: &str| message(StatusCode::BAD_REQUEST, text);
    let kind = request.head.headers.get(CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if kind.split(';').next().unwrap_or_default().trim() != JSON {
        let text = format!("Bad Content-Type {kind}, accept {JSON}");
        return Err(message(StatusCode::UNSUPPORTED_MEDIA_TYPE, &text));
    }
    let body = request.body.whole(MEMBER_BODY_BYTES_MAX, &request.account).await;
    let body = body.map_err(|error| bad(&error.to_string()))?;
    let body: Value = serde_json::from_slice(&body).map_err(|error| bad(&error.to_string()))?;
    let urls = body["peerURLs"].as_array().map(Vec::as_slice).unwrap_or_default();
    let urls: Option<Vec<String>> =
        urls.iter().map(|url| url.as_str().map(str::to_owned)).collect();
    let urls = urls.ok_or_else(|| bad("peerURLs must be a list of texts"))?;
    match problem(&urls) {
        None => Ok(urls),
        Some(problem) => Err(bad(&problem)),
    }
}

/// What is wrong with peer URLs, in etcd's words.
fn problem(urls: &[String]) -> Option<String> {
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

async fn add(all: &All, mut request: PageRequest, caller: Caller) -> Answer {
    let peer_urls = match peer_urls(&mut request).await {
        Ok(urls) => urls,
        Err(refused) => return refused,
    };
    let message = pb::MemberAddRequest { peer_urls, is_learner: false };
    let added = all.cluster.member_add(call(message, caller, &ADD, &request)).await;
    match added.map(|added| added.member.unwrap_or_default()) {
        Ok(member) => one(&member.into(), StatusCode::CREATED),
        Err(status) => refused(&all.door, &status, ""),
    }
}

async fn update(all: &All, mut request: PageRequest, caller: Caller, id: &str) -> Answer {
    let Ok(number) = u64::from_str_radix(id, 16) else { return unknown(id) };
    let peer_urls = match peer_urls(&mut request).await {
        Ok(urls) => urls,
        Err(refused) => return refused,
    };
    let message = pb::MemberUpdateRequest { id: number, peer_urls };
    match all.cluster.member_update(call(message, caller, &UPDATE, &request)).await {
        Ok(_) => nothing(),
        Err(status) => refused(&all.door, &status, id),
    }
}

async fn remove(all: &All, request: PageRequest, caller: Caller, id: &str) -> Answer {
    let Ok(number) = u64::from_str_radix(id, 16) else { return unknown(id) };
    let message = pb::MemberRemoveRequest { id: number };
    match all.cluster.member_remove(call(message, caller, &REMOVE, &request)).await {
        Ok(_) => nothing(),
        Err(status) => refused(&all.door, &status, id),
    }
}

fn nothing() -> Answer {
    let mut answer = Answer::new(AnswerBody::from(http_body_util::Full::default()));
    *answer.status_mut() = StatusCode::NO_CONTENT;
    answer
}

fn unknown(id: &str) -> Answer {
    message(StatusCode::NOT_FOUND, &format!("No such member: {id}"))
}

/// What the service has refused, in the words of the v2 API.
fn refused(door: &Door, status: &Status, id: &str) -> Answer {
    let is = |refusal: Refusal| status.message() == refusal.text();
    let was_removed = || {
        let id = u64::from_str_radix(id, 16).unwrap_or_default();
        door.member.removed().binary_search(&id).is_ok()
    };
    if is(Refusal::MemberNotFound) && was_removed() {
        return message(StatusCode::GONE, &format!("Member permanently removed: {id}"));
    }
    match () {
        () if is(Refusal::MemberNotFound) => unknown(id),
        () if is(Refusal::PeerUrlExists) => {
            message(StatusCode::CONFLICT, "membership: peerURL exists")
        }
        () if is(Refusal::MemberExists) => message(StatusCode::CONFLICT, "membership: ID exists"),
        () if is(Refusal::MemberBadUrls) => message(StatusCode::BAD_REQUEST, status.message()),
        () => message(StatusCode::INTERNAL_SERVER_ERROR, status.message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_have_etcds_form() {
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
    fn peer_urls_are_judged_in_etcds_words() {
        let urls =
            |urls: &[&str]| problem(&urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>());
        assert_eq!(urls(&[]).unwrap(), "no valid URLs given");
        let text = "URL scheme must be http, https, unix, or unixs: bad";
        assert_eq!(urls(&["http://a:1", "bad"]).unwrap(), text);
        assert_eq!(urls(&["http://a:1"]), None);
    }
}
