//! When a login is needed, and when it ends.

use revd_api::revdpb::RotateKeysRequest;
use revd_api::revdpb::tokens_client::TokensClient;

use super::*;

#[tokio::test]
async fn a_wrong_password_is_audited_but_a_missing_login_is_not() {
    let (mut cluster, [console]) = start(&[]).await;
    enable_auth(&mut cluster).await;
    console.expect(401, "session", json!({})).await;
    console.expect(401, "log-in", json!({ "name": "ada", "password": "guessed" })).await;
    audited(cluster.server(0), "ada", "Authenticate", "refused").await;
    let log = std::fs::read_to_string(&cluster.server(0).log).unwrap();
    assert_eq!(log.matches("\"refused\"").count(), 1, "{log}");
    assert!(!log.contains("guessed"));
}

#[tokio::test]
async fn a_login_ends_with_whatever_revokes_a_token() {
    let (mut cluster, [console]) = start(&[]).await;
    let channel = enable_auth(&mut cluster).await;
    let mut auth = AuthClient::new(channel.clone());
    for change in ["log-out", "password", "rotation", "deletion"] {
        let (ada, root) = (console.log_in("ada").await, console.log_in("root").await);
        ada.call("charts", json!({})).await;
        let (name, password) = ("ada".to_owned(), PASSWORD.to_owned());
        match change {
            "log-out" => drop(ada.call("log-out", json!({})).await),
            "password" => {
                let set =
                    pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
                auth.user_change_password(as_root(&channel, set).await).await.unwrap();
            }
            "rotation" => {
                let rotate = as_root(&channel, RotateKeysRequest {}).await;
                TokensClient::new(channel.clone()).rotate_keys(rotate).await.unwrap();
            }
            _ => {
                let delete = pb::AuthUserDeleteRequest { name: name.clone() };
                auth.user_delete(as_root(&channel, delete).await).await.unwrap();
                let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
                auth.user_add(as_root(&channel, add).await).await.unwrap();
            }
        }
        ada.expect(401, "charts", json!({})).await;
        root.expect(if change == "rotation" { 401 } else { 200 }, "charts", json!({})).await;
    }
}

/// With JSON Web Tokens, the token keys do not record that authentication was off.
#[tokio::test]
async fn disabling_authentication_ends_logins_and_their_downloads() {
    let dir = crate::support::scratch();
    let key = dir.path().join("key");
    std::fs::write(&key, [b'k'; 64]).unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let (mut cluster, [console]) = start(&[&jwt]).await;
    let channel = enable_auth(&mut cluster).await;
    let (mut auth, root) = (AuthClient::new(channel.clone()), console.log_in("root").await);
    let download = root.call("snapshot", json!({})).await;
    auth.auth_disable(as_root(&channel, pb::AuthDisableRequest {}).await).await.unwrap();
    assert!(root.call("session", json!({})).await["user"].is_null());
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    root.expect(401, "session", json!({})).await;
    let path = format!("/{}", download["url"].as_str().unwrap());
    assert_eq!(console.get(&path).await.0.status, 401);
}

#[tokio::test]
async fn a_member_that_issues_no_tokens_accepts_no_password() {
    let (mut cluster, [console]) = start(&["--auth-token="]).await;
    enable_auth(&mut cluster).await;
    console.expect(401, "log-in", json!({ "name": "root", "password": PASSWORD })).await;
}
