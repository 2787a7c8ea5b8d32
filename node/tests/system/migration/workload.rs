//! A random workload of key, lease and user changes for the migration tests.
//!
//! Many of the requests are rejected, and some time out. Neither matters: the expected state is
//! read from etcd afterwards. No random choice depends on a response, so a seed has the same
//! requests in each run.

use revd_api::authpb::{Permission, UserAddOptions};
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::request_op::Request;
use revd_client::Connection;
use revd_sim::Chance;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::group::{Group, PASSWORD, REQUEST_TIMEOUT, eventually};

const USERS: [&str; 2] = ["ada", "bob"];
const ROLES: [&str; 2] = ["reader", "writer"];

/// The passwords of all users but `root`.
pub const PASSWORDS: [&str; 2] = ["first", "second"];

pub struct Workload {
    rng: Chance,
    /// IDs are not reused: etcd 3.4 would replay a rejected put with a lease that came later.
    last_lease: i64,
}

/// Treats the error of a repeated request as success.
pub fn idempotent<T>(result: Result<T, Status>, done_already: &str) -> Result<(), Status> {
    result.map(drop).or_else(|status| match status.message().contains(done_already) {
        true => Ok(()),
        false => Err(status),
    })
}

/// Puts a key, and returns the revision.
pub async fn put(connection: &Connection, key: &str) -> Result<i64, Status> {
    let put = pb::PutRequest { key: key.to_owned().into(), ..Default::default() };
    let response = KvClient::new(connection.clone()).put(put).await?;
    Ok(response.into_inner().header.unwrap().revision)
}

impl Workload {
    pub const fn new(rng: Chance) -> Self {
        Self { rng, last_lease: 0 }
    }

    /// Creates `root`, and a key that is never deleted.
    pub async fn prepare(group: &Group) {
        let connection = group.connect_to_leader().await;
        eventually("the creation of root", async || {
            let (mut auth, root) = (AuthClient::new(connection.clone()), || "root".to_owned());
            let password = PASSWORD.to_owned();
            let user = pb::AuthUserAddRequest { name: root(), password, ..Default::default() };
            idempotent(auth.user_add(user).await, "already exists")?;
            let role = pb::AuthRoleAddRequest { name: root() };
            idempotent(auth.role_add(role).await, "already exists")?;
            let grant = pb::AuthUserGrantRoleRequest { user: root(), role: root() };
            auth.user_grant_role(grant).await?;
            put(&connection, "permanent").await
        })
        .await;
    }

    /// Sends `count` requests, and waits until none of them can still take effect.
    pub async fn write(&mut self, group: &Group, count: usize) {
        let mut connection = group.connect_to_leader().await;
        for _ in 0..count {
            let rng = Chance::new(self.rng.next());
            let request = self.request(rng, connection.clone());
            let result = timeout(REQUEST_TIMEOUT, request).await;
            if result
                .unwrap_or(Err(Status::unavailable("")))
                .is_err_and(|status| status.code() == Code::Unavailable)
            {
                connection = group.connect_to_leader().await;
            }
        }
        self.fence(group).await;
    }

    /// Commits an entry after all earlier requests. It changes no key, because etcd 3.4 saves its
    /// applied index with each change of a key, and a stale index is the harder case.
    pub async fn fence(&mut self, group: &Group) {
        let (connection, grant) = (group.connect_to_leader().await, self.grant());
        eventually("a lease grant", async || {
            let granted = LeaseClient::new(connection.clone()).lease_grant(grant).await;
            idempotent(granted, "already exists")
        })
        .await;
    }

    fn grant(&mut self) -> pb::LeaseGrantRequest {
        self.last_lease += 1;
        pb::LeaseGrantRequest { id: self.last_lease, ttl: 3_600 + self.last_lease }
    }

    async fn request(&mut self, mut rng: Chance, connection: Connection) -> Result<(), Status> {
        let mut kv = KvClient::new(connection.clone());
        let mut leases = LeaseClient::new(connection.clone());
        let lease = (self.last_lease - rng.below(4) as i64).max(0);
        match rng.below(100) {
            0..35 => kv.put(random_put(&mut rng, lease)).await.map(drop),
            35..43 => kv.delete_range(random_delete(&mut rng)).await.map(drop),
            43..58 => kv.txn(random_txn(&mut rng, lease)).await.map(drop),
            58..64 => leases.lease_grant(self.grant()).await.map(drop),
            64..69 => leases.lease_revoke(pb::LeaseRevokeRequest { id: lease }).await.map(drop),
            69..72 => {
                let range = pb::RangeRequest { key: "any".into(), ..Default::default() };
                let now = kv.range(range).await?.into_inner().header.unwrap().revision;
                let revision = (now - rng.pick(&[0, 1, 5, 20])).max(1);
                let physical = rng.permille(500);
                kv.compact(pb::CompactionRequest { revision, physical }).await.map(drop)
            }
            _ => change_users(&mut rng, AuthClient::new(connection)).await,
        }
    }
}

fn random_key(rng: &mut Chance) -> bytes::Bytes {
    format!("k{}{}", rng.below(4), rng.below(4)).into()
}

fn random_put(rng: &mut Chance, lease: i64) -> pb::PutRequest {
    let longest = rng.pick(&[0, 20, 20, 500, 9_000]);
    let value = vec![rng.next() as u8; rng.size(0, longest)].into();
    let lease = if rng.permille(400) { lease } else { 0 };
    let put = pb::PutRequest { key: random_key(rng), ..Default::default() };
    match rng.below(10) {
        0 => pb::PutRequest { ignore_value: true, lease, ..put },
        1 => pb::PutRequest { ignore_lease: true, value, ..put },
        _ => pb::PutRequest { value, lease, ..put },
    }
}

fn random_delete(rng: &mut Chance) -> pb::DeleteRangeRequest {
    let range_end = if rng.permille(300) { random_key(rng) } else { "".into() };
    pb::DeleteRangeRequest { key: random_key(rng), range_end, ..Default::default() }
}

fn random_txn(rng: &mut Chance, lease: i64) -> pb::TxnRequest {
    let compare = pb::Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        key: random_key(rng),
        target_union: Some(TargetUnion::Version(rng.below(2) as i64)),
        ..Default::default()
    };
    let [success, failure] = [(); 2].map(|()| {
        let requests = (0..rng.below(4)).map(|_| match rng.below(4) {
            0 => Request::RequestDeleteRange(random_delete(rng)),
            1 => Request::RequestRange(pb::RangeRequest {
                key: random_key(rng),
                ..Default::default()
            }),
            _ => Request::RequestPut(random_put(rng, lease)),
        });
        requests.map(|request| pb::RequestOp { request: Some(request) }).collect()
    });
    pb::TxnRequest { compare: vec![compare], success, failure }
}

async fn change_users(rng: &mut Chance, mut auth: AuthClient<Connection>) -> Result<(), Status> {
    let [name, role, password] = [USERS, ROLES, PASSWORDS].map(|all| rng.pick(&all).to_owned());
    let (key, range_end) = rng.pick(&[("k0", "k2"), ("k11", ""), ("k3", "\0")]);
    let (key, range_end) = (key.into(), range_end.into());
    match rng.below(20) {
        0..3 => {
            let options = Some(UserAddOptions { no_password: rng.permille(200) });
            let user = pb::AuthUserAddRequest { name, password, options, ..Default::default() };
            auth.user_add(user).await.map(drop)
        }
        3 => auth.user_delete(pb::AuthUserDeleteRequest { name }).await.map(drop),
        4..6 => {
            let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
            auth.user_change_password(change).await.map(drop)
        }
        6..9 => auth.role_add(pb::AuthRoleAddRequest { name: role }).await.map(drop),
        9 => auth.role_delete(pb::AuthRoleDeleteRequest { role }).await.map(drop),
        10..12 => {
            auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: name, role }).await.map(drop)
        }
        12 => auth.user_revoke_role(pb::AuthUserRevokeRoleRequest { name, role }).await.map(drop),
        13..16 => {
            let perm = Some(Permission { perm_type: rng.below(3) as i32, key, range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: role, perm };
            auth.role_grant_permission(grant).await.map(drop)
        }
        16 => {
            let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            auth.role_revoke_permission(revoke).await.map(drop)
        }
        17..19 => auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop),
        _ => auth.auth_disable(pb::AuthDisableRequest {}).await.map(drop),
    }
}
