//! The Auth service: users, roles and permissions.

use revd_api::authpb::{Permission, permission};
use revd_api::etcdserverpb as pb;
use tonic::Status;

use crate::call::Mode;
use crate::channel::Channel;
use crate::error::Error;
use crate::keys::Keys;
use crate::kv::Client;

impl<C: Channel> Client<C> {
    /// Enables authentication. The user `root` must exist and have the role `root`.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn auth_enable(&self) -> Result<pb::AuthEnableResponse, Error> {
        let attempt = "enable authentication".to_owned();
        let request = pb::AuthEnableRequest {};
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/AuthEnable").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Disables authentication.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn auth_disable(&self) -> Result<pb::AuthDisableResponse, Error> {
        let attempt = "disable authentication".to_owned();
        let request = pb::AuthDisableRequest {};
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/AuthDisable").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Whether authentication is enabled.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn auth_status(&self) -> Result<pb::AuthStatusResponse, Error> {
        let attempt = "read the authentication status".to_owned();
        let request = pb::AuthStatusRequest {};
        let response = self.call(Mode::Read, request, "/etcdserverpb.Auth/AuthStatus").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Returns a token for a user. This client continues to use the credentials of its channel.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn authenticate(
        &self,
        name: &str,
        password: &str,
    ) -> Result<pb::AuthenticateResponse, Error> {
        let response = self.request_token(name.to_owned(), password.to_owned()).await;
        response.map_err(Error::of_call(format!("log in as user {name:?}")))
    }

    pub(crate) async fn request_token(
        &self,
        name: String,
        password: String,
    ) -> Result<pb::AuthenticateResponse, Status> {
        let request = pb::AuthenticateRequest { name, password };
        self.call(Mode::Read, request, "/etcdserverpb.Auth/Authenticate").await
    }

    /// Like [`Self::request_token`], also at a member that has no leader.
    #[cfg(feature = "connect")]
    pub(crate) async fn request_local_token(
        &self,
        name: String,
        password: String,
    ) -> Result<pb::AuthenticateResponse, Status> {
        let send = |channel, mut request: tonic::Request<_>| async move {
            let value = tonic::metadata::MetadataValue::from_static("true");
            request.metadata_mut().insert(crate::LOCAL_LOGIN, value);
            pb::auth_client::AuthClient::new(channel).authenticate(request).await
        };
        let request = pb::AuthenticateRequest { name, password };
        self.check_size(&request)?;
        self.retry(Mode::LocalRead, request, send).await
    }

    /// Adds a user with a password.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_add(
        &self,
        name: &str,
        password: &str,
    ) -> Result<pb::AuthUserAddResponse, Error> {
        let (name, password) = (name.into(), password.into());
        self.user_add_with(pb::AuthUserAddRequest { name, password, ..Default::default() }).await
    }

    /// Adds a user with all options, such as a hashed password or none.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_add_with(
        &self,
        request: pb::AuthUserAddRequest,
    ) -> Result<pb::AuthUserAddResponse, Error> {
        let attempt = format!("add user {:?}", request.name);
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/UserAdd").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The roles of a user.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_get(&self, name: &str) -> Result<pb::AuthUserGetResponse, Error> {
        let attempt = format!("read user {name:?}");
        let request = pb::AuthUserGetRequest { name: name.into() };
        let response = self.call(Mode::Read, request, "/etcdserverpb.Auth/UserGet").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The names of all users.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_list(&self) -> Result<pb::AuthUserListResponse, Error> {
        let attempt = "list the users".to_owned();
        let request = pb::AuthUserListRequest {};
        let response = self.call(Mode::Read, request, "/etcdserverpb.Auth/UserList").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Deletes a user.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_delete(&self, name: &str) -> Result<pb::AuthUserDeleteResponse, Error> {
        let attempt = format!("delete user {name:?}");
        let request = pb::AuthUserDeleteRequest { name: name.into() };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/UserDelete").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Changes the password of a user.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_change_password(
        &self,
        name: &str,
        password: &str,
    ) -> Result<pb::AuthUserChangePasswordResponse, Error> {
        let (name, password) = (name.into(), password.into());
        let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
        self.user_change_password_with(request).await
    }

    /// Changes the password of a user with all options, such as a hashed password.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_change_password_with(
        &self,
        request: pb::AuthUserChangePasswordRequest,
    ) -> Result<pb::AuthUserChangePasswordResponse, Error> {
        let attempt = format!("change the password of user {:?}", request.name);
        let response =
            self.call(Mode::Write, request, "/etcdserverpb.Auth/UserChangePassword").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Grants a role to a user.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_grant_role(
        &self,
        user: &str,
        role: &str,
    ) -> Result<pb::AuthUserGrantRoleResponse, Error> {
        let attempt = format!("grant role {role:?} to user {user:?}");
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/UserGrantRole").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Revokes a role from a user.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn user_revoke_role(
        &self,
        user: &str,
        role: &str,
    ) -> Result<pb::AuthUserRevokeRoleResponse, Error> {
        let attempt = format!("revoke role {role:?} from user {user:?}");
        let request = pb::AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/UserRevokeRole").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Adds a role without permissions.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn role_add(&self, role: &str) -> Result<pb::AuthRoleAddResponse, Error> {
        let attempt = format!("add role {role:?}");
        let request = pb::AuthRoleAddRequest { name: role.into() };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/RoleAdd").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The permissions of a role.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn role_get(&self, role: &str) -> Result<pb::AuthRoleGetResponse, Error> {
        let attempt = format!("read role {role:?}");
        let request = pb::AuthRoleGetRequest { role: role.into() };
        let response = self.call(Mode::Read, request, "/etcdserverpb.Auth/RoleGet").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The names of all roles.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn role_list(&self) -> Result<pb::AuthRoleListResponse, Error> {
        let attempt = "list the roles".to_owned();
        let request = pb::AuthRoleListRequest {};
        let response = self.call(Mode::Read, request, "/etcdserverpb.Auth/RoleList").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Deletes a role.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn role_delete(&self, role: &str) -> Result<pb::AuthRoleDeleteResponse, Error> {
        let attempt = format!("delete role {role:?}");
        let request = pb::AuthRoleDeleteRequest { role: role.into() };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Auth/RoleDelete").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Grants a role permission to read or write keys.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn role_grant_permission(
        &self,
        role: &str,
        access: permission::Type,
        keys: impl Into<Keys>,
    ) -> Result<pb::AuthRoleGrantPermissionResponse, Error> {
        let Keys { key, range_end } = keys.into();
        let perm = Some(Permission { perm_type: access.into(), key, range_end });
        let attempt = format!("grant a permission to role {role:?}");
        let request = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm };
        let response =
            self.call(Mode::Write, request, "/etcdserverpb.Auth/RoleGrantPermission").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Revokes the permission that a role has for exactly these keys.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn role_revoke_permission(
        &self,
        role: &str,
        keys: impl Into<Keys>,
    ) -> Result<pb::AuthRoleRevokePermissionResponse, Error> {
        let Keys { key, range_end } = keys.into();
        let attempt = format!("revoke a permission from role {role:?}");
        let request = pb::AuthRoleRevokePermissionRequest { role: role.into(), key, range_end };
        let response =
            self.call(Mode::Write, request, "/etcdserverpb.Auth/RoleRevokePermission").await;
        response.map_err(Error::of_call(attempt))
    }
}
