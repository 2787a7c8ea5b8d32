//! The identity of a caller, and the access level that each method requires.

use std::borrow::Cow;
use std::ops::Deref;

use revd_replica::{Auth, Caller};

use crate::errors::EtcdError;

/// What a method requires of its caller while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessLevel {
    /// Nothing: credentials are ignored.
    Public,
    /// Any authenticated user. The service may require more.
    User,
    /// Permissions for the keys in the request, which the service checks.
    Keys,
    /// The `root` role.
    Admin,
}

/// A source of the caller's identity other than the call's metadata.
#[derive(Clone, Debug)]
pub(crate) enum IdentitySource {
    /// The common name of the client certificate (mutual TLS), if certificate authentication is
    /// enabled.
    Certificate(String),
    /// An in-process call that another service makes on behalf of this caller. It ends only with
    /// a change of the caller's password.
    Service(CallerIdentity),
}

/// A method's name and access level.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MethodInfo {
    pub(crate) name: &'static str,
    pub(crate) level: AccessLevel,
}

/// The caller of a request, or the reason why its credentials are invalid.
///
/// The default is the anonymous caller. Other values are boxed, because every pending call holds
/// one.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallerIdentity(Option<Box<Result<Caller, EtcdError>>>);

impl CallerIdentity {
    /// Returns the caller.
    ///
    /// # Errors
    ///
    /// The caller's credentials are invalid.
    pub(crate) fn known(&self) -> Result<&Caller, EtcdError> {
        match self.0.as_deref() {
            None => Ok(&Caller::Anonymous),
            Some(Ok(caller)) => Ok(caller),
            Some(Err(error)) => Err(*error),
        }
    }
}

impl CallerIdentity {
    /// The identity of the server itself.
    pub(crate) fn internal() -> Self {
        Ok(Caller::Internal).into()
    }

    /// The same caller in a later state. It is invalid if its password has changed.
    pub(crate) fn renewed(&self, auth: &Auth) -> Self {
        let renewed = |caller| auth.renewed(caller).ok_or(EtcdError::InvalidAuthToken);
        self.known().and_then(renewed).map(Cow::into_owned).into()
    }
}

impl From<Result<Caller, EtcdError>> for CallerIdentity {
    fn from(identity: Result<Caller, EtcdError>) -> Self {
        Self((identity != Ok(Caller::Anonymous)).then(|| Box::new(identity)))
    }
}

/// A caller with invalid credentials dereferences to the anonymous caller.
impl Deref for CallerIdentity {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        self.known().unwrap_or(&Caller::Anonymous)
    }
}
