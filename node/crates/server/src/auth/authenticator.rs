//! The [`Authenticator`]: logs users in, and identifies callers by token or client certificate.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::HeaderMap;
use revd_member::Handle;
use revd_replica::{Auth, Caller, PublishedPermissions};

use super::jwt::{Claims, Jwt, JwtError};
use super::passwords::Passwords;
use super::tokens::{SimpleTokens, Verification};
use crate::config::AuthSettings;
use crate::errors::EtcdError;
use crate::limits::Account;
use crate::status::{Code, Status};

/// Issues tokens at login, and identifies callers from their credentials.
pub(crate) struct Authenticator {
    pub(super) permissions: PublishedPermissions,
    issuer: Issuer<Arc<SimpleTokens>>,
    pub(crate) passwords: Passwords,
}

/// The token type that `--auth-token` selects.
enum Issuer<S> {
    Simple(S),
    Jwt(Box<Jwt>),
    /// No tokens are issued, so users must authenticate with client certificates.
    Disabled,
}

/// This member must apply more entries before it can verify the caller's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NotYetApplied;

/// Why `--auth-token` is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    /// The token type is unknown.
    #[error(
        "auth: invalid auth options: --auth-token {0:?} is unknown; use \"simple\", or \
         \"jwt\" with options, such as \"jwt,sign-method=RS256,priv-key=/etc/key.pem\""
    )]
    Unknown(String),
    /// The JWT options or key files are invalid.
    #[error(transparent)]
    Jwt(#[from] JwtError),
}

/// The caller, or the reason why its credentials are invalid.
type Identity = Result<Caller, EtcdError>;

impl<S> Issuer<S> {
    /// `simple` creates the issuer of simple tokens from their TTL.
    fn open(
        settings: &AuthSettings,
        simple: impl FnOnce(Duration) -> S,
    ) -> Result<Self, TokenError> {
        let ttl = Duration::from_secs(settings.token_ttl.into());
        let (name, options) = settings.token.split_once(',').unwrap_or((&settings.token, ""));
        Ok(match name.trim() {
            "" => Self::Disabled,
            "simple" => Self::Simple(simple(ttl)),
            "jwt" => Self::Jwt(Box::new(Jwt::open(options, ttl)?)),
            other => return Err(TokenError::Unknown(other.to_owned())),
        })
    }
}

/// Validates `--auth-token` and the key files that it names.
///
/// # Errors
///
/// [`TokenError`].
pub(crate) fn validate_settings(settings: &AuthSettings) -> Result<(), TokenError> {
    Issuer::open(settings, drop).map(drop)
}

impl Authenticator {
    /// Creates the authenticator of a member. The settings were validated at startup. If they have
    /// become unusable since, the error is logged and no tokens are issued.
    pub(crate) fn new(member: &Handle, settings: &AuthSettings) -> Self {
        let issuer = Issuer::open(settings, |ttl| SimpleTokens::start(member, ttl));
        let issuer = issuer.unwrap_or_else(|error| {
            tracing::error!(error = %error, "cannot use --auth-token; all logins will fail");
            Issuer::Disabled
        });
        let passwords = Passwords::new(settings.bcrypt_cost);
        Self { permissions: member.permissions().clone(), issuer, passwords }
    }

    /// Whether users can log in with a password.
    #[cfg(feature = "console")]
    pub(crate) const fn issues_tokens(&self) -> bool {
        !matches!(self.issuer, Issuer::Disabled)
    }

    /// The simple tokens, if this member issues them.
    pub(crate) fn simple_tokens(&self) -> Option<&SimpleTokens> {
        match &self.issuer {
            Issuer::Simple(tokens) => Some(tokens),
            Issuer::Jwt(_) | Issuer::Disabled => None,
        }
    }

    /// Identifies the caller by the token in the metadata or, if there is none, by the common name
    /// of its client certificate. While authentication is disabled, every caller is anonymous.
    ///
    /// # Errors
    ///
    /// [`NotYetApplied`].
    pub(crate) fn caller(
        &self,
        metadata: &HeaderMap,
        certificate: Option<&str>,
    ) -> Result<Identity, NotYetApplied> {
        if !self.permissions.is_enabled() {
            return Ok(Ok(Caller::Anonymous));
        }
        let auth = self.permissions.auth();
        let Some(header) = metadata.get("token").or_else(|| metadata.get("authorization")) else {
            let user =
                |name: &str| Caller::User { name: name.to_owned(), auth_revision: auth.revision() };
            return Ok(Ok(certificate.map_or(Caller::Anonymous, user)));
        };
        let token = std::str::from_utf8(header.as_bytes()).unwrap_or_default();
        self.user(&auth, without_scheme(token))
    }

    fn user(&self, auth: &Auth, token: &str) -> Result<Identity, NotYetApplied> {
        let invalid = EtcdError::InvalidAuthToken;
        Ok(match &self.issuer {
            Issuer::Simple(tokens) => match tokens.verify(auth, token) {
                Verification::Valid(name) => {
                    Ok(Caller::User { name, auth_revision: auth.revision() })
                }
                Verification::Invalid => Err(invalid),
                Verification::NotYetApplied => return Err(NotYetApplied),
            },
            Issuer::Jwt(jwt) => match jwt.verify(token, SystemTime::now()) {
                Some(claims) if claims.revision > auth.revision() => return Err(NotYetApplied),
                Some(Claims { user, revision }) if revision >= auth.disabled_at() => {
                    let caller = Caller::User { name: user, auth_revision: revision };
                    auth.renewed(&caller).map(Cow::into_owned).ok_or(invalid)
                }
                _ => Err(invalid),
            },
            Issuer::Disabled => Err(invalid),
        })
    }

    /// Checks a password, and returns a token for its user.
    ///
    /// # Errors
    ///
    /// Authentication is disabled, the password check fails, or no token can be issued. The errors
    /// and their order match etcd.
    pub(crate) async fn log_in(
        &self,
        account: &Account,
        name: &str,
        password: &str,
        scope: TokenScope,
    ) -> Result<String, Status> {
        let auth = self.permissions.auth();
        if !auth.is_enabled() {
            return Err(EtcdError::AuthNotEnabled.into());
        }
        let done = self.check(account, &auth, name, password.as_bytes()).await;
        let done = match done {
            Ok(()) => self.issue(&auth, name, scope).await,
            Err(status) => Err(status),
        };
        if let Err(status) = &done {
            super::audit::login_failed(name, "Authenticate", status);
        }
        done
    }

    /// Identifies a caller by user name and password.
    ///
    /// # Errors
    ///
    /// The password check fails. The errors and their order match etcd.
    pub(crate) async fn by_password(
        &self,
        account: &Account,
        name: &str,
        password: &str,
    ) -> Result<Caller, Status> {
        let auth = self.permissions.auth();
        self.check(account, &auth, name, password.as_bytes()).await?;
        Ok(Caller::User { name: name.to_owned(), auth_revision: auth.revision() })
    }

    async fn check(
        &self,
        account: &Account,
        auth: &Auth,
        name: &str,
        password: &[u8],
    ) -> Result<(), Status> {
        let connection = account.id();
        let busy = |_| Status::from(EtcdError::TooManyRequests);
        let Some(user) = auth.user(name) else {
            self.passwords.check_unknown_user(connection, name, password).await.map_err(busy)?;
            return Err(EtcdError::AuthFailed.into());
        };
        if user.has_no_password() {
            return Err(EtcdError::NoPasswordUser.into());
        }
        match self
            .passwords
            .check(connection, name, password, &user.hash().0)
            .await
            .map_err(busy)?
        {
            true => Ok(()),
            false => Err(EtcdError::AuthFailed.into()),
        }
    }

    async fn issue(&self, auth: &Auth, name: &str, scope: TokenScope) -> Result<String, Status> {
        match &self.issuer {
            Issuer::Simple(tokens) if scope == TokenScope::Member => tokens.issue_local(auth, name),
            Issuer::Simple(tokens) => tokens.issue(auth, name).await,
            Issuer::Jwt(jwt) => {
                let signed = jwt.sign(name, auth.revision(), SystemTime::now());
                signed.map_err(|error| Status::new(Code::Unknown, error.to_string()))
            }
            Issuer::Disabled => Err(EtcdError::AuthFailed.into()),
        }
    }
}

/// Where a new token must be valid.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenScope {
    Cluster,
    /// For a member without a quorum, which cannot register a signing key.
    Member,
}

/// Strips an optional, case-insensitive `Bearer` prefix from a token.
fn without_scheme(header: &str) -> &str {
    match header.split_at_checked("Bearer ".len()) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("Bearer ") => token.trim_start(),
        _ => header,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bearer_scheme_is_optional() {
        for header in ["abc", "Bearer abc", "bearer abc", "BEARER  abc"] {
            assert_eq!(without_scheme(header), "abc");
        }
        assert_eq!(without_scheme("Bearer"), "Bearer");
        assert_eq!(without_scheme("Bearerabc"), "Bearerabc");
    }
}
