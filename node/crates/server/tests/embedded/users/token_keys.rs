//! Tests of the keys that sign simple tokens: restarts and key rotation.

use revd_api::etcdserverpb as pb;
use revd_disk::Sim;

use super::tokens::is_valid;
use super::world::World;

const ROTATE: &str = "/revdpb.Tokens/RotateKeys";

/// The disk of a stopped member with users, and a token that the member has issued.
async fn stopped() -> (Sim, String) {
    let world = World::on(Sim::new(1), |config| config.auth.bcrypt_cost = 4).await;
    world.enable_auth(&[]).await;
    let token = world.token("root").await;
    assert!(!world.server.member().permissions().auth().has_secret());
    world.server.stop().await;
    (world.disk, token)
}

#[tokio::test]
async fn a_rotation_revokes_all_tokens_and_survives_a_restart() {
    let (disk, unused) = stopped().await;
    let world = World::on(disk, |_| {}).await;
    let (root, ada) = (world.token("root").await, world.token("ada").await);
    let denied = Err("etcdserver: permission denied".to_owned());
    assert_eq!(world.outcome(ROTATE, &(), Some(&ada)).await, denied);
    assert!(is_valid(&world, &ada).await);

    world.outcome(ROTATE, &(), Some(&root)).await.unwrap();
    let fresh = world.token("ada").await;
    let status: pb::AuthStatusResponse =
        world.call("/etcdserverpb.Auth/AuthStatus", &(), None).await.unwrap();
    assert!(status.enabled);
    let mut world = world;
    for _ in 0..2 {
        for revoked in [&unused, &root, &ada] {
            assert!(!is_valid(&world, revoked).await);
        }
        assert!(is_valid(&world, &fresh).await);
        world.server.stop().await;
        world = World::on(world.disk, |_| {}).await;
    }
    world.server.stop().await;
}

#[tokio::test]
async fn logins_share_one_key_and_write_no_further_entries() {
    let (disk, earlier) = stopped().await;
    let world = World::on(disk, |_| {}).await;
    let (first, second) = tokio::join!(world.token("root"), world.token("ada"));
    for token in [earlier, first, second, world.token("ada").await] {
        assert!(is_valid(&world, &token).await);
    }
    let keys = world.server.member().permissions().auth().token_keys().iter().len();
    assert_eq!(keys, 2, "one for each start");
    world.server.stop().await;
}

#[tokio::test]
async fn a_rotation_needs_authentication_and_simple_tokens() {
    let world = World::without_auth().await;
    let rejected = world.outcome(ROTATE, &(), None).await.unwrap_err();
    assert_eq!(rejected, "etcdserver: authentication is not enabled");
    world.server.stop().await;

    let world = World::on(Sim::new(1), |config| config.auth.token.clear()).await;
    let rejected = world.outcome(ROTATE, &(), None).await.unwrap_err();
    assert!(rejected.contains("replace its key files"), "{rejected}");
    world.server.stop().await;
}
