//! A server with authentication, whose sizes are all proportional to one scale.
//!
//! | what | how many |
//! | --- | --- |
//! | keys under [`KEYS`], each written twice and attached to [`LARGE_LEASE`] | [`World::many`] |
//! | leases, users, and permissions of the role [`LARGE_ROLE`] | [`World::many`] each |
//! | roles | [`World::roles`] |
//! | users with the role [`TEAM`], and their watch streams | [`World::some`] each |
//! | permissions of that role, and of the user `client` | [`World::some`] each |
//! | idle watchers on those streams | [`STREAM_WATCHERS`] each |

use std::ops::Range;

use bytes::Bytes;
use revd_api::authpb::permission::Type;
use revd_api::authpb::{Permission, UserAddOptions};
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::request_op::Request;
use tokio::sync::Mutex;
use tonic::transport::{Channel, Endpoint};

use super::client::{Client, Stream};
use super::meter::Meter;
use crate::support::cluster::eventually;
use crate::support::users::{PASSWORD, add_users};
use crate::support::{self, Server};

pub const KEYS: &str = "/keys/";
pub const VALUE: Bytes = Bytes::from_static(&[b'v'; 64]);
/// The other leases have the IDs from 1 to [`World::many`], and no keys.
pub const LARGE_LEASE: i64 = 1 << 40;
pub const LEASE_TTL: i64 = 86_400;
/// The role of `client`.
pub const CLIENT_ROLE: &str = "role";
pub const LARGE_ROLE: &str = "large";
pub const TEAM: &str = "team";
pub const STREAM_WATCHERS: usize = 10;

/// How often a case repeats a small call, so that a cost per stream exceeds the noise.
pub const REPEATS: usize = 20;

const TXN_PUTS: usize = 50;

const FLAGS: &[&str] = &[
    "--unsafe-no-fsync",
    "--log-level=error",
    "--bcrypt-cost=4",
    "--auth-token-ttl=86400",
    "--max-request-bytes=8388608",
];

pub struct World {
    pub scale: usize,
    /// May read and write all keys that start with a slash.
    pub client: Client,
    pub root: Client,
    /// The streams of the users with the role [`TEAM`].
    pub team: Mutex<Vec<Stream>>,
    pub meter: Meter,
    /// The revision after the first write of all keys.
    pub old_revision: i64,
    pub server: Server,
    ports: (u16, u16),
    dir: tempfile::TempDir,
}

pub fn name(prefix: &str, number: usize) -> String {
    format!("{prefix}{number:08}")
}

pub fn key(prefix: &str, number: usize) -> Bytes {
    name(prefix, number).into()
}

/// The first key and the end of the range of a prefix that ends with a slash.
pub fn bounds(prefix: &str) -> (Bytes, Bytes) {
    (prefix.to_owned().into(), format!("{}0", prefix.strip_suffix('/').unwrap()).into())
}

pub fn range(prefix: &str) -> pb::RangeRequest {
    let (key, range_end) = bounds(prefix);
    pb::RangeRequest { key, range_end, ..Default::default() }
}

pub fn deletion(prefix: &str) -> pb::DeleteRangeRequest {
    let (key, range_end) = bounds(prefix);
    pb::DeleteRangeRequest { key, range_end, prev_kv: false }
}

pub fn put(key: Bytes, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key, value: VALUE, lease, ..Default::default() }
}

pub fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|it| pb::RequestOp { request: Some(it) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

pub fn key_watcher(key: Bytes) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key, ..Default::default() }
}

pub fn prefix_watcher(prefix: &str) -> pb::WatchCreateRequest {
    let (key, range_end) = bounds(prefix);
    pb::WatchCreateRequest { key, range_end, ..Default::default() }
}

pub fn grant(role: &str, (key, range_end): (Bytes, Bytes)) -> pb::AuthRoleGrantPermissionRequest {
    let perm = Some(Permission { perm_type: Type::Readwrite.into(), key, range_end });
    pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm }
}

pub fn user_without_password(name: String) -> pb::AuthUserAddRequest {
    let options = Some(UserAddOptions { no_password: true });
    pb::AuthUserAddRequest { name, options, ..Default::default() }
}

/// A connection on which a stream that is not read does not block the others.
pub async fn connect(url: &str, stream_window_bytes: u32) -> Channel {
    let endpoint = Endpoint::from_shared(url.to_owned()).unwrap();
    let endpoint = endpoint.initial_connection_window_size(i32::MAX as u32);
    let endpoint = endpoint.initial_stream_window_size(stream_window_bytes);
    eventually(async || endpoint.connect().await).await
}

impl World {
    /// At the scale 4, one visit to each of these exceeds the bound of a turn.
    pub const fn many(&self) -> usize {
        10_000 * self.scale
    }

    /// At the scale 4, the square of this exceeds the bound of a turn.
    pub const fn some(&self) -> usize {
        100 * self.scale
    }

    /// Fewer than the users, whose list is sent in the same way, because each takes a call to add.
    pub const fn roles(&self) -> usize {
        1_000 * self.scale
    }

    pub async fn build(scale: usize) -> Self {
        let (dir, ports) = (support::scratch(), (support::free_port(), support::free_port()));
        let server = Server::start_on(ports, support::revd(), dir.path(), FLAGS);
        let channel = connect(&server.client_url, 1 << 20).await;
        let client = Client { channel, token: None };
        let (root, meter) = (client.clone(), Meter::new(server.id(), &server.client_url));
        let team = Mutex::default();
        let mut world =
            Self { scale, client, root, team, meter, old_revision: 0, server, ports, dir };
        let ids = (1..=world.many() as i64).chain([LARGE_LEASE]);
        let grants = ids.map(|id| pb::LeaseGrantRequest { id, ttl: LEASE_TTL });
        world.root.pipeline::<()>("Lease/LeaseGrant", grants).await;
        world.old_revision = world.write(KEYS, 0..world.many(), LARGE_LEASE).await;
        world.write(KEYS, 0..world.many(), LARGE_LEASE).await;
        add_users(world.root.channel.clone(), "client", "/").await.unwrap();
        world.root = world.log_in("root").await;
        world.add_accounts().await;
        world.reconnect().await;
        world
    }

    async fn add_accounts(&self) {
        let (root, many, some) = (&self.root, 0..self.many(), 0..self.some());
        let users = many.clone().map(|n| user_without_password(name("user", n)));
        root.pipeline::<()>("Auth/UserAdd", users).await;
        let roles =
            (0..self.roles()).map(|n| name("role", n)).chain([TEAM, LARGE_ROLE].map(str::to_owned));
        root.pipeline::<()>("Auth/RoleAdd", roles.map(|name| pb::AuthRoleAddRequest { name }))
            .await;
        let single = |role, n| grant(role, (key("permitted/", n), Bytes::new()));
        let grants = many.map(|n| single(LARGE_ROLE, n)).chain([grant(TEAM, bounds("/idle/"))]);
        let grants =
            grants.chain(some.clone().flat_map(|n| [single(TEAM, n), single(CLIENT_ROLE, n)]));
        root.pipeline::<()>("Auth/RoleGrantPermission", grants).await;
        for user in some.map(|n| name(TEAM, n)) {
            self.add_user(&user, &[TEAM]).await;
        }
    }

    pub async fn add_user(&self, user: &str, roles: &[&str]) {
        let (name, password) = (user.to_owned(), PASSWORD.to_owned());
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        self.root.call::<()>("Auth/UserAdd", add).await;
        for &role in roles {
            let grant = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
            self.root.call::<()>("Auth/UserGrantRole", grant).await;
        }
    }

    pub async fn log_in(&self, user: &str) -> Client {
        let client = Client { channel: self.root.channel.clone(), token: None };
        let login = pb::AuthenticateRequest { name: user.into(), password: PASSWORD.into() };
        let response: pb::AuthenticateResponse = client.call("Auth/Authenticate", login).await;
        Client { token: Some(response.token), ..client }
    }

    /// Replaces the connection, the tokens and the streams of the team.
    pub async fn reconnect(&mut self) {
        self.team.get_mut().clear();
        self.root.channel = connect(&self.server.client_url, 1 << 20).await;
        (self.root, self.client) = (self.log_in("root").await, self.log_in("client").await);
        for user in 0..self.some() {
            let client = self.log_in(&name(TEAM, user)).await;
            let keys = (0..STREAM_WATCHERS).map(|n| key("/idle/", user * STREAM_WATCHERS + n));
            let stream = client.watch(keys.map(key_watcher)).await;
            self.team.get_mut().push(stream);
        }
        assert_eq!(self.count(KEYS).await, self.many());
    }

    /// Makes the team's streams notice a change of roles now. They would wait for a timer, and
    /// their work could then fall into the next case.
    pub async fn poll_team(&self) {
        for stream in self.team.lock().await.iter_mut() {
            stream.progress().await;
        }
    }

    pub async fn restart(&mut self) {
        self.server.signal(rustix::process::Signal::KILL);
        self.server.ended().await;
        self.server = Server::start_on(self.ports, support::revd(), self.dir.path(), FLAGS);
        self.meter = Meter::new(self.server.id(), &self.server.client_url);
        self.reconnect().await;
        // Loads all pages.
        self.root.call::<()>("Maintenance/HashKV", ()).await;
    }

    /// See [`Meter::measure`].
    pub async fn measure<T>(&self, calls: impl Future<Output = T>) -> T {
        self.meter.measure(calls).await
    }

    /// Measures [`REPEATS`] calls, which are given their number.
    pub async fn repeat(&self, call: impl AsyncFn(usize)) {
        let calls = async {
            for number in 0..REPEATS {
                call(number).await;
            }
        };
        self.measure(calls).await;
    }

    /// Puts numbered keys, and returns the revision of the last write.
    pub async fn write(&self, prefix: &str, numbers: Range<usize>, lease: i64) -> i64 {
        let txns = numbers.clone().step_by(TXN_PUTS).map(|first| {
            let numbers = first..numbers.end.min(first + TXN_PUTS);
            txn(numbers.map(|n| Request::RequestPut(put(key(prefix, n), lease))))
        });
        let responses: Vec<pb::TxnResponse> = self.root.pipeline("KV/Txn", txns).await;
        responses.iter().map(|response| response.header.unwrap().revision).max().unwrap()
    }

    /// Deletes a prefix, and returns the number of its keys.
    pub async fn delete(&self, prefix: &str) -> usize {
        let response: pb::DeleteRangeResponse =
            self.client.call("KV/DeleteRange", deletion(prefix)).await;
        response.deleted as usize
    }

    pub async fn count(&self, prefix: &str) -> usize {
        let request = pb::RangeRequest { count_only: true, ..range(prefix) };
        self.client.call::<pb::RangeResponse>("KV/Range", request).await.count as usize
    }

    pub async fn status(&self) -> pb::StatusResponse {
        self.client.call("Maintenance/Status", ()).await
    }

    pub async fn revision(&self) -> i64 {
        self.status().await.header.unwrap().revision
    }
}
