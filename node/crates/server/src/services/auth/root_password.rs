//! `--root-password-file`: enables authentication before the server admits its first client.
//!
//! All members of a new cluster do this at the same time. Each step is chosen from the current
//! state, so a member repeats or skips what its peers have done.

use revd_replica::Caller;
use revd_replica::auth::{Change, PasswordHash, ROOT};

use super::AuthService;
use crate::errors::EtcdError;
use crate::status::Status;

pub(super) const STAYS_ENABLED: &str = "authentication cannot be disabled, because this member \
                                        has --root-password-file; restart all members without it";

/// The connection number under which the server itself hashes passwords.
const NO_CONNECTION: u64 = 0;

impl AuthService {
    /// Takes the next step towards enabled authentication. Returns whether it is enabled.
    ///
    /// # Errors
    /// The step has failed, perhaps because a peer has just taken it. It can be retried.
    pub(crate) async fn enable_with_root(&self, password: &[u8]) -> Result<bool, Status> {
        self.read_barrier().await?;
        let (auth, passwords) =
            (self.context.member.permissions().auth(), &self.context.authenticator.passwords);
        let root = auth.user(ROOT);
        let has_password = match root {
            None => false,
            Some(root) => (passwords.check(NO_CONNECTION, ROOT, password, &root.hash().0).await)
                .map_err(|_| EtcdError::TooManyRequests)?,
        };
        if auth.is_enabled() {
            if !has_password {
                tracing::warn!(
                    "the user root does not have the password in --root-password-file, which \
                     applies only while authentication is off; use `revctl user passwd root`"
                );
            }
            return Ok(true);
        }
        let hash = async || {
            let hash = passwords.hash(NO_CONNECTION, password).await;
            hash.map(PasswordHash).map_err(|error| Status::internal(format!("{error:?}")))
        };
        let name = ROOT.to_owned();
        let (method, change) = match root {
            None => ("UserAdd", Change::AddUser { name, hash: hash().await?, no_password: false }),
            // A user that was created without a password can never get one.
            Some(root) if root.has_no_password() => ("UserDelete", Change::DeleteUser { name }),
            Some(_) if !has_password => {
                ("UserChangePassword", Change::SetPassword { name, hash: hash().await? })
            }
            Some(_) if auth.role(ROOT).is_none() => ("RoleAdd", Change::AddRole { name }),
            Some(root) if !root.is_admin() => {
                ("UserGrantRole", Change::GrantRole { user: name.clone(), role: name })
            }
            Some(_) => return self.enable(&Caller::Internal).await.map(|_| false),
        };
        self.change(method, ROOT, &Caller::Internal, change).await.map(|_| false)
    }
}
