//! The `etcdserverpb.Auth` service: user and role management, and login.
//!
//! Changes are proposed to the Raft log and authorized when they are applied. Queries are
//! linearizable: they wait for a read index, and then read the member's applied state. A login
//! writes a Raft entry only when the member needs a new key for signing tokens: see
//! `auth/tokens.rs`.

mod root_password;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use revd_api::etcdserverpb as pb;
use revd_api::revdpb;
use revd_member::peer_rpc::entries;
use revd_replica::auth::{Change, PasswordHash, ROOT, Secret};
use revd_replica::entry::Tag;
use revd_replica::{Caller, Command};

use super::blocking;
use super::checks::ServiceContext;
use super::header;
use crate::auth::HashError;
use crate::auth::TokenScope;
use crate::auth::audit;
use crate::errors::{self, EtcdError};
use crate::grpc::call::Call;
use crate::grpc::exchange::EncodedResponse;
use crate::grpc::work::UnaryResponse;
use crate::limits::Account;
use crate::status::{Code, Status};

/// How long a local login waits for this member to apply the latest changes to users.
const LOCAL_LOGIN_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

/// The handlers of the Auth service.
pub(crate) struct AuthService {
    context: ServiceContext,
}

impl AuthService {
    pub(super) const fn new(context: ServiceContext) -> Self {
        Self { context }
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        header::now(&self.context.member)
    }

    async fn read_barrier(&self) -> Result<(), Status> {
        self.context.member.barrier().await.map_err(errors::call_failed)
    }

    /// A member that has just lost its quorum still names a leader.
    async fn reaches_quorum(&self) -> bool {
        let barrier = || tokio::time::timeout(LOCAL_LOGIN_DELAY, self.read_barrier());
        self.context.member.status().leader != 0 && matches!(barrier().await, Ok(Ok(())))
    }

    /// Proposes a change and records it in the audit log under `method` and `subject`.
    async fn change(
        &self,
        method: &'static str,
        subject: &str,
        caller: &Caller,
        change: Change,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        audit::recorded(caller, method, subject, self.propose(caller, change)).await
    }

    async fn propose(
        &self,
        caller: &Caller,
        change: Change,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        if self.context.member.permissions().auth().is_untouched() {
            entries::check_tag(&self.context.member, Tag::Auth).await.map_err(|unready| {
                let text = format!("{}: {unready}", EtcdError::NotCapable.text());
                Status::new(Code::FailedPrecondition, text)
            })?;
        }
        // The state machine does not check the age of a token here, and this member may lag.
        if matches!(caller, Caller::User { .. }) {
            self.read_barrier().await?;
            if self.context.member.permissions().auth().has_new_password(caller) {
                return Err(EtcdError::InvalidAuthToken.into());
            }
        }
        let applied = self.context.member.write(caller, Command::Auth(change)).await;
        let applied = applied.map_err(errors::write_failed)?;
        Ok(header::of_entry(&self.context.member, applied.revision, applied.term))
    }

    async fn hash(&self, account: &Account, password: &str) -> Result<PasswordHash, Status> {
        let hash =
            self.context.authenticator.passwords.hash(account.id(), password.as_bytes()).await;
        hash.map(PasswordHash).map_err(|error| match error {
            HashError::TooLong => EtcdError::PasswordTooLong.into(),
            HashError::Busy(_) => EtcdError::TooManyRequests.into(),
            HashError::Failed(error) => Status::internal(error.to_string()),
        })
    }

    /// Admits a query about users or roles. It requires the `root` role, unless `is_own` finds that
    /// the caller is querying its own user or one of its own roles.
    async fn admit_query<T>(
        &self,
        call: &Call<T>,
        is_own: impl Fn(&Caller) -> bool,
    ) -> Result<(), Status> {
        let caller = self.context.admit(call)?;
        self.read_barrier().await?;
        if !is_own(&caller) {
            self.context.check_admin(&caller, call.method.name)?;
        }
        Ok(())
    }
}

/// Builds and encodes a response with a list of `count` items.
async fn listed<A: UnaryResponse>(
    account: &Account,
    count: usize,
    build: impl FnOnce() -> A + Send + 'static,
) -> Result<EncodedResponse, Status> {
    blocking::sized(account, count, || build().send()).await
}

/// Decodes the base64 password hash that a client may send instead of a password.
fn decode_password_hash(text: &str) -> Result<PasswordHash, EtcdError> {
    let hash = BASE64_STANDARD.decode(text).ok().and_then(|hash| String::from_utf8(hash).ok());
    hash.map(PasswordHash).ok_or(EtcdError::NoPasswordUser)
}

impl AuthService {
    pub(crate) async fn auth_enable(
        &self,
        call: Call<pb::AuthEnableRequest>,
    ) -> Result<pb::AuthEnableResponse, Status> {
        let caller = self.context.admit(&call)?;
        Ok(pb::AuthEnableResponse { header: self.enable(&caller).await? })
    }

    async fn enable(&self, caller: &Caller) -> Result<Option<pb::ResponseHeader>, Status> {
        self.change("AuthEnable", "", caller, Change::Enable { secret: Secret::default() }).await
    }

    pub(crate) async fn auth_disable(
        &self,
        call: Call<pb::AuthDisableRequest>,
    ) -> Result<pb::AuthDisableResponse, Status> {
        let caller = self.context.admit(&call)?;
        if self.context.config.root_password_file.is_some() {
            self.context.check_admin(&caller, call.method.name)?;
            return Err(Status::new(Code::FailedPrecondition, root_password::STAYS_ENABLED));
        }
        let header = self.change("AuthDisable", "", &caller, Change::Disable).await?;
        Ok(pb::AuthDisableResponse { header })
    }

    pub(crate) async fn auth_status(
        &self,
        call: Call<pb::AuthStatusRequest>,
    ) -> Result<pb::AuthStatusResponse, Status> {
        self.context.admit(&call)?;
        self.read_barrier().await?;
        let auth = self.context.member.permissions().auth();
        let (enabled, auth_revision) = (auth.is_enabled(), auth.revision());
        Ok(pb::AuthStatusResponse { header: self.header(), enabled, auth_revision })
    }

    pub(crate) async fn authenticate(
        &self,
        call: Call<pb::AuthenticateRequest>,
    ) -> Result<pb::AuthenticateResponse, Status> {
        self.context.admit(&call)?;
        let scope = match crate::grpc::call::is_set(&call.metadata, revd_client::LOCAL_LOGIN) {
            true if !self.reaches_quorum().await => TokenScope::Member,
            _ => self.read_barrier().await.map(|()| TokenScope::Cluster)?,
        };
        let pb::AuthenticateRequest { name, password } = call.message;
        let authenticator = &self.context.authenticator;
        let token = authenticator.log_in(&call.account, &name, &password, scope).await?;
        Ok(pb::AuthenticateResponse { header: self.header(), token })
    }

    /// `revdpb.Tokens/RotateKeys`.
    pub(crate) async fn rotate_keys(
        &self,
        call: Call<revdpb::RotateKeysRequest>,
    ) -> Result<revdpb::RotateKeysResponse, Status> {
        let caller = self.context.admit(&call)?;
        // The entry is not authorized again when it is applied, so use the newest state here.
        self.read_barrier().await?;
        self.context.check_admin(&self.context.current_identity(&call), call.method.name)?;
        let Some(tokens) = self.context.authenticator.simple_tokens() else {
            let text = "revd: cannot rotate token keys: this member does not issue simple tokens; \
                        with --auth-token=jwt, replace its key files instead";
            return Err(Status::new(Code::FailedPrecondition, text));
        };
        audit::recorded(&caller, call.method.name, "", tokens.rotate()).await?;
        Ok(revdpb::RotateKeysResponse {})
    }

    pub(crate) async fn user_add(
        &self,
        call: Call<pb::AuthUserAddRequest>,
    ) -> Result<pb::AuthUserAddResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::AuthUserAddRequest { name, password, options, .. } = call.message;
        let no_password = options.is_some_and(|options| options.no_password);
        let hash = match no_password {
            true => PasswordHash::default(),
            false => self.hash(&call.account, &password).await?,
        };
        let add = Change::AddUser { name: name.clone(), hash, no_password };
        let header = self.change("UserAdd", &name, &caller, add).await?;
        Ok(pb::AuthUserAddResponse { header })
    }

    pub(crate) async fn user_get(
        &self,
        call: Call<pb::AuthUserGetRequest>,
    ) -> Result<EncodedResponse, Status> {
        let requested = &call.message.name;
        let is_own =
            |caller: &Caller| matches!(caller, Caller::User { name, .. } if name == requested);
        self.admit_query(&call, is_own).await?;
        let auth = self.context.member.permissions().auth();
        let user = auth.user(requested).ok_or(EtcdError::UserNotFound)?.clone();
        let (count, header) = (user.role_count(), self.header());
        let roles = move || user.roles().map(str::to_owned).collect();
        listed(&call.account, count, move || pb::AuthUserGetResponse { header, roles: roles() })
            .await
    }

    pub(crate) async fn user_list(
        &self,
        call: Call<pb::AuthUserListRequest>,
    ) -> Result<EncodedResponse, Status> {
        self.admit_query(&call, |_| false).await?;
        let auth = self.context.member.permissions().auth();
        let (count, header) = (auth.users().len(), self.header());
        let users = move || auth.users().map(str::to_owned).collect();
        listed(&call.account, count, move || pb::AuthUserListResponse { header, users: users() })
            .await
    }

    pub(crate) async fn user_delete(
        &self,
        call: Call<pb::AuthUserDeleteRequest>,
    ) -> Result<pb::AuthUserDeleteResponse, Status> {
        let caller = self.context.admit(&call)?;
        let name = call.message.name;
        let delete = Change::DeleteUser { name: name.clone() };
        let header = self.change("UserDelete", &name, &caller, delete).await?;
        Ok(pb::AuthUserDeleteResponse { header })
    }

    pub(crate) async fn user_change_password(
        &self,
        call: Call<pb::AuthUserChangePasswordRequest>,
    ) -> Result<pb::AuthUserChangePasswordResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = call.message;
        let hash = match password.is_empty() {
            true => decode_password_hash(&hashed_password)?,
            false => self.hash(&call.account, &password).await?,
        };
        let set = Change::SetPassword { name: name.clone(), hash };
        let header = self.change("UserChangePassword", &name, &caller, set).await?;
        Ok(pb::AuthUserChangePasswordResponse { header })
    }

    pub(crate) async fn user_grant_role(
        &self,
        call: Call<pb::AuthUserGrantRoleRequest>,
    ) -> Result<pb::AuthUserGrantRoleResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::AuthUserGrantRoleRequest { user, role } = call.message;
        let subject = format!("{user}: {role}");
        let grant = Change::GrantRole { user, role };
        let header = self.change("UserGrantRole", &subject, &caller, grant).await?;
        Ok(pb::AuthUserGrantRoleResponse { header })
    }

    pub(crate) async fn user_revoke_role(
        &self,
        call: Call<pb::AuthUserRevokeRoleRequest>,
    ) -> Result<pb::AuthUserRevokeRoleResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::AuthUserRevokeRoleRequest { name: user, role } = call.message;
        let subject = format!("{user}: {role}");
        let revoke = Change::RevokeRole { user, role };
        let header = self.change("UserRevokeRole", &subject, &caller, revoke).await?;
        Ok(pb::AuthUserRevokeRoleResponse { header })
    }

    pub(crate) async fn role_add(
        &self,
        call: Call<pb::AuthRoleAddRequest>,
    ) -> Result<pb::AuthRoleAddResponse, Status> {
        let caller = self.context.admit(&call)?;
        let name = call.message.name;
        let add = Change::AddRole { name: name.clone() };
        let header = self.change("RoleAdd", &name, &caller, add).await?;
        Ok(pb::AuthRoleAddResponse { header })
    }

    pub(crate) async fn role_get(
        &self,
        call: Call<pb::AuthRoleGetRequest>,
    ) -> Result<EncodedResponse, Status> {
        let requested = &call.message.role;
        let is_own = |caller: &Caller| {
            let auth = self.context.member.permissions().auth();
            let Caller::User { name, .. } = caller else { return false };
            auth.user(name).is_some_and(|user| user.has_role(requested))
        };
        self.admit_query(&call, is_own).await?;
        let auth = self.context.member.permissions().auth();
        let role = auth.role(requested).ok_or(EtcdError::RoleNotFound)?.clone();
        let (count, header) = (role.permission_count(), self.header());
        if requested == ROOT {
            return pb::AuthRoleGetResponse { header, perm: vec![root_permission()] }.send();
        }
        let perm = move || role.permissions().to_vec();
        listed(&call.account, count, move || pb::AuthRoleGetResponse { header, perm: perm() }).await
    }

    pub(crate) async fn role_list(
        &self,
        call: Call<pb::AuthRoleListRequest>,
    ) -> Result<EncodedResponse, Status> {
        self.admit_query(&call, |_| false).await?;
        let auth = self.context.member.permissions().auth();
        let (count, header) = (auth.roles().len(), self.header());
        let roles = move || auth.roles().map(str::to_owned).collect();
        listed(&call.account, count, move || pb::AuthRoleListResponse { header, roles: roles() })
            .await
    }

    pub(crate) async fn role_delete(
        &self,
        call: Call<pb::AuthRoleDeleteRequest>,
    ) -> Result<pb::AuthRoleDeleteResponse, Status> {
        let caller = self.context.admit(&call)?;
        let name = call.message.role;
        let delete = Change::DeleteRole { name: name.clone() };
        let header = self.change("RoleDelete", &name, &caller, delete).await?;
        Ok(pb::AuthRoleDeleteResponse { header })
    }

    pub(crate) async fn role_grant_permission(
        &self,
        call: Call<pb::AuthRoleGrantPermissionRequest>,
    ) -> Result<pb::AuthRoleGrantPermissionResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::AuthRoleGrantPermissionRequest { name: role, perm } = call.message;
        let permission = perm.ok_or(EtcdError::PermissionNotGiven)?;
        let access = permission.perm_type().as_str_name();
        let keys = permission_subject(&role, &permission.key, &permission.range_end);
        let subject = format!("{keys} {access}");
        let grant = Change::Grant { role, permission };
        let header = self.change("RoleGrantPermission", &subject, &caller, grant).await?;
        Ok(pb::AuthRoleGrantPermissionResponse { header })
    }

    pub(crate) async fn role_revoke_permission(
        &self,
        call: Call<pb::AuthRoleRevokePermissionRequest>,
    ) -> Result<pb::AuthRoleRevokePermissionResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = call.message;
        let subject = permission_subject(&role, &key, &range_end);
        let revoke = Change::Revoke { role, key, range_end };
        let header = self.change("RoleRevokePermission", &subject, &caller, revoke).await?;
        Ok(pb::AuthRoleRevokePermissionResponse { header })
    }
}

/// Formats a role and a key range for the audit log. Keys are truncated to 128 bytes.
fn permission_subject(role: &str, key: &[u8], range_end: &[u8]) -> String {
    let escaped = |key: &[u8]| key[..key.len().min(128)].escape_ascii().to_string();
    match range_end.is_empty() {
        true => format!("{role}: {}", escaped(key)),
        false => format!("{role}: [{}, {})", escaped(key), escaped(range_end)),
    }
}

/// The permission reported for the `root` role, which has no stored permissions: read and write on
/// all keys.
fn root_permission() -> revd_api::authpb::Permission {
    revd_api::authpb::Permission {
        perm_type: revd_api::authpb::permission::Type::Readwrite as i32,
        range_end: b"\0".as_slice().into(),
        ..Default::default()
    }
}
