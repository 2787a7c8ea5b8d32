//! Who is calling: the one place that reads tokens and names of certificates.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::HeaderMap;
use revd_member::Handle;
use revd_replica::{Auth, Caller, Rights};

use super::jwt::{Claims, Jwt, JwtError};
use super::passwords::Passwords;
use super::tokens::{Tokens, Worth};
use crate::config::AuthSettings;
use crate::limits::Account;
use crate::rpc::errors::Refusal;
use crate::status::{Code, Status};

/// Logs users in, and knows them again by what they show.
pub(crate) struct Logins {
    rights: Rights,
    issuer: Issuer<Arc<Tokens>>,
    pub(crate) passwords: Passwords,
}

/// Who issues the tokens.
enum Issuer<S> {
    Simple(S),
    Signed(Box<Jwt>),
    /// Nobody: users show certificates.
    Nobody,
}

/// This member has not applied enough to tell who calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Behind;

/// Why the settings for tokens cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    /// There is no such kind of token.
    #[error(
        "auth: invalid auth options: --auth-token {0:?} is unknown; it may be \"simple\", or \
         \"jwt\" with options, such as \"jwt,sign-method=RS256,priv-key=/etc/key.pem\""
    )]
    Unknown(String),
    /// The options of signed tokens are wrong.
    #[error(transparent)]
    Signed(#[from] JwtError),
}

/// Who a caller is; or why what it shows is worth nothing.
type Identity = Result<Caller, Refusal>;

impl<S> Issuer<S> {
    /// `simple` gets the time to live of simple tokens.
    fn open(
        settings: &AuthSettings,
        simple: impl FnOnce(Duration) -> S,
    ) -> Result<Self, TokenError> {
        let ttl = Duration::from_secs(settings.token_ttl.into());
        let (name, options) = settings.token.split_once(',').unwrap_or((&settings.token, ""));
        Ok(match name.trim() {
            "" => Self::Nobody,
            "simple" => Self::Simple(simple(ttl)),
            "jwt" => Self::Signed(Box::new(Jwt::open(options, ttl)?)),
            other => return Err(TokenError::Unknown(other.to_owned())),
        })
    }
}

/// Checks the settings for tokens, with the files that they name.
///
/// # Errors
/// [`TokenError`] says what is wrong.
pub(crate) fn check(settings: &AuthSettings) -> Result<(), TokenError> {
    Issuer::open(settings, drop).map(drop)
}

impl Logins {
    /// For the users of a member. Settings that cannot be used were refused at the start; here they
    /// mean that nobody gets a token.
    pub(crate) fn new(member: &Handle, settings: &AuthSettings) -> Self {
        let issuer = Issuer::open(settings, |ttl| Tokens::start(member, ttl));
        let issuer = issuer.unwrap_or_else(|error| {
            tracing::error!(error = %error, "no user can log in");
            Issuer::Nobody
        });
        let passwords = Passwords::new(settings.bcrypt_cost);
        Self { rights: member.rights().clone(), issuer, passwords }
    }

    /// The simple tokens, if this member issues them.
    pub(crate) fn simple_tokens(&self) -> Option<&Tokens> {
        match &self.issuer {
            Issuer::Simple(tokens) => Some(tokens),
            Issuer::Signed(_) | Issuer::Nobody => None,
        }
    }

    /// Who is calling, by the token among the header fields, or else by the name in the client's
    /// certificate.
    ///
    /// # Errors
    /// [`Behind`]. While authentication is off, everybody is anonymous, whatever they show.
    pub(crate) fn caller(
        &self,
        metadata: &HeaderMap,
        certificate: Option<&str>,
    ) -> Result<Identity, Behind> {
        if !self.rights.is_enabled() {
            return Ok(Ok(Caller::Anonymous));
        }
        let auth = self.rights.auth();
        let Some(shown) = metadata.get("token").or_else(|| metadata.get("authorization")) else {
            let user =
                |name: &str| Caller::User { name: name.to_owned(), auth_revision: auth.revision() };
            return Ok(Ok(certificate.map_or(Caller::Anonymous, user)));
        };
        let token = std::str::from_utf8(shown.as_bytes()).unwrap_or_default();
        self.user(&auth, without_scheme(token))
    }

    fn user(&self, auth: &Auth, token: &str) -> Result<Identity, Behind> {
        let refused = Refusal::InvalidAuthToken;
        Ok(match &self.issuer {
            Issuer::Simple(tokens) => match tokens.verify(auth, token) {
                Worth::Good(name) => Ok(Caller::User { name, auth_revision: auth.revision() }),
                Worth::Nothing => Err(refused),
                Worth::Later => return Err(Behind),
            },
            Issuer::Signed(jwt) => {
                let user = |Claims { user, revision }| Caller::User {
                    name: user,
                    auth_revision: revision,
                };
                jwt.verify(token, SystemTime::now()).map(user).ok_or(refused)
            }
            Issuer::Nobody => Err(refused),
        })
    }

    /// Checks a password, and returns a token for its user.
    ///
    /// # Errors
    /// etcd's refusals, in its order.
    pub(crate) async fn log_in(
        &self,
        account: &Account,
        name: &str,
        password: &str,
    ) -> Result<String, Status> {
        let auth = self.rights.auth();
        if !auth.is_enabled() {
            return Err(Refusal::AuthNotEnabled.into());
        }
        let done = self.check(account, &auth, name, password.as_bytes()).await;
        let done = match done {
            Ok(()) => self.issue(&auth, name).await,
            Err(status) => Err(status),
        };
        if let Err(status) = &done {
            crate::rpc::audit::login_failed(name, "Authenticate", status);
        }
        done
    }

    /// Who calls with a name and a password.
    ///
    /// # Errors
    /// etcd's refusals, in its order.
    pub(crate) async fn by_password(
        &self,
        account: &Account,
        name: &str,
        password: &str,
    ) -> Result<Caller, Status> {
        let auth = self.rights.auth();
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
        let busy = |_| Status::from(Refusal::TooManyRequests);
        let Some(user) = auth.user(name) else {
            self.passwords.check_nobody(connection, name, password).await.map_err(busy)?;
            return Err(Refusal::AuthFailed.into());
        };
        if user.has_no_password() {
            return Err(Refusal::NoPasswordUser.into());
        }
        match self
            .passwords
            .check(connection, name, password, &user.hash().0)
            .await
            .map_err(busy)?
        {
            true => Ok(()),
            false => Err(Refusal::AuthFailed.into()),
        }
    }

    async fn issue(&self, auth: &Auth, name: &str) -> Result<String, Status> {
        match &self.issuer {
            Issuer::Simple(tokens) => tokens.issue(auth, name).await,
            Issuer::Signed(jwt) => {
                let signed = jwt.sign(name, auth.revision(), SystemTime::now());
                signed.map_err(|error| Status::new(Code::Unknown, error.to_string()))
            }
            Issuer::Nobody => Err(Refusal::AuthFailed.into()),
        }
    }
}

/// A token without the word `Bearer` before it, in any case.
fn without_scheme(shown: &str) -> &str {
    match shown.split_at_checked("Bearer ".len()) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("Bearer ") => token.trim_start(),
        _ => shown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_may_follow_the_word_bearer() {
        for shown in ["abc", "Bearer abc", "bearer abc", "BEARER  abc"] {
            assert_eq!(without_scheme(shown), "abc");
        }
        assert_eq!(without_scheme("Bearer"), "Bearer");
        assert_eq!(without_scheme("Bearerabc"), "Bearerabc");
    }
}
