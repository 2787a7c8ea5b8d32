//! The fixture for auth tests: an embedded server, and methods that call it with or without a
//! token.

use std::sync::Arc;

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use revd_api::RawCodec;
use revd_api::authpb::permission::Type;
use revd_api::authpb::{Permission, UserAddOptions};
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::{self as pb};
use revd_disk::Sim;
use revd_server::{Config, Server};
use tonic::client::Grpc;
use tonic::{Request, Status};

/// A token that the server never issued.
pub const INVALID_TOKEN: &str = "abc";

/// A server and its simulated disk, which a test can reuse for a restart.
pub struct World {
    pub disk: Sim,
    pub server: Server,
}

impl World {
    /// Starts a server with authentication disabled.
    pub async fn without_auth() -> Self {
        Self::on(Sim::new(1), |_| {}).await
    }

    pub async fn on(disk: Sim, set: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new("n1", "data");
        set(&mut config);
        let server = Server::start_on(Arc::new(disk.clone()), config).await.unwrap();
        Self { disk, server }
    }

    /// Starts a server with authentication enabled and two users: `root`, and `ada`, whose role
    /// `role` has these permissions.
    pub async fn with_auth(permissions: &[(Type, &str, &str)]) -> Self {
        let world = Self::without_auth().await;
        world.enable_auth(permissions).await;
        world
    }

    pub async fn enable_auth(&self, permissions: &[(Type, &str, &str)]) {
        let mut auth = AuthClient::new(self.server.channel());
        for name in ["root", "ada"] {
            let add = pb::AuthUserAddRequest {
                name: name.into(),
                password: format!("{name}'s password"),
                ..Default::default()
            };
            auth.user_add(add).await.unwrap();
        }
        auth.role_add(pb::AuthRoleAddRequest { name: "role".into() }).await.unwrap();
        for (user, role) in [("root", "root"), ("ada", "role")] {
            let (user, role) = (user.into(), role.into());
            auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.unwrap();
        }
        for (kind, key, end) in permissions {
            auth.role_grant_permission(grant(*kind, key, end)).await.unwrap();
        }
        auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    }

    /// Logs a user in with the password that [`World::enable_auth`] has set.
    pub async fn token(&self, user: &str) -> String {
        self.log_in(user, &format!("{user}'s password")).await.unwrap()
    }

    pub async fn log_in(&self, user: &str, password: &str) -> Result<String, Status> {
        let (name, password) = (user.into(), password.into());
        let request = pb::AuthenticateRequest { name, password };
        let response = AuthClient::new(self.server.channel()).authenticate(request).await?;
        Ok(response.into_inner().token)
    }

    /// Calls a method with one request, and returns the first response.
    pub async fn call<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
        token: Option<&str>,
    ) -> Result<A, Status> {
        let response = self.call_raw(path, request.encode_to_vec().into(), token).await?;
        Ok(A::decode(response).unwrap())
    }

    async fn call_raw(
        &self,
        path: &str,
        request: Bytes,
        token: Option<&str>,
    ) -> Result<Bytes, Status> {
        let mut grpc = Grpc::new(self.server.channel());
        grpc.ready().await.unwrap();
        let request = with_token(tokio_stream::iter([request]), token);
        let path = PathAndQuery::try_from(path).unwrap();
        let mut responses = grpc.streaming(request, path, RawCodec).await?.into_inner();
        Ok(responses.message().await?.unwrap_or_default())
    }

    /// Like [`World::call`], but discards the response and returns only the message of an error.
    pub async fn outcome(
        &self,
        path: &str,
        request: &impl Message,
        token: Option<&str>,
    ) -> Result<(), String> {
        let response = self.call_raw(path, request.encode_to_vec().into(), token).await;
        response.map(drop).map_err(|status| status.message().to_owned())
    }

    /// Calls a method of the `Auth` service, which must succeed.
    pub async fn change(&self, method: &str, request: &impl Message, token: &str) {
        let path = format!("/etcdserverpb.Auth/{method}");
        self.outcome(&path, request, Some(token)).await.unwrap();
    }
}

pub fn grant(kind: Type, key: &str, end: &str) -> pb::AuthRoleGrantPermissionRequest {
    let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
    let perm = Some(Permission { perm_type: kind as i32, key, range_end });
    pb::AuthRoleGrantPermissionRequest { name: "role".into(), perm }
}

pub const NO_PASSWORD: Option<UserAddOptions> = Some(UserAddOptions { no_password: true });

/// A request with a token.
pub fn with_token<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}
