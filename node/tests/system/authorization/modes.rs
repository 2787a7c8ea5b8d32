//! The server configurations (modes) and ports that the authorization tests cover, and the expected
//! outcome of each request for each of them.

use super::callers::Credential::Token;
use super::callers::{Caller, DELETED, Identity, Permission};
use super::operations::{GATEWAY, Needs, Operation};
use super::transport::Protocol;

/// Defines the modes together with their tests, so that no mode is left untested. Each takes about
/// 20 s, so the standard tier runs only the first.
macro_rules! modes {
    (
        #[$first_doc:meta] $first:ident => $first_test:ident,
        $($(#[$doc:meta])* $mode:ident => $test:ident,)+
    ) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mode {
            #[$first_doc] $first,
            $($(#[$doc])* $mode,)+
        }

        impl Mode {
            pub const ALL: &[Self] = &[Self::$first, $(Self::$mode),+];
        }

        #[tokio::test]
        async fn $first_test() {
            super::matrix::run(Mode::$first).await;
        }

        $(#[tokio::test]
        #[ignore = "full tier: cargo xtask full"]
        async fn $test() {
            super::matrix::run(Mode::$mode).await;
        })+
    };
}

modes! {
    /// Forwards writes, lease renewals and membership changes to the leader.
    Follower => a_follower,
    /// The only voter of its cluster.
    Leader => a_leader,
    Learner => a_learner,
    /// One of two voters, while the other one is down.
    NoQuorum => a_member_without_a_quorum,
    /// Waits for a discovery service, and has no data yet.
    Discovering => a_member_that_starts_without_data,
    /// Has opened its data, and waits for the first leader before it serves clients.
    Restarting => a_member_that_starts_with_data,
    /// Has separate client ports for gRPC and HTTP.
    SplitPorts => a_member_with_separate_ports_for_grpc_and_http,
    /// Issues JSON Web Tokens.
    Jwt => a_member_that_issues_json_web_tokens,
    /// Live migration with `--follow-user root`. The member has no keys or users yet.
    UserBeforeCopy => a_migration_as_user_root_before_the_first_copy,
    UserAfterCopy => a_migration_as_user_root_after_the_first_copy,
    /// Live migration with a `--follow-cert` that names root.
    CertificateBeforeCopy => a_migration_with_a_root_certificate_before_the_first_copy,
    CertificateAfterCopy => a_migration_with_a_root_certificate_after_the_first_copy,
    /// Live migration from a source that has never responded, so the member knows no users.
    SourceDown => a_migration_whose_source_does_not_respond,
    /// After the cutover, with the flags of the migration still set.
    Migrated => a_member_after_its_migration,
    /// A gRPC proxy with default settings.
    Proxy => a_proxy,
    /// A gRPC proxy that presents a client certificate without a name to the server.
    ProxyWithCertificate => a_proxy_with_a_nameless_certificate,
    /// The same behind a sidecar with root's certificate, which the proxy itself will not use.
    ProxyAsRoot => a_proxy_with_a_root_certificate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// `--listen-client-urls`
    Client,
    /// The same, if `--listen-client-http-urls` is set.
    GrpcOnly,
    /// `--listen-client-http-urls`
    HttpOnly,
    /// `--listen-metrics-urls`
    Metrics,
    /// `--listen-console-urls`
    Console,
    /// `--listen-peer-urls`
    Peer,
    /// `--listen-addr` of the gRPC proxy.
    Proxy,
    /// `--metrics-addr` of the gRPC proxy.
    ProxyMetrics,
}

/// The expected outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// It succeeds, and the response contains this text.
    Success(Option<&'static str>),
    /// It passes authorization, and then fails with this text.
    Error(&'static str),
    /// It is rejected with one of these texts.
    Rejected(&'static [&'static str]),
    /// The port does not have the operation.
    Absent,
    /// The member cannot serve it now, so it fails or times out.
    Unavailable { is_authorized: bool },
}

/// One cell of the matrix.
#[derive(Clone, Debug)]
pub struct Cell {
    pub operation: &'static Operation,
    pub caller: &'static Caller,
    pub port: Port,
    pub protocol: Protocol,
    /// The path of a gRPC method in this protocol, or of the HTTP route.
    pub path: String,
}

impl Cell {
    fn is_gateway(&self) -> bool {
        self.operation.route().is_none() && self.protocol != Protocol::Grpc
    }

    /// Whether the port has the operation in this protocol.
    pub fn exists(&self) -> bool {
        if self.is_gateway() { GATEWAY } else { self.operation.ports }.contains(&self.port)
    }
}

impl Mode {
    pub fn ports(self) -> &'static [Port] {
        match self {
            Self::SplitPorts => &[Port::GrpcOnly, Port::HttpOnly],
            Self::Proxy | Self::ProxyWithCertificate | Self::ProxyAsRoot => {
                &[Port::Proxy, Port::ProxyMetrics]
            }
            _ => &[Port::Client, Port::Metrics, Port::Peer, Port::Console],
        }
    }

    pub fn is_before_copy(self) -> bool {
        matches!(self, Self::UserBeforeCopy | Self::CertificateBeforeCopy | Self::SourceDown)
    }

    pub fn is_migrating(self) -> bool {
        self.is_before_copy() || matches!(self, Self::UserAfterCopy | Self::CertificateAfterCopy)
    }

    pub fn has_console_logins(self) -> bool {
        !matches!(self, Self::Discovering | Self::Restarting | Self::SourceDown)
    }

    /// Whether the member has what an operation needs at a port.
    fn provides(self, needs: Needs, port: Port) -> bool {
        match self {
            Self::Discovering => needs == Needs::Nothing && port != Port::Peer,
            Self::Restarting | Self::NoQuorum => {
                !matches!(needs, Needs::Quorum | Needs::VoterAndQuorum)
            }
            Self::Learner => !matches!(needs, Needs::Voter | Needs::VoterAndQuorum),
            Self::Leader
            | Self::Follower
            | Self::SplitPorts
            | Self::Jwt
            | Self::UserBeforeCopy
            | Self::UserAfterCopy
            | Self::CertificateBeforeCopy
            | Self::CertificateAfterCopy
            | Self::SourceDown
            | Self::Migrated
            | Self::Proxy
            | Self::ProxyWithCertificate
            | Self::ProxyAsRoot => true,
        }
    }

    /// Whether the member responds to the request at all.
    fn serves(self, Cell { operation, port, .. }: &Cell) -> bool {
        let is_api = operation.route().is_none()
            || operation.is_v2()
            || (*port == Port::Console && operation.needs != Needs::Nothing);
        let serves_api = match self {
            Self::Restarting => false,
            Self::SourceDown => operation.name.starts_with("Health/"),
            _ => true,
        };
        self.provides(operation.needs, *port) && (serves_api || !is_api)
    }

    /// The identity that a caller has in a request.
    pub fn identity(self, cell: &Cell) -> Identity {
        // A certificate identifies its owner only to the gRPC server that has verified it.
        let is_direct = cell.protocol == Protocol::Grpc && cell.port != Port::Proxy;
        let needs_source =
            self.is_before_copy() || (self.is_migrating() && cell.operation.is_forwarded());
        match cell.caller.certificate_only() {
            _ if cell.operation.is_v2() => cell.caller.v2,
            // The console asks for a login if the certificate names no user.
            Some(Identity::Unknown | Identity::Nameless) if cell.port == Port::Console => {
                cell.caller.v3
            }
            Some(identity) if cell.port == Port::Console && !needs_source => identity,
            _ if cell.port == Port::Console => cell.caller.v3,
            Some(identity) if is_direct && !needs_source => identity,
            // A JSON Web Token outlives its user.
            _ if self == Self::Jwt && matches!(cell.caller.headers, [Token(DELETED)]) => {
                Identity::Unknown
            }
            _ => cell.caller.v3,
        }
    }

    fn permission(self, operation: &Operation) -> Permission {
        match operation.name {
            name if name.starts_with("Migration/") => {
                if self.is_migrating() {
                    operation.permission
                } else {
                    Permission::Public
                }
            }
            "POST /api/migration" if self.is_migrating() => Permission::Admin,
            // The console does not know yet which key another user could read.
            "POST /api/revisions" | "POST /api/space" if self.is_before_copy() => Permission::Admin,
            // The proxy lists only itself.
            "Cluster/MemberList" if self == Self::Proxy => Permission::Public,
            _ => operation.permission,
        }
    }

    /// The expected outcome of a request in this mode.
    pub fn expected(self, cell: &Cell) -> Expected {
        let Cell { operation, caller, protocol, .. } = cell;
        let is_authorized = self.identity(cell).has(self.permission(operation));
        let is_starting = matches!(self, Self::Discovering | Self::Restarting);
        if !cell.exists() {
            return Expected::Absent;
        }
        // The gateway rejects a certificate with a common name: the client would wrongly assume
        // that the certificate identifies it.
        let has_users = !is_starting && !self.is_before_copy();
        if cell.is_gateway() && caller.has_named_certificate() && has_users {
            let is_websocket = *protocol == Protocol::WebSocket;
            return Expected::Rejected(if is_websocket { &["400 "] } else { &["CommonName"] });
        }
        if operation.is_v2() && self.is_migrating() {
            // It could check passwords only against users that are missing or stale.
            return Expected::Rejected(&["503 "]);
        }
        if !self.serves(cell) {
            return match (self, operation.route()) {
                (Self::Learner, None) => Expected::Rejected(&["rpc not supported for learner"]),
                _ => Expected::Unavailable { is_authorized },
            };
        }
        if is_authorized { self.authorized(operation) } else { self.rejection(cell) }
    }

    fn rejection(self, cell: &Cell) -> Expected {
        let identity = self.identity(cell);
        let ignores_certificate = self.is_migrating()
            && cell.protocol == Protocol::Grpc
            && cell.caller.has_named_certificate()
            && identity == Identity::Anonymous;
        Expected::Rejected(match cell.operation.permission {
            _ if cell.operation.is_v2() => &["401 "],
            _ if cell.port == Port::Console && identity.has(Permission::User) => &["403 "],
            _ if cell.port == Port::Console => &["401 "],
            // The second error means that a member is down, and could not deny the request.
            Permission::Peer => &["permission denied", "unhealthy cluster"],
            _ if ignores_certificate => &["a client certificate cannot identify the caller"],
            _ => identity.rejections(),
        })
    }

    /// The outcome for an authorized caller, if the member serves the operation.
    fn authorized(self, operation: &Operation) -> Expected {
        let is_leader = !matches!(self, Self::Follower | Self::Learner);
        match operation.name {
            "Maintenance/MoveLeader" if !is_leader => Expected::Error("not leader"),
            "GET /v2/stats/leader" if !is_leader => Expected::Error("not current leader"),
            name if name.contains("/revd/lease/") && !is_leader => Expected::Error("409 "),
            name if name.contains("/revd/lease/") && self.is_before_copy() => {
                Expected::Error("no such lease")
            }
            "Maintenance/Snapshot" if self.is_before_copy() => {
                Expected::Unavailable { is_authorized: true }
            }
            "GET /health" | "GET /readyz" | "GET /readyz/linearizable_read"
                if self.is_before_copy() =>
            {
                Expected::Error("503 ")
            }
            "Tokens/RotateKeys" if self == Self::Jwt => Expected::Error("replace its key files"),
            "Migration/Cutover" if self.is_before_copy() => Expected::Error("cannot cut over"),
            "Migration/Cutover" if !self.is_migrating() && self != Self::Migrated => {
                Expected::Error("no live migration is in progress")
            }
            _ => operation.fails_with.map_or(Expected::Success(operation.returns), Expected::Error),
        }
    }
}
