//! Who may use the v2 API. While authentication is off, everybody may. While it is on, only the
//! users with the role `root`, who name themselves by HTTP's basic authentication with each
//! request. There are no users of the v2 API alone.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use revd_member::questions::reply;
use revd_replica::{Auth, Caller};

use super::{Answer, message, not_allowed, not_found};
use crate::http::body::AnswerBody;
use crate::http::door::PageRequest;
use crate::limits::Account;
use crate::rpc::audit;
use crate::rpc::checks::Door;
use crate::rpc::errors::{self, Refusal};

/// The `method` of audit lines for denied requests. All v2 routes need the same permission.
const AUDIT_METHOD: &str = "V2";

/// The request comes from nobody who may make it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unknown;

/// etcd's word for that.
pub(super) const INSUFFICIENT: &str = "Insufficient credentials";

/// Finds out who calls, and judges the caller with these users and roles.
pub(super) async fn judge(
    door: &Door,
    account: &Account,
    headers: &HeaderMap,
    auth: &Auth,
) -> Result<Caller, Unknown> {
    if !auth.is_enabled() {
        return Ok(Caller::Anonymous);
    }
    let deny = |caller: &Caller, why| {
        audit::refused(caller, AUDIT_METHOD, why);
        Unknown
    };
    let credentials = headers.get(AUTHORIZATION).and_then(credentials);
    let (name, password) =
        credentials.ok_or_else(|| deny(&Caller::Anonymous, Refusal::UserEmpty))?;
    let caller = door.logins.by_password(account, &name, &password).await;
    let caller = caller.inspect_err(|status| audit::login_failed(&name, AUDIT_METHOD, status));
    let caller = caller.map_err(|_| Unknown)?;
    auth.check_admin(&caller).map_err(|why| deny(&caller, errors::refused(why)))?;
    Ok(caller)
}

/// The same for what is not about keys.
pub(super) async fn admit(
    door: &Door,
    account: &Account,
    headers: &HeaderMap,
) -> Result<Caller, Answer> {
    let auth = door.member.rights().auth();
    let judged = judge(door, account, headers, &auth).await;
    judged.map_err(|Unknown| message(StatusCode::UNAUTHORIZED, INSUFFICIENT))
}

/// Name and password of a header of the basic scheme.
pub(super) fn credentials(header: &http::HeaderValue) -> Option<(String, String)> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    let is_basic = scheme.eq_ignore_ascii_case("basic");
    let plain = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| is_basic)?;
    let plain = String::from_utf8(plain).ok()?;
    let (name, password) = plain.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// `/v2/auth`: of users and roles, clients are told only whether they count.
pub(super) fn answer(door: &Door, request: &PageRequest, name: &[u8]) -> Answer {
    let method = &request.head.method;
    match name {
        b"/enable" if method == Method::GET => {
            let is_enabled = door.member.rights().is_enabled();
            reply::json(format!("{{\"enabled\":{is_enabled}}}\n")).map(AnswerBody::from)
        }
        b"/enable" if !matches!(*method, Method::PUT | Method::DELETE) => {
            not_allowed("GET,PUT,DELETE")
        }
        b"/enable" | b"/users" | b"/roles" => unsupported(),
        name if name.starts_with(b"/users/") || name.starts_with(b"/roles/") => unsupported(),
        _ => not_found(),
    }
}

fn unsupported() -> Answer {
    message(
        StatusCode::NOT_IMPLEMENTED,
        "revd: the v2 API has no users of its own. Use those of v3, with ETCDCTL_API=3 etcdctl \
         user and role: while authentication is on, users with the role root may use the v2 API",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_known_by_the_basic_scheme_alone() {
        let read = |header: &'static str| credentials(&http::HeaderValue::from_static(header));
        let root = Some(("root".to_owned(), "a:b".to_owned()));
        assert_eq!(read("Basic cm9vdDphOmI="), root);
        assert_eq!(read("basic  cm9vdDphOmI="), root);
        for bad in ["Bearer cm9vdDphOmI=", "Basic", "Basic ?", "Basic cm9vdA==", ""] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
