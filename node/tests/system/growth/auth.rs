//! The cases of the Auth and Tokens services.
//!
//! The job of a change that can take a permission away includes one check of each watcher.

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb as pb;

use super::Case;
use super::client::Client;
use super::watches::{close, crowded_stream};
use super::world::user_without_password;
use super::world::{
    CLIENT_ROLE, KEYS, LARGE_ROLE, STREAM_WATCHERS, TEAM, World, bounds, grant, key, name,
};
use crate::support::users::PASSWORD;

pub const CASES: &[Case] = &[
    case!("Auth/AuthStatus", "", Constant, |w| w.repeat(async |_| assert!(is_on(w).await)).await),
    case!("Auth/Authenticate", "", Constant, |w| {
        w.repeat(async |_| assert_ne!(w.log_in("client").await.token.unwrap(), "")).await
    }),
    case!("Auth/UserList", "of many users", Linear, |w| {
        let list: pb::AuthUserListResponse = w.measure(w.root.call("Auth/UserList", ())).await;
        assert!(list.users.len() > w.many());
    }),
    case!("Auth/RoleList", "of many roles", Linear, |w| {
        let list: pb::AuthRoleListResponse = w.measure(w.root.call("Auth/RoleList", ())).await;
        assert!(list.roles.len() > w.roles());
    }),
    case!("Auth/RoleGet", "with many permissions", Linear, |w| {
        let request = pb::AuthRoleGetRequest { role: LARGE_ROLE.to_owned() };
        let role: pb::AuthRoleGetResponse = w.measure(w.root.call("Auth/RoleGet", request)).await;
        assert_eq!(role.perm.len(), w.many());
    }),
    case!("Auth/UserGet", "with many roles", Linear, user_with_many_roles),
    case!("Auth/UserAdd", "", Constant, |w| {
        change(w, "Auth/UserAdd", |n| user_without_password(name("added", n))).await
    }),
    case!("Auth/UserChangePassword", "", AtMostLinear, |w| {
        w.add_user("forgetful", &[]).await;
        let (name, password) = ("forgetful".into(), PASSWORD.into());
        let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
        removal(w, "Auth/UserChangePassword", request).await
    }),
    case!("Auth/UserGrantRole", "with many permissions", Constant, |w| {
        change(w, "Auth/UserGrantRole", |n| membership(name("user", n), LARGE_ROLE)).await
    }),
    case!("Auth/UserRevokeRole", "with many permissions", AtMostLinear, |w| {
        w.add_user("demoted", &[LARGE_ROLE]).await;
        let request =
            pb::AuthUserRevokeRoleRequest { name: "demoted".into(), role: LARGE_ROLE.into() };
        removal(w, "Auth/UserRevokeRole", request).await
    }),
    case!("Auth/UserDelete", "", AtMostLinear, |w| {
        removal(w, "Auth/UserDelete", pb::AuthUserDeleteRequest { name: name("user", 100) }).await
    }),
    case!("Auth/RoleAdd", "", Constant, |w| {
        change(w, "Auth/RoleAdd", |n| pb::AuthRoleAddRequest { name: name("added", n) }).await
    }),
    case!("Auth/RoleDelete", "", AtMostLinear, |w| {
        removal(w, "Auth/RoleDelete", pb::AuthRoleDeleteRequest { role: name("role", 0) }).await
    }),
    case!("Auth/RoleGrantPermission", "to a role with many permissions", Constant, |w| {
        let grant = |n| grant(LARGE_ROLE, (key("granted/", n), Bytes::new()));
        change(w, "Auth/RoleGrantPermission", grant).await
    }),
    case!("KV/Range", "that is the first of a user with many permissions", AtMostLinear, |w| {
        w.add_user("new", &[LARGE_ROLE]).await;
        w.measure(read_permitted(&w.log_in("new").await, 1)).await.unwrap()
    }),
    case!("Auth/RoleRevokePermission", "of a role with many permissions", AtMostLinear, |w| {
        w.add_user("privileged", &[LARGE_ROLE]).await;
        let client = w.log_in("privileged").await;
        read_permitted(&client, 0).await.unwrap();
        let revocation = async {
            revoke(w, LARGE_ROLE, (key("permitted/", 0), Bytes::new())).await;
            w.poll_team().await;
            read_permitted(&client, 0).await
        };
        assert_eq!(w.measure(revocation).await.unwrap_err().code(), tonic::Code::PermissionDenied);
    }),
    case!("Auth/RoleRevokePermission", "of a user with many watchers", Linear, |w| {
        let mut stream = crowded_stream(w).await;
        w.measure(async {
            revoke(w, CLIENT_ROLE, (key("permitted/", 1), Bytes::new())).await;
            stream.progress().await;
            w.poll_team().await;
        })
        .await;
        close(w, vec![stream]).await
    }),
    case!("Auth/RoleRevokePermission", "of a role with many users", Linear, revoke_from_team),
    case!("Tokens/RotateKeys", "", AtMostLinear, |w| {
        w.measure(w.root.call::<()>("Tokens/RotateKeys", ())).await;
        w.reconnect().await
    }),
    case!("Auth/AuthDisable", "", AtMostLinear, |w| {
        w.measure(async { (w.root.call::<()>("Auth/AuthDisable", ()).await, w.poll_team().await) })
            .await;
        assert!(!is_on(w).await);
        w.root.call::<()>("Auth/AuthEnable", ()).await;
        w.reconnect().await
    }),
    case!("Auth/AuthEnable", "", AtMostLinear, |w| {
        w.root.call::<()>("Auth/AuthDisable", ()).await;
        w.poll_team().await;
        w.measure(async { (w.root.call::<()>("Auth/AuthEnable", ()).await, w.poll_team().await) })
            .await;
        assert!(is_on(w).await);
        w.reconnect().await
    }),
];

/// Makes a change that affects no user, but may invalidate what the server has cached.
pub async fn change_roles(w: &World, new_role: &str) {
    w.root.call::<()>("Auth/RoleAdd", pb::AuthRoleAddRequest { name: new_role.to_owned() }).await;
}

async fn status(w: &World) -> pb::AuthStatusResponse {
    w.root.call("Auth/AuthStatus", ()).await
}

async fn is_on(w: &World) -> bool {
    status(w).await.enabled
}

async fn apply(w: &World, method: &str, request: impl Message) {
    let before = status(w).await.auth_revision;
    w.root.call::<()>(method, request).await;
    assert_eq!((status(w).await.auth_revision, w.count(KEYS).await), (before + 1, w.many()));
}

/// Measures changes that take no permission away, and a read after each.
async fn change<Q: Message>(w: &World, method: &str, request: impl Fn(usize) -> Q) {
    w.repeat(async |n| apply(w, method, request(n)).await).await;
}

/// Measures a change after which all watchers are checked.
async fn removal(w: &World, method: &str, request: impl Message) {
    w.measure(async {
        apply(w, method, request).await;
        w.poll_team().await;
    })
    .await;
}

fn membership(user: String, role: &str) -> pb::AuthUserGrantRoleRequest {
    pb::AuthUserGrantRoleRequest { user, role: role.to_owned() }
}

async fn revoke(w: &World, role: &str, (key, range_end): (Bytes, Bytes)) {
    let request = pb::AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end };
    w.root.call::<()>("Auth/RoleRevokePermission", request).await;
}

async fn read_permitted(client: &Client, number: usize) -> Result<(), tonic::Status> {
    let request = pb::RangeRequest { key: key("permitted/", number), ..Default::default() };
    client.try_call("KV/Range", request).await
}

async fn user_with_many_roles(w: &World) {
    let user = name("user", w.many() - 1);
    let grants = (0..w.roles()).map(|n| membership(user.clone(), &name("role", n)));
    w.root.pipeline::<()>("Auth/UserGrantRole", grants).await;
    let request = pb::AuthUserGetRequest { name: user };
    let user: pb::AuthUserGetResponse = w.measure(w.root.call("Auth/UserGet", request)).await;
    assert_eq!(user.roles.len(), w.roles());
}

async fn revoke_from_team(w: &mut World) {
    let mut team = std::mem::take(w.team.get_mut());
    w.measure(async {
        revoke(w, TEAM, bounds("/idle/")).await;
        for stream in &mut team {
            for _ in 0..STREAM_WATCHERS {
                assert!(stream.next::<pb::WatchResponse>().await.unwrap().canceled);
            }
        }
    })
    .await;
    w.root.call::<()>("Auth/RoleGrantPermission", grant(TEAM, bounds("/idle/"))).await;
    w.reconnect().await;
}
