//! Tokens: when they are good, and when they die (rules 17).

use revd_api::etcdserverpb as pb;

use super::world::World;

const INVALID: &str = "etcdserver: invalid auth token";

pub async fn is_good(world: &World, token: &str) -> bool {
    let list = pb::MemberListRequest::default();
    match world.outcome("/etcdserverpb.Cluster/MemberList", &list, Some(token)).await {
        Ok(()) => true,
        Err(text) => {
            assert_eq!(text, INVALID);
            false
        }
    }
}

#[tokio::test]
async fn rule_17_5_a_token_dies_with_its_password_and_its_user_and_when_authentication_ends() {
    let world = World::closed(&[]).await;
    let mut root = world.token("root").await;
    let old = world.token("ada").await;
    assert!(is_good(&world, &old).await);
    let (name, password) = ("ada".to_owned(), "new".to_owned());
    let set = pb::AuthUserChangePasswordRequest {
        name: name.clone(),
        password: password.clone(),
        ..Default::default()
    };
    world.change("UserChangePassword", &set, &root).await;
    assert!(!is_good(&world, &old).await);
    assert!(world.log_in("ada", "ada's password").await.is_err());
    let new = world.log_in("ada", "new").await.unwrap();
    assert!(is_good(&world, &new).await);

    world.change("UserDelete", &pb::AuthUserDeleteRequest { name: name.clone() }, &root).await;
    assert!(!is_good(&world, &new).await);
    // A user of the same name is another one.
    let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
    world.change("UserAdd", &add, &root).await;
    assert!(!is_good(&world, &new).await);

    world.change("AuthDisable", &(), &root).await;
    assert!(is_good(&world, "anything").await, "nobody looks at it");
    world.change("AuthEnable", &(), "").await;
    assert!(!is_good(&world, &root).await);
    root = world.token("root").await;
    assert!(is_good(&world, &root).await);
    world.server.stop().await;
}

#[tokio::test]
async fn a_token_of_another_kind_or_with_other_bytes_is_worth_nothing() {
    let world = World::closed(&[]).await;
    let token = world.token("ada").await;
    let mut changed = Vec::new();
    for at in 0..token.len() {
        let mut bytes = token.clone().into_bytes();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        changed.push(String::from_utf8(bytes).unwrap());
    }
    changed.extend([token[1..].to_owned(), format!("{token}A"), "a.1".into(), ".".repeat(60_000)]);
    for changed in &changed {
        assert!(!is_good(&world, changed).await, "{changed}");
    }
    assert!(is_good(&world, &token).await);
    world.server.stop().await;
}

#[tokio::test]
async fn rule_14_2_the_field_token_counts_before_authorization() {
    let world = World::closed(&[]).await;
    let good = world.token("ada").await;
    let list = pb::MemberListRequest::default();
    for (fields, is_good) in [
        (vec![("token", &*good)], true),
        (vec![("authorization", &*good)], true),
        (vec![("authorization", &*format!("Bearer {good}"))], true),
        (vec![("token", "x"), ("authorization", &*good)], false),
        (vec![("token", &*good), ("authorization", "x")], true),
        (vec![("token", &*good), ("token", "x")], true),
        (vec![("token", ""), ("authorization", &*good)], false),
    ] {
        let mut request = tonic::Request::new(list);
        for (name, value) in &fields {
            request.metadata_mut().append(*name, value.parse().unwrap());
        }
        let mut cluster = pb::cluster_client::ClusterClient::new(world.server.channel());
        let answer = cluster.member_list(request).await;
        assert_eq!(answer.is_ok(), is_good, "{:?}", fields.iter().map(|f| f.0).collect::<Vec<_>>());
    }
    world.server.stop().await;
}
