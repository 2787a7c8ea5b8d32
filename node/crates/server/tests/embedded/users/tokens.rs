//! Tests of auth tokens: which ones are valid, and what revokes them.

use revd_api::etcdserverpb as pb;

use super::world::World;

const INVALID: &str = "etcdserver: invalid auth token";

pub async fn is_valid(world: &World, token: &str) -> bool {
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
async fn password_change_user_deletion_and_auth_disable_revoke_tokens() {
    let world = World::with_auth(&[]).await;
    let mut root = world.token("root").await;
    let old = world.token("ada").await;
    assert!(is_valid(&world, &old).await);
    let (name, password) = ("ada".to_owned(), "new".to_owned());
    let set = pb::AuthUserChangePasswordRequest {
        name: name.clone(),
        password: password.clone(),
        ..Default::default()
    };
    world.change("UserChangePassword", &set, &root).await;
    assert!(!is_valid(&world, &old).await);
    assert!(world.log_in("ada", "ada's password").await.is_err());
    let new = world.log_in("ada", "new").await.unwrap();
    assert!(is_valid(&world, &new).await);

    world.change("UserDelete", &pb::AuthUserDeleteRequest { name: name.clone() }, &root).await;
    assert!(!is_valid(&world, &new).await);
    // Recreating the user does not revive its old token.
    let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
    world.change("UserAdd", &add, &root).await;
    assert!(!is_valid(&world, &new).await);

    world.change("AuthDisable", &(), &root).await;
    assert!(is_valid(&world, "anything").await, "tokens are ignored without authentication");
    world.change("AuthEnable", &(), "").await;
    assert!(!is_valid(&world, &root).await);
    root = world.token("root").await;
    assert!(is_valid(&world, &root).await);
    world.server.stop().await;
}

#[tokio::test]
async fn modified_and_malformed_tokens_are_invalid() {
    let world = World::with_auth(&[]).await;
    let token = world.token("ada").await;
    let mut changed = Vec::new();
    for at in 0..token.len() {
        let mut bytes = token.clone().into_bytes();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        changed.push(String::from_utf8(bytes).unwrap());
    }
    changed.extend([token[1..].to_owned(), format!("{token}A"), "a.1".into(), ".".repeat(60_000)]);
    for changed in &changed {
        assert!(!is_valid(&world, changed).await, "{changed}");
    }
    assert!(is_valid(&world, &token).await);
    world.server.stop().await;
}

#[tokio::test]
async fn the_token_header_takes_precedence_over_authorization() {
    let world = World::with_auth(&[]).await;
    let good = world.token("ada").await;
    let list = pb::MemberListRequest::default();
    for (fields, is_valid) in [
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
        let response = cluster.member_list(request).await;
        assert_eq!(
            response.is_ok(),
            is_valid,
            "{:?}",
            fields.iter().map(|f| f.0).collect::<Vec<_>>()
        );
    }
    world.server.stop().await;
}
