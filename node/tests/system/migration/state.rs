//! Reads and compares everything that a migration must preserve, as a client sees it on one member.

use std::collections::BTreeSet;

use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::mvccpb::{Event, KeyValue};
use revd_client::Connection;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::group::{Group, Member, eventually};
use super::workload::{PASSWORDS, put};

/// One line for each fact, so that a difference is easy to show.
pub struct State {
    pub revision: i64,
    compacted: i64,
    /// HashKV; `None` if it cannot be compared.
    pub hash: Option<u32>,
    facts: BTreeSet<String>,
}

impl State {
    /// Reads the present state, or the keys and the history up to a revision.
    pub async fn read(member: &Member, revision: Option<i64>) -> Self {
        let what = format!("reading the state of {}", member.name);
        eventually(&what, async || {
            let connection = member.connect().await?;
            let mut state = Self { revision: 0, compacted: 0, hash: None, facts: BTreeSet::new() };
            state.add_key_space(&connection, revision.unwrap_or(0)).await?;
            state.add_leases(&connection).await?;
            state.add_users(&connection, member).await?;
            Ok::<_, Status>(state)
        })
        .await
    }

    pub fn has_key(&self, key: &str) -> bool {
        self.facts.iter().any(|fact| fact.starts_with(&format!("key b{key:?} ")))
    }

    /// Panics unless the member has this state: now, or at its revision if there may be later ones.
    pub async fn assert_at(&self, member: &Member, has_later_revisions: bool) {
        let found = Self::read(member, has_later_revisions.then_some(self.revision)).await;
        assert_eq!(found.compacted, self.compacted, "the compaction revision of {}", member.name);
        let missing: Vec<_> = self.facts.difference(&found.facts).take(12).collect();
        let surplus: Vec<_> = found.facts.difference(&self.facts).take(12).collect();
        assert!(
            found.facts == self.facts,
            "{} serves different data.\nOnly expected: {missing:#?}\nOnly found: {surplus:#?}",
            member.name
        );
        assert_eq!(self.hash.and(found.hash), self.hash, "the HashKV of {}", member.name);
    }

    /// Panics unless the cluster accepts a write, with a revision after this state's.
    pub async fn assert_writable(&self, group: &Group) {
        let connection = group.connect_to_leader().await;
        let revision = eventually("a put", async || put(&connection, "migrated").await).await;
        assert!(revision > self.revision, "revision {revision} after {}", self.revision);
    }

    async fn add_key_space(&mut self, connection: &Connection, at: i64) -> Result<(), Status> {
        let mut kv = KvClient::new(connection.clone()).max_decoding_message_size(usize::MAX);
        let all =
            pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        let keys = kv.range(pb::RangeRequest { revision: at, ..all.clone() }).await?.into_inner();
        self.revision = if at == 0 { keys.header.unwrap().revision } else { at };
        self.facts.extend(keys.kvs.iter().map(|kv| format!("key {}", describe(&kv.unwrap()))));

        let mut maintenance = MaintenanceClient::new(connection.clone());
        let hashed = maintenance.hash_kv(pb::HashKvRequest { revision: at }).await?.into_inner();
        self.compacted = hashed.compact_revision;
        self.facts.insert(format!("at revision {}", self.revision));
        self.hash = Some(hashed.hash);

        let oldest = self.compacted.max(1);
        let keys = kv.range(pb::RangeRequest { revision: oldest, ..all }).await?.into_inner();
        self.facts.extend(keys.kvs.iter().map(|kv| format!("oldest {}", describe(&kv.unwrap()))));
        self.add_events(connection, oldest).await
    }

    async fn add_events(&mut self, connection: &Connection, mut seen: i64) -> Result<(), Status> {
        if seen == self.revision {
            return Ok(());
        }
        let (key, range_end, start_revision) = ("\0".into(), "\0".into(), seen + 1);
        let all = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(all)) };
        // The stream only closes once its requests have ended, and an open one prevents cutover.
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        sender.send(request).await.unwrap();
        let requests = ReceiverStream::new(requests);
        let mut client = WatchClient::new(connection.clone()).max_decoding_message_size(usize::MAX);
        let (mut responses, mut count) = (client.watch(requests).await?.into_inner(), 0);
        while seen < self.revision {
            let response = responses.message().await?.filter(|response| !response.canceled);
            for event in response.ok_or(Status::aborted("the watch has ended"))?.events {
                let event = Event::decode(event).unwrap();
                let (kind, kv) = (event.r#type, event.kv.unwrap());
                (seen, count) = (kv.mod_revision, count + 1);
                if seen <= self.revision {
                    self.facts.insert(format!("event {count}: {kind} {}", describe(&kv)));
                }
            }
        }
        Ok(())
    }

    async fn add_leases(&mut self, connection: &Connection) -> Result<(), Status> {
        let mut client = LeaseClient::new(connection.clone());
        for lease in client.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner().leases {
            let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: true };
            let mut lease = client.lease_time_to_live(request).await?.into_inner();
            lease.keys.sort();
            let pb::LeaseTimeToLiveResponse { id, granted_ttl, keys, .. } = lease;
            self.facts.insert(format!("lease {id} of {granted_ttl} s with {keys:?}"));
        }
        Ok(())
    }

    async fn add_users(&mut self, connection: &Connection, member: &Member) -> Result<(), Status> {
        let mut auth = AuthClient::new(connection.clone());
        for role in auth.role_list(pb::AuthRoleListRequest {}).await?.into_inner().roles {
            let found = auth.role_get(pb::AuthRoleGetRequest { role: role.clone() }).await?;
            // Only from 3.5 on does etcd list the implicit permission of root.
            let permissions = Some(found.into_inner().perm).filter(|_| role != "root");
            self.facts.insert(format!("role {role}: {permissions:?}"));
        }
        let mut anonymous = AuthClient::new(member.connect_as(None).await?);
        for name in auth.user_list(pb::AuthUserListRequest {}).await?.into_inner().users {
            let found = auth.user_get(pb::AuthUserGetRequest { name: name.clone() }).await?;
            self.facts.insert(format!("user {name}: {:?}", found.into_inner().roles));
            for password in PASSWORDS {
                let login =
                    pb::AuthenticateRequest { name: name.clone(), password: password.into() };
                let result = match anonymous.authenticate(login).await {
                    Ok(_) => "accepted",
                    Err(status) if status.message().contains("not enabled") => "not needed",
                    Err(status) if status.message().contains("authentication failed") => "rejected",
                    Err(status) => return Err(status),
                };
                self.facts.insert(format!("password {password} of {name}: {result}"));
            }
        }
        Ok(())
    }
}

fn describe(kv: &KeyValue) -> String {
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = kv;
    let sum = value.iter().fold(0_u32, |sum, byte| sum.wrapping_mul(31) ^ u32::from(*byte));
    let value = format!("{} bytes with checksum {sum:x}", value.len());
    format!("{key:?} {create_revision}..{mod_revision} version {version} lease {lease}: {value}")
}

/// The members in the order of their IDs, as the leader lists them.
pub async fn members(group: &Group) -> Vec<pb::Member> {
    let mut members = eventually("listing the members", async || {
        let mut client = ClusterClient::new(group.connect_to_leader().await);
        client.member_list(pb::MemberListRequest { linearizable: true }).await
    })
    .await
    .into_inner()
    .members;
    members.sort_by_key(|member| member.id);
    members
}
