//! Authentication and authorization for the v2 API.
//!
//! While authentication is disabled, every client may use the API. While it is enabled, each
//! request must use HTTP Basic authentication for a v3 user with the `root` role. The v2 API has no
//! users of its own.

use crate::transport::reply;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use revd_replica::{Auth, Caller};

use super::{HttpResponse, message, not_allowed, not_found};
use crate::auth::audit;
use crate::errors::{self, EtcdError};
use crate::limits::Account;
use crate::services::checks::ServiceContext;
use crate::transport::body::ResponseBody;
use crate::transport::request::HttpRequest;

/// The `method` of audit lines for denied requests. All v2 routes need the same permission.
const AUDIT_METHOD: &str = "V2";

/// The caller is not authenticated, or lacks the `root` role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unauthorized;

/// etcd's message for [`Unauthorized`].
pub(super) const INSUFFICIENT_CREDENTIALS: &str = "Insufficient credentials";

/// Authenticates the caller, and checks that it has the `root` role in `auth`.
pub(super) async fn authorize(
    context: &ServiceContext,
    account: &Account,
    headers: &HeaderMap,
    auth: &Auth,
) -> Result<Caller, Unauthorized> {
    if !auth.is_enabled() {
        let is_open = context.config.root_password_file.is_none();
        return is_open.then_some(Caller::Anonymous).ok_or(Unauthorized);
    }
    let deny = |caller: &Caller, why| {
        audit::denied(caller, AUDIT_METHOD, why);
        Unauthorized
    };
    let credentials = headers.get(AUTHORIZATION).and_then(credentials);
    let (name, password) =
        credentials.ok_or_else(|| deny(&Caller::Anonymous, EtcdError::UserEmpty))?;
    let caller = context.authenticator.by_password(account, &name, &password).await;
    let caller = caller.inspect_err(|status| audit::login_failed(&name, AUDIT_METHOD, status));
    let caller = caller.map_err(|_| Unauthorized)?;
    auth.check_admin(&caller).map_err(|why| deny(&caller, errors::refused(why)))?;
    Ok(caller)
}

/// Like [`authorize`], for routes other than `/v2/keys`. Uses the current users and roles, and
/// fails with a 401 response.
pub(super) async fn admit(
    context: &ServiceContext,
    account: &Account,
    headers: &HeaderMap,
) -> Result<Caller, HttpResponse> {
    let auth = context.member.permissions().auth();
    let authorized = authorize(context, account, headers, &auth).await;
    authorized.map_err(|Unauthorized| message(StatusCode::UNAUTHORIZED, INSUFFICIENT_CREDENTIALS))
}

/// Parses the user name and password of a Basic `Authorization` header.
pub(super) fn credentials(header: &http::HeaderValue) -> Option<(String, String)> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    let is_basic = scheme.eq_ignore_ascii_case("basic");
    let plain = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| is_basic)?;
    let plain = String::from_utf8(plain).ok()?;
    let (name, password) = plain.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Handles `/v2/auth`. Only `GET /v2/auth/enable` is supported.
pub(super) fn handle(context: &ServiceContext, request: &HttpRequest, name: &[u8]) -> HttpResponse {
    let method = &request.head.method;
    match name {
        b"/enable" if method == Method::GET => {
            let is_enabled = context.member.permissions().is_enabled();
            reply::json(format!("{{\"enabled\":{is_enabled}}}\n")).map(ResponseBody::from)
        }
        b"/enable" if !matches!(*method, Method::PUT | Method::DELETE) => {
            not_allowed("GET,PUT,DELETE")
        }
        b"/enable" | b"/users" | b"/roles" => unsupported(),
        name if name.starts_with(b"/users/") || name.starts_with(b"/roles/") => unsupported(),
        _ => not_found(),
    }
}

fn unsupported() -> HttpResponse {
    message(
        StatusCode::NOT_IMPLEMENTED,
        "revd: the v2 API has no users of its own; manage v3 users with ETCDCTL_API=3 etcdctl user \
         and role. While authentication is enabled, the v2 API requires the root role",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_basic_authentication_is_accepted() {
        let read = |header: &'static str| credentials(&http::HeaderValue::from_static(header));
        let root = Some(("root".to_owned(), "a:b".to_owned()));
        assert_eq!(read("Basic cm9vdDphOmI="), root);
        assert_eq!(read("basic  cm9vdDphOmI="), root);
        for bad in ["Bearer cm9vdDphOmI=", "Basic", "Basic ?", "Basic cm9vdA==", ""] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
