//! Every gRPC method and HTTP route, with the permission that it requires and a valid request.
//!
//! Each gRPC method is also called at all its paths in the JSON gateway, and over a websocket.
//!
//! Requests are YAML flow mappings, with bytes as plain text. They can use these variables:
//!
//! | variable | value |
//! | --- | --- |
//! | `$N`, `$LEASE` | a number that is unique to the request and its setup; the same in hexadecimal |
//! | `$REV` | the revision in the last response of the setup |
//! | `$ID`, `$HEX` | the id of the member that the setup or the request has added |
//! | `$SELF`, `$OWN_HEX`, `$OWN_URL` | the id and the peer URL of the member under test |
//! | `$URL` | an unused peer URL |

use super::callers::Permission::{self, Admin, Owner, Peer, Public, Read, ReadWrite, User, Write};
use super::modes::Port;
use Needs::{Files, Nothing, Quorum, Voter, VoterAndQuorum};

/// The value of the keys that exist in every mode. Only callers with read permission may see it.
pub const SECRET: &str = "confidential-value";

/// What a member needs to serve an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Served while the member starts.
    Nothing,
    /// Served from the member's own state.
    Files,
    /// The same, but not by a learner.
    Voter,
    /// Served while the cluster has a quorum.
    Quorum,
    /// The same, but not by a learner.
    VoterAndQuorum,
}

/// A gRPC method as `Service/Method`, or an HTTP route as `METHOD /path`, and a request.
pub type Step = (&'static str, &'static str);

/// One row of the matrix.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// As in [`Step`].
    pub name: &'static str,
    pub permission: Permission,
    pub request: &'static str,
    pub ports: &'static [Port],
    pub needs: Needs,
    /// What root does first, so that the request has an effect if it is accepted.
    pub setup: &'static [Step],
    /// What root does after the request has succeeded.
    pub cleanup: &'static [Step],
    /// A text that a successful response contains, and a rejection does not.
    pub returns: Option<&'static str>,
    /// The error that an authorized caller gets, where success would break the cluster or take
    /// long. Other callers must not get that far.
    pub fails_with: Option<&'static str>,
    /// Whether authorized requests would interfere with each other.
    pub is_serial: bool,
    /// Whether the response stays open. It is read until it has [`Operation::returns`].
    pub is_endless: bool,
}

const fn rpc(name: &'static str, permission: Permission, request: &'static str) -> Operation {
    Operation {
        name,
        permission,
        request,
        ports: &[Port::Client, Port::GrpcOnly, Port::Proxy],
        needs: VoterAndQuorum,
        setup: &[],
        cleanup: &[],
        returns: None,
        fails_with: None,
        is_serial: false,
        is_endless: false,
    }
}

const fn http(ports: &'static [Port], name: &'static str, permission: Permission) -> Operation {
    Operation { ports, needs: Files, ..rpc(name, permission, "") }
}

const fn console(name: &'static str, permission: Permission, request: &'static str) -> Operation {
    http(&[Port::Console], name, permission).body(request)
}

impl Operation {
    const fn body(self, request: &'static str) -> Self {
        Self { request, ..self }
    }

    const fn needs(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }

    const fn setup(self, setup: &'static [Step]) -> Self {
        Self { setup, ..self }
    }

    const fn cleanup(self, cleanup: &'static [Step]) -> Self {
        Self { cleanup, is_serial: true, ..self }
    }

    const fn returns(self, text: &'static str) -> Self {
        Self { returns: Some(text), ..self }
    }

    const fn streams(self, text: &'static str) -> Self {
        Self { is_endless: true, ..self.returns(text) }
    }

    const fn fails_with(self, text: &'static str) -> Self {
        Self { fails_with: Some(text), ..self }
    }

    const fn serial(self) -> Self {
        Self { is_serial: true, ..self }
    }

    /// The method and path of an HTTP route; `None` for a gRPC method.
    pub fn route(&self) -> Option<(&'static str, &'static str)> {
        self.name.split_once(' ')
    }

    /// Whether the source cluster serves this method during a live migration.
    pub fn is_forwarded(&self) -> bool {
        if let Some(call) = self.name.strip_prefix("POST /api/") {
            let local = "log-out session cluster charts migration snapshot transfer-leadership \
                         promote-member remove-member disarm-alarm access describe clients \
                         disconnect";
            return !local.split(' ').any(|name| name == call);
        }
        let local = ["Cluster/", "Maintenance/", "Migration/", "Health/", "Tenancy/"];
        self.route().is_none() && !local.iter().any(|service| self.name.starts_with(service))
    }

    /// Whether this is a route of the v2 API.
    pub fn is_v2(&self) -> bool {
        self.route().is_some_and(|(_, path)| path.starts_with("/v2/") || path == "/new")
    }
}

/// The ports that have the JSON gateway.
pub const GATEWAY: &[Port] = &[Port::Client, Port::HttpOnly];
/// The path prefixes of the JSON gateway.
pub const GATEWAY_PREFIXES: [&str; 2] = ["/v3/", "/v3beta/"];

const V2: &[Port] = GATEWAY;
const DEBUG: &[Port] = &[Port::Client, Port::HttpOnly];
const PROBES: &[Port] = &[Port::Client, Port::HttpOnly, Port::Metrics];
const MONITORING: &[Port] =
    &[Port::Client, Port::HttpOnly, Port::Metrics, Port::Proxy, Port::ProxyMetrics];
const VERSION: &[Port] = &[Port::Client, Port::HttpOnly, Port::Peer];
const PROXY: &[Port] = &[Port::Proxy, Port::ProxyMetrics];
const PEER: &[Port] = &[Port::Peer];

const KEY: Step = ("KV/Put", "key: app/$N/key, value: confidential-value");
const LEASE: Step = ("Lease/LeaseGrant", "ID: $N, TTL: 3600");
const LEASED_KEY: Step = ("KV/Put", "key: app/$N/key, lease: $N");
const USER: Step = ("Auth/UserAdd", "name: u$N, options: {no_password: true}");
const ROLE: Step = ("Auth/RoleAdd", "name: r$N");
const GRANT_ROLE: Step = ("Auth/UserGrantRole", "user: u$N, role: r$N");
const GRANT_KEY: Step = ("Auth/RoleGrantPermission", "name: r$N, perm: {key: k}");
const LEARNER: Step = ("Cluster/MemberAdd", "peerURLs: ['$URL'], isLearner: true");
const REMOVE_LEARNER: Step = ("Cluster/MemberRemove", "ID: $ID");
const DISARM: Step = ("Maintenance/Alarm", "action: DEACTIVATE, memberID: 1, alarm: NOSPACE");
/// Stands for a new login of all users.
pub const LOG_IN: Step = ("Auth/Authenticate", "");
const UNDO: &str = "prefix: app/$N/, revision: '2', plannedAt: '$REV', deletesCreated: true, \
                    includesLeased: false";
const V2_KEY: Step = ("PUT /v2/keys/$N", "value=confidential-value");

/// Authorized requests are sent in this order. Rows that affect other rows come last.
#[rustfmt::skip]
pub static OPERATIONS: &[Operation] = &[
    // Keys. No role has a permission for the keys below `other/`.
    rpc("KV/Range", Read, "key: app/secret").returns(SECRET),
    rpc("KV/Range", Read, "key: app/secret, serializable: true").returns(SECRET).needs(Files),
    rpc("KV/Range", Admin, "key: app/, range_end: z").returns(SECRET),
    rpc("KV/RangeStream", Read, "key: app/secret").returns(SECRET),
    rpc("KV/Put", Write, "key: app/$N"),
    rpc("KV/Put", Admin, "key: other/$N"),
    rpc("KV/Put", ReadWrite, "key: app/$N/key, prev_kv: true").setup(&[KEY]).returns(SECRET),
    rpc("KV/DeleteRange", Write, "key: app/$N/key").setup(&[KEY]).returns("deleted"),
    rpc("KV/Txn", Read, "success: [{request_range: {key: app/secret}}]").returns(SECRET),
    rpc("KV/Txn", ReadWrite, "compare: [{key: app/$N}], success: [{request_put: {key: app/$N}}]"),
    rpc("KV/Txn", Admin, "failure: [{request_txn: {success: [{request_put: {key: other/$N}}]}}]"),
    rpc("Watch/Watch", Read, "create_request: {key: app/secret, start_revision: 1}")
        .streams(SECRET).needs(Voter),

    // Leases. Lease 1 has the key `app/leased`.
    rpc("Lease/LeaseGrant", User, "ID: $N, TTL: 3600"),
    rpc("Lease/LeaseRevoke", Write, "ID: $N").setup(&[LEASE, LEASED_KEY]),
    rpc("Lease/LeaseKeepAlive", Write, "ID: 1").streams("3600"),
    rpc("Lease/LeaseTimeToLive", User, "ID: 1").returns("3600"),
    rpc("Lease/LeaseTimeToLive", Read, "ID: 1, keys: true").returns("app/leased"),
    rpc("Lease/LeaseLeases", Read, "").returns("leases").needs(Voter),

    // Locks and elections.
    rpc("Lock/Lock", ReadWrite, "name: app/$N, lease: 1").returns("app/"),
    rpc("Lock/Unlock", Write, "key: app/$N/key").setup(&[KEY]),
    rpc("Election/Campaign", ReadWrite, "name: app/$N, lease: 1").returns("app/"),
    rpc("Election/Proclaim", ReadWrite, "leader: {key: app/$N/key, rev: $REV}").setup(&[KEY]),
    rpc("Election/Resign", ReadWrite, "leader: {key: app/$N/key, rev: $REV}").setup(&[KEY]),
    rpc("Election/Leader", Read, "name: app/election").returns(SECRET),
    rpc("Election/Observe", Read, "name: app/election").streams(SECRET),

    // Monitoring.
    rpc("Health/Check", Public, "").returns("SERVING").needs(Voter),
    rpc("Health/Watch", Public, "").streams("SERVING").needs(Voter),
    http(MONITORING, "GET /metrics", Public).returns("etcd_server_has_leader").needs(Nothing),
    http(MONITORING, "GET /health", Public).returns("true").needs(Quorum),
    http(PROBES, "GET /livez", Public).needs(Nothing),
    http(PROBES, "GET /livez/serializable_read", Public).needs(Nothing),
    http(PROBES, "GET /readyz", Public).needs(VoterAndQuorum),
    http(PROBES, "GET /readyz/data_corruption", Public),
    http(PROBES, "GET /readyz/serializable_read", Public),
    http(PROBES, "GET /readyz/linearizable_read", Public).needs(Quorum),
    http(PROBES, "GET /readyz/non_learner", Public).needs(Voter),
    http(VERSION, "GET /version", Public).returns("etcdserver").needs(Nothing),
    http(DEBUG, "GET /debug/vars", Public).returns("cmdline").needs(Nothing),
    http(DEBUG, "GET /debug/pprof/", Public).returns("Profiles"),
    http(DEBUG, "GET /debug/pprof/cmdline", Public).returns("--data-dir"),
    http(DEBUG, "GET /debug/pprof/profile?seconds=x", Public).fails_with("400 "),
    http(PROXY, "GET /proxy/metrics", Public),
    http(PROXY, "GET /proxy/health", Public).returns("true"),

    // The v2 API.
    http(V2, "GET /v2/keys/secret", Admin).returns(SECRET),
    http(V2, "HEAD /v2/keys/secret", Admin),
    http(V2, "GET /v2/keys/secret?quorum=true", Admin).returns(SECRET).needs(Quorum),
    http(V2, "GET /v2/keys/secret?wait=true&waitIndex=1", Admin).returns(SECRET),
    http(V2, "PUT /v2/keys/$N", Admin).body("value=1").needs(Quorum),
    http(V2, "POST /v2/keys/queue", Admin).body("value=1").needs(Quorum),
    http(V2, "DELETE /v2/keys/$N", Admin).setup(&[V2_KEY]).returns(SECRET).needs(Quorum),
    http(V2, "GET /new", Admin).returns("/_etcd/registry/").needs(Quorum),
    http(V2, "GET /v2/machines", Admin).returns("127.0.0.1"),
    http(V2, "GET /v2/members", Admin).returns("peerURLs"),
    http(V2, "GET /v2/members/leader", Admin).returns("peerURLs").needs(Quorum),
    http(V2, "GET /v2/stats/self", Admin).returns("leaderInfo"),
    http(V2, "GET /v2/stats/store", Admin).returns("getsSuccess"),
    http(V2, "GET /v2/stats/leader", Admin).returns("followers").needs(Quorum),
    http(V2, "GET /v2/auth/enable", Public).returns("enabled"),
    http(V2, "DELETE /v2/auth/enable", Public).fails_with("501 "),
    http(V2, "PUT /v2/auth/users/root", Public).fails_with("501 "),
    http(V2, "PUT /v2/auth/roles/root", Public).fails_with("501 "),

    // The peer port. Peer TLS decides who can connect; users and roles do not apply.
    http(PEER, "GET /members", Public).returns("peerURLs"),
    http(PEER, "GET /revd/stream", Public).fails_with("400 "),
    http(PEER, "POST /revd/confirm/members/remove/1", Public).returns("\"confirmed\":false"),
    http(PEER, "POST /revd/entries", Public).returns("newest"),
    http(PEER, "POST /revd/health", Public).returns("priority"),
    http(PEER, "POST /revd/migration", Public).returns("has_follow"),
    http(PEER, "POST /revd/report", Public).returns("etcd_server_has_leader"),
    http(PEER, "POST /revd/confirm/members/transfer/1", Public).returns("\"confirmed\":false"),
    // Only a self-managed member serves it. `self_managed` tests that it needs the secret.
    http(PEER, "POST /revd/self-managed", Public).fails_with("404 "),
    http(PEER, "POST /revd/hashes", Public).returns("hashes"),
    http(PEER, "POST /revd/terms", Public).returns("["),
    http(PEER, "POST /revd/lease/renew?id=1", Public).returns("3600").needs(Quorum),
    http(PEER, "POST /revd/lease/remaining?id=1", Public).returns("3600").needs(Quorum),

    // The console. `console::keys` tests that listings omit what a user may not read.
    console("GET /", Public, "").needs(Nothing),
    console("GET /download?ticket=guess", Public, "").fails_with("403 ").needs(Nothing),
    console("POST /api/log-in", Public, "name: norole, password: password-of-the-matrix")
        .returns("token"),
    console("POST /api/log-in", Public, "name: root, password: guess").fails_with("401 "),
    console("POST /api/log-out", Public, "").needs(Nothing),
    console("POST /api/session", User, "").returns("isAdmin"),
    console("POST /api/cluster", User, "").returns("peerUrls"),
    console("POST /api/charts", User, "").returns("latencyMs"),
    console("POST /api/migration", User, "").returns("phase"),
    console("POST /api/list", Read, "prefix: app/s").returns("entries"),
    console("POST /api/search", Read, "prefix: app/s, text: c, inValues: true").returns("entries"),
    console("POST /api/locks", Read, "prefix: app/e").returns("locks"),
    console("POST /api/revisions", Read, "").returns("first"),
    console("POST /api/usage", Read, "prefix: app/s").returns("children"),
    console("POST /api/get", Read, "key: app/secret").returns("value"),
    console("POST /api/get", Admin, "key: other/secret").returns("value"),
    console("POST /api/count", Read, "prefix: app/").returns("keys"),
    console("POST /api/versions", Read, "key: app/secret").returns(SECRET),
    console("POST /api/changes", Read, "prefix: app/secret, text: '', after: '1'")
        .returns("changes").needs(Voter),
    console("POST /api/undo-plan", Read, "prefix: app/secret, revision: '1'")
        .returns("plannedAt").needs(Voter),
    console("POST /api/leases", Read, "").returns("grantedTtl").needs(VoterAndQuorum),
    console("POST /api/snapshot", Admin, "").returns("ticket").serial(),
    console("POST /api/access", User, "key: app/secret").returns("writesKey"),
    console("POST /api/describe", User, "key: app/secret, after: ''").returns("yaml"),
    console("POST /api/recent", Read, "prefix: app/secret").returns("revisions").needs(Voter),
    console("POST /api/space", Read, "").returns("quota"),
    console("POST /api/export", Read, "prefix: app/s").returns("ticket").serial(),
    console("POST /api/compact", Admin, "revision: '999999999'").fails_with("future revision")
        .needs(VoterAndQuorum),
    console("POST /api/revoke-lease", Write, "lease: '$LEASE'").setup(&[LEASE, LEASED_KEY])
        .needs(VoterAndQuorum),
    console("POST /api/put", ReadWrite, "key: app/$N, value: '', expected: '0'")
        .needs(VoterAndQuorum),
    console("POST /api/delete", ReadWrite, "key: app/$N/key, expected: '$REV'")
        .setup(&[KEY]).needs(VoterAndQuorum),
    console("POST /api/delete-prefix", ReadWrite, "prefix: app/$N/, countedAt: '$REV'")
        .setup(&[KEY]).needs(VoterAndQuorum),
    console("POST /api/undo", ReadWrite, UNDO).setup(&[KEY]).returns("\"done\":1")
        .needs(VoterAndQuorum),
    console("POST /api/transfer-leadership", Admin, "member: '1'")
        .fails_with("bad leader transferee").needs(VoterAndQuorum),
    console("POST /api/promote-member", Admin, "member: '$OWN_HEX'")
        .fails_with("can only promote a learner").needs(VoterAndQuorum),
    console("POST /api/remove-member", Admin, "member: '$HEX'")
        .setup(&[LEARNER]).serial().needs(VoterAndQuorum),
    console("POST /api/disarm-alarm", Admin, "member: '1', alarm: NOSPACE").needs(VoterAndQuorum),

    console("POST /api/clients", Admin, "byAddress: true").returns("errors"),
    console("POST /api/disconnect", Admin, "user: absent").returns("connections").needs(Quorum),

    // Quotas and limits.
    rpc("Tenancy/ListClients", Admin, "").needs(Files),
    rpc("Tenancy/Disconnect", Admin, "user: absent").needs(Files),
    rpc("Tenancy/GetLimits", Admin, ""),
    rpc("Tenancy/SetLimits", Admin, "limits: {users: [{user: absent, leases: 1}]}")
        .fails_with("there is no user"),
    rpc("Tenancy/UserLeases", Admin, "user: absent"),
    http(PEER, "POST /revd/clients/list", Peer),

    // Users and roles.
    rpc("Auth/AuthStatus", Public, "").returns("enabled"),
    rpc("Auth/Authenticate", Public, "name: norole, password: password-of-the-matrix")
        .returns("token"),
    rpc("Auth/Authenticate", Public, "name: root, password: guess")
        .fails_with("authentication failed"),
    rpc("Auth/UserGet", Owner, "name: reader").returns("readers"),
    rpc("Auth/UserGet", Admin, "name: root").returns("roles"),
    rpc("Auth/RoleGet", Owner, "role: readers").returns("app/"),
    rpc("Auth/UserList", Admin, "").returns("writer"),
    rpc("Auth/RoleList", Admin, "").returns("writers"),
    rpc("Auth/UserAdd", Admin, USER.1),
    rpc("Auth/UserDelete", Admin, "name: u$N").setup(&[USER]),
    rpc("Auth/UserChangePassword", Admin, "name: u$N, password: new").setup(&[USER]),
    rpc("Auth/UserGrantRole", Admin, "user: u$N, role: root").setup(&[USER]),
    rpc("Auth/UserRevokeRole", Admin, "name: u$N, role: r$N").setup(&[USER, ROLE, GRANT_ROLE]),
    rpc("Auth/RoleAdd", Admin, ROLE.1),
    rpc("Auth/RoleDelete", Admin, "role: r$N").setup(&[ROLE]),
    rpc("Auth/RoleGrantPermission", Admin, GRANT_KEY.1).setup(&[ROLE]),
    rpc("Auth/RoleRevokePermission", Admin, "role: r$N, key: k").setup(&[ROLE, GRANT_KEY]),
    rpc("Auth/AuthEnable", Admin, ""),

    // Maintenance.
    rpc("Maintenance/Status", User, "").returns("raftIndex").needs(Files),
    rpc("Maintenance/Alarm", User, "action: GET"),
    rpc("Maintenance/Alarm", Admin, "action: ACTIVATE, memberID: 1, alarm: NOSPACE")
        .returns("NOSPACE").cleanup(&[DISARM]),
    rpc("Maintenance/Alarm", Admin, DISARM.1),
    rpc("Maintenance/Defragment", Admin, "").needs(Voter),
    rpc("Maintenance/Hash", Admin, "").returns("hash").needs(Voter),
    rpc("Maintenance/HashKV", Admin, "").returns("hash").needs(Voter),
    rpc("Maintenance/Snapshot", Admin, "").returns(SECRET).needs(Files).serial(),
    rpc("Maintenance/MoveLeader", Admin, "targetID: $SELF"),
    rpc("Maintenance/Downgrade", Admin, "action: CANCEL"),
    rpc("KV/Compact", Admin, "revision: $REV").setup(&[KEY]).serial(),

    // Members. The v2 API adds only voters, and one that never starts would cost the quorum.
    rpc("Cluster/MemberList", User, "").returns("clientURLs").needs(Voter),
    rpc("Cluster/MemberAdd", Admin, LEARNER.1).returns("peerURLs").cleanup(&[REMOVE_LEARNER]),
    rpc("Cluster/MemberRemove", Admin, "ID: $ID").setup(&[LEARNER]).serial(),
    rpc("Cluster/MemberUpdate", Admin, "ID: $ID, peerURLs: ['$URL-new']")
        .setup(&[LEARNER]).returns("-new").cleanup(&[REMOVE_LEARNER]),
    rpc("Cluster/MemberPromote", Admin, "ID: $SELF").fails_with("can only promote a learner"),
    http(V2, "POST /v2/members", Admin).body("peerURLs: ['$OWN_URL']")
        .fails_with("peerURL exists").needs(VoterAndQuorum),
    http(V2, "PUT /v2/members/$HEX", Admin).body("peerURLs: ['$URL-new']")
        .setup(&[LEARNER]).cleanup(&[REMOVE_LEARNER]).needs(VoterAndQuorum),
    http(V2, "DELETE /v2/members/$HEX", Admin).setup(&[LEARNER]).serial().needs(VoterAndQuorum),
    // A follower uses these routes when root calls the methods above.
    http(PEER, "POST /members/add", Peer).body("id: $N, peerURLs: ['$URL'], isLearner: true"),
    http(PEER, "POST /members/remove/$ID", Peer).setup(&[LEARNER]),
    http(PEER, "POST /members/promote/$ID", Peer).setup(&[LEARNER]),
    http(PEER, "POST /members/transfer/$SELF", Peer),

    // These invalidate all tokens.
    rpc("Tokens/RotateKeys", Admin, "").cleanup(&[LOG_IN]),
    rpc("Auth/AuthDisable", Admin, "").cleanup(&[("Auth/AuthEnable", ""), LOG_IN]),

    // Live migration. Without one, these methods do nothing and are public.
    rpc("Migration/MigrationStatus", Admin, "").returns("phase").needs(Files),
    // Forced, because this test reads directly from the source, which fails the preflight.
    rpc("Migration/Cutover", Admin, "dry_run: true, force: true").needs(Files).serial(),
];
