//! A change of a role, after which the server must authorize the watchers of its users again.

use prost::Message;
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb as pb;
use revd_loadtest::workloads::herd::{Events, Watchers};
use revd_measure::comparison::Figure;

use super::trial::{Trial, VALUE_BYTES, watch_below};

const ROLE: &str = "tenants";
const PASSWORD: &str = "wonder";

/// The users keep the permission for what they watch. The herd ends when each has the event of a
/// put that follows the revocation.
pub(super) async fn from_role(
    trial: &mut Trial,
    users: u64,
    permissions: u64,
) -> Result<Vec<Figure>, String> {
    const KEY: &str = "/tenants/0000/key";
    let prefix = |n| watch_below(&format!("/tenants/{n:04}"));
    let mut connections = trial.connect(users).await?;
    let names = Vec::from_iter((0..users).map(|n| format!("user{n}")));
    // One permission is watched, and another is revoked.
    add_users(trial, &names, (0..permissions.max(2)).map(prefix)).await?;
    for (connection, name) in connections.iter_mut().zip(&names) {
        *connection = connection.with_token(&log_in(trial, name).await?)?;
    }
    let token = log_in(trial, "root").await?;
    trial.connection = trial.connection.with_token(&token)?;
    trial.token = Some(token);
    let synced = Watchers::create(&connections, |_| prefix(0)).await?;
    let pb::WatchCreateRequest { key, range_end, .. } = prefix(1);
    let revoke = pb::AuthRoleRevokePermissionRequest { role: ROLE.into(), key, range_end };
    trial.settle().await?;
    let herd = async {
        trial.call("Auth/RoleRevokePermission", revoke).await?;
        trial.fill(1, VALUE_BYTES, |_| KEY.to_owned()).await?;
        synced.receive(|_| Events::of([KEY])).await
    };
    trial.measure_watchers(herd).await
}

/// Adds `root` and the users who may read `ranges`, and enables authentication. The role is granted
/// last, because etcd rebuilds the permissions of all users after every change.
async fn add_users(
    trial: &Trial,
    names: &[String],
    ranges: impl Iterator<Item = pb::WatchCreateRequest>,
) -> Result<(), String> {
    let users = [("root", "root")].into_iter().chain(names.iter().map(|name| (&**name, ROLE)));
    for role in ["root", ROLE] {
        trial.call("Auth/RoleAdd", pb::AuthRoleAddRequest { name: role.into() }).await?;
    }
    for pb::WatchCreateRequest { key, range_end, .. } in ranges {
        let perm = Some(Permission { perm_type: Type::Read.into(), key, range_end });
        let grant = pb::AuthRoleGrantPermissionRequest { name: ROLE.into(), perm };
        trial.call("Auth/RoleGrantPermission", grant).await?;
    }
    for (name, _) in users.clone() {
        let (name, password) = (name.into(), PASSWORD.into());
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        trial.call("Auth/UserAdd", add).await?;
    }
    for (user, role) in users {
        let grant = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        trial.call("Auth/UserGrantRole", grant).await?;
    }
    trial.call("Auth/AuthEnable", pb::AuthEnableRequest {}).await.map(drop)
}

async fn log_in(trial: &Trial, name: &str) -> Result<String, String> {
    let login = pb::AuthenticateRequest { name: name.into(), password: PASSWORD.into() };
    let response = trial.call("Auth/Authenticate", login).await?;
    Ok(pb::AuthenticateResponse::decode(response).map_err(|e| e.to_string())?.token)
}
