//! Identifies the caller of a request, and checks that the caller has the access level that the
//! method requires, such as the root role. This part of RBAC does not depend on the keys in the
//! request. Every denial goes to the audit log.

use http::HeaderMap;
use revd_replica::Caller;
use revd_replica::auth::Refused;

use super::{Authenticator, CallerIdentity, IdentitySource, NotYetApplied, audit};
use crate::errors::{self, EtcdError};

impl Authenticator {
    /// Identifies a caller by its token or client certificate. An in-process call from another
    /// service carries its caller's identity.
    ///
    /// # Errors
    ///
    /// [`NotYetApplied`] if this member must first apply entries that the token depends on.
    pub(crate) fn identify(
        &self,
        metadata: &HeaderMap,
        identity_source: Option<&IdentitySource>,
    ) -> Result<CallerIdentity, NotYetApplied> {
        let certificate = match identity_source {
            None => None,
            Some(IdentitySource::Certificate(name)) => Some(&**name),
            Some(IdentitySource::Service(caller)) => {
                return Ok(caller.renewed(&self.permissions.auth()));
            }
        };
        self.caller(metadata, certificate).map(CallerIdentity::from)
    }

    /// Like [`Self::identify`], but treats a token that this member cannot verify yet as invalid.
    pub(crate) fn identify_now(
        &self,
        metadata: &HeaderMap,
        identity_source: Option<&IdentitySource>,
    ) -> CallerIdentity {
        let identity = self.identify(metadata, identity_source);
        identity.unwrap_or_else(|NotYetApplied| Err(EtcdError::InvalidAuthToken).into())
    }

    /// Checks that the caller is authenticated.
    pub(crate) fn check_identity(
        &self,
        caller: &CallerIdentity,
        method: &'static str,
    ) -> Result<(), EtcdError> {
        let caller = verified_caller(caller, method)?;
        self.permissions.auth().check_identity(caller).map_err(|why| deny(caller, method, why))
    }

    /// Checks that the caller has the role `root`.
    pub(crate) fn check_admin(
        &self,
        caller: &CallerIdentity,
        method: &'static str,
    ) -> Result<(), EtcdError> {
        let auth = self.permissions.auth();
        let caller = caller.renewed(&auth);
        let caller = verified_caller(&caller, method)?;
        auth.check_admin(caller).map_err(|why| deny(caller, method, why))
    }
}

/// Returns the caller. An invalid or expired token is an error, and is written to the audit log.
pub(crate) fn verified_caller<'a>(
    identity: &'a CallerIdentity,
    method: &'static str,
) -> Result<&'a Caller, EtcdError> {
    identity.known().inspect_err(|why| audit::denied(&Caller::Anonymous, method, *why))
}

pub(crate) fn deny(caller: &Caller, method: &'static str, why: Refused) -> EtcdError {
    let error = errors::refused(why);
    audit::denied(caller, method, error);
    error
}
