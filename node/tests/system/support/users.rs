//! Creates users and enables authentication on a test server.

use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use tonic::transport::Channel;

/// The password of all users.
pub const PASSWORD: &str = "wonder";

/// Creates `root`, and a user who may read and write the keys with `prefix`. Then enables
/// authentication.
pub async fn add_users(channel: Channel, user: &str, prefix: &str) -> Result<(), tonic::Status> {
    let mut auth = AuthClient::new(channel);
    for (user, role) in [("root", "root"), (user, "role")] {
        let (name, password) = (user.to_owned(), PASSWORD.to_owned());
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        auth.user_add(add).await?;
        auth.role_add(pb::AuthRoleAddRequest { name: role.to_owned() }).await?;
        let (user, role) = (user.to_owned(), role.to_owned());
        auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await?;
    }
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("a prefix has letters") += 1;
    let (key, range_end) = (prefix.to_owned().into(), end.into());
    let perm = Some(Permission { perm_type: Type::Readwrite as i32, key, range_end });
    let grant = pb::AuthRoleGrantPermissionRequest { name: "role".to_owned(), perm };
    auth.role_grant_permission(grant).await?;
    auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop)
}
