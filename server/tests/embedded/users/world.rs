//! A server with users, and clients that show a token or none.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use http::uri::PathAndQuery;
use prost::Message;
use revd_api::authpb::permission::Type;
use revd_api::authpb::{Permission, UserAddOptions};
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::{self as pb};
use revd_disk::Sim;
use revd_server::{Config, Server};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Status};

/// The token of nobody.
pub const BAD: &str = "abc";

/// A server on a disk that outlives it.
pub struct World {
    pub disk: Sim,
    pub server: Server,
}

impl World {
    /// Authentication is off.
    pub async fn open() -> Self {
        Self::on(Sim::new(1), |_| {}).await
    }

    pub async fn on(disk: Sim, set: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new("n1", "data");
        set(&mut config);
        let server = Server::start_on(Arc::new(disk.clone()), config).await.unwrap();
        Self { disk, server }
    }

    /// Has the users `root`, who may do everything, and `ada`, with the role `role`, which has
    /// these permissions. Authentication is on.
    pub async fn closed(permissions: &[(Type, &str, &str)]) -> Self {
        let world = Self::open().await;
        world.close(permissions).await;
        world
    }

    pub async fn close(&self, permissions: &[(Type, &str, &str)]) {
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
        for (of, key, end) in permissions {
            auth.role_grant_permission(grant(*of, key, end)).await.unwrap();
        }
        auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    }

    /// Logs a user in with the password that [`World::close`] has set.
    pub async fn token(&self, user: &str) -> String {
        self.log_in(user, &format!("{user}'s password")).await.unwrap()
    }

    pub async fn log_in(&self, user: &str, password: &str) -> Result<String, Status> {
        let (name, password) = (user.into(), password.into());
        let asked = pb::AuthenticateRequest { name, password };
        let answer = AuthClient::new(self.server.channel()).authenticate(asked).await?;
        Ok(answer.into_inner().token)
    }

    /// Calls a method with one request, and returns the first answer.
    pub async fn call<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
        token: Option<&str>,
    ) -> Result<A, Status> {
        let answer = self.ask(path, request.encode_to_vec().into(), token).await?;
        Ok(A::decode(answer).unwrap())
    }

    async fn ask(&self, path: &str, request: Bytes, token: Option<&str>) -> Result<Bytes, Status> {
        let mut grpc = Grpc::new(self.server.channel());
        grpc.ready().await.unwrap();
        let request = shown(tokio_stream::iter([request]), token);
        let path = PathAndQuery::try_from(path).unwrap();
        let mut answers = grpc.streaming(request, path, Plain).await?.into_inner();
        Ok(answers.message().await?.unwrap_or_default())
    }

    /// As [`World::call`], if only the outcome matters. An error is its text.
    pub async fn outcome(
        &self,
        path: &str,
        request: &impl Message,
        token: Option<&str>,
    ) -> Result<(), String> {
        let answer = self.ask(path, request.encode_to_vec().into(), token).await;
        answer.map(drop).map_err(|status| status.message().to_owned())
    }

    /// Makes a change of users or roles, which must succeed.
    pub async fn change(&self, method: &str, request: &impl Message, token: &str) {
        let path = format!("/etcdserverpb.Auth/{method}");
        self.outcome(&path, request, Some(token)).await.unwrap();
    }
}

pub fn grant(of: Type, key: &str, end: &str) -> pb::AuthRoleGrantPermissionRequest {
    let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
    let perm = Some(Permission { perm_type: of as i32, key, range_end });
    pb::AuthRoleGrantPermissionRequest { name: "role".into(), perm }
}

pub const NO_PASSWORD: Option<UserAddOptions> = Some(UserAddOptions { no_password: true });

/// A request with a token.
pub fn shown<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

/// Messages as they are on the wire.
struct Plain;

impl Codec for Plain {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
