//! Tests that long lists of roles and permissions are not copied on the thread of the call.

use prost::Message;
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb as pb;
use revd_mvcc::internal::work;

use super::world::{World, grant};

const COUNT: usize = 2_500;

async fn query<A: Message + Default>(world: &World, method: &str, request: impl Message) -> A {
    let before = work::done();
    let response = world.call(&format!("/etcdserverpb.Auth/{method}"), &request, None).await;
    let units = work::done() - before;
    assert!(units < COUNT as u64, "{method} did {units} units of work on this thread");
    response.unwrap()
}

#[tokio::test]
async fn long_lists_are_complete_and_are_copied_on_another_thread() {
    let world = World::without_auth().await;
    let user = pb::AuthUserAddRequest { name: "ada".into(), ..Default::default() };
    world.change("UserAdd", &user, "").await;
    world.change("RoleAdd", &pb::AuthRoleAddRequest { name: "role".into() }, "").await;
    let names: Vec<_> = (0..COUNT).map(|number| format!("{number:04}")).collect();
    for name in &names {
        world.change("RoleAdd", &pb::AuthRoleAddRequest { name: name.clone() }, "").await;
        let role = pb::AuthUserGrantRoleRequest { user: "ada".into(), role: name.clone() };
        world.change("UserGrantRole", &role, "").await;
        world.change("RoleGrantPermission", &grant(Type::Read, name, ""), "").await;
    }
    let user: pb::AuthUserGetResponse =
        query(&world, "UserGet", pb::AuthUserGetRequest { name: "ada".into() }).await;
    assert_eq!(user.roles, names);
    let all: pb::AuthRoleListResponse = query(&world, "RoleList", pb::AuthRoleListRequest {}).await;
    assert_eq!(all.roles, [&names[..], &["role".to_owned()]].concat());
    let role: pb::AuthRoleGetResponse =
        query(&world, "RoleGet", pb::AuthRoleGetRequest { role: "role".into() }).await;
    assert!(role.perm.iter().map(|permission| &permission.key).eq(&names));
    world.server.stop().await;
}
