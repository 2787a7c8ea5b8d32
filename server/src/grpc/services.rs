//! The table of all methods of all services. It tells which method a request is for, how many
//! messages go in each direction, and which function serves it.
//!
//! Each row says who may call the method while authentication is on, so none can be forgotten.
//!
//! The path of a request is `/package.Service/Method`. A method that is not in the table does not
//! exist, neither for clients nor for the counters nor for anything else that uses the table.

use std::sync::{Arc, Weak};

use http::HeaderMap;

use super::exchange::{Asked, Work};
use super::traffic::{Method, Shape, Traffic};
use super::work::{self, Answer};
use crate::auth::{Called, Level};
use crate::call::Call;
use crate::hosted::Hosted;
use crate::limits::{Account, QUOTED_BYTES_MAX, truncate};
use crate::rpc::checks::Door;
use crate::rpc::{self, All};
use crate::spans::{Span, Tracer};
use crate::status::{Code, Status};

/// Serves a call with the function of its method.
pub(super) type Serve = fn(&Arc<All>, Call<Asked>) -> Work;

/// One service with its methods, as the table has it.
pub(super) type Listed = (&'static str, &'static [(&'static Called, Shape, Serve)]);

/// All services of one member. Cheap to clone.
#[derive(Clone)]
pub struct Services(Arc<Shared>);

/// The way back from a service to all of them.
#[derive(Clone)]
pub(crate) struct WeakServices(Weak<Shared>);

impl WeakServices {
    /// `None` once nobody is served any more.
    pub(crate) fn upgrade(&self) -> Option<Services> {
        self.0.upgrade().map(Services)
    }
}

struct Shared {
    all: Arc<All>,
    traffic: Arc<Traffic>,
    tracer: Option<Arc<Tracer>>,
    receive_bytes_max: usize,
    /// The account for calls that come over no connection.
    account: Account,
}

macro_rules! services {
    ($($service:literal $field:ident {
        $($name:literal => $shape:ident $level:ident $function:ident;)+
    })+) => {
        /// The methods of each service, the busiest service first.
        pub(super) const METHODS: &[Listed] = &[$(($service, &[$((
            &Called { name: $name, level: Level::$level },
            Shape::$shape,
            |all, call| {
                let all = Arc::clone(all);
                services!($shape, call, all.$field.$function)
            },
        ),)+]),)+];
    };
    // Each layer of futures keeps a copy of the one within, so there is only one.
    (Unary, $call:ident, $all:ident.$field:ident.$function:ident) => {
        work::unary($call, move |call| async move { $all.$field.$function(call).await?.send() })
    };
    (ServerStream, $call:ident, $all:ident.$field:ident.$function:ident) => {
        work::server_stream($call, move |call| async move {
            let account = call.account.clone();
            Ok(work::encoded($all.$field.$function(call).await?, account))
        })
    };
    (BidiStream, $call:ident, $all:ident.$field:ident.$function:ident) => {
        work::bidi_stream($call, move |call| async move {
            let account = call.account.clone();
            Ok(work::encoded($all.$field.$function(call).await?, account))
        })
    };
}

services! {
    "etcdserverpb.KV" kv {
        "Range" => Unary Keys range;
        "Put" => Unary Keys put;
        "Txn" => Unary Keys txn;
        "DeleteRange" => Unary Keys delete_range;
        "Compact" => Unary Admin compact;
        "RangeStream" => ServerStream Keys range_stream;
    }
    "etcdserverpb.Lease" lease {
        "LeaseGrant" => Unary User lease_grant;
        "LeaseRevoke" => Unary User lease_revoke;
        "LeaseKeepAlive" => BidiStream Keys lease_keep_alive;
        "LeaseTimeToLive" => Unary User lease_time_to_live;
        "LeaseLeases" => Unary User lease_leases;
    }
    "etcdserverpb.Watch" watch {
        "Watch" => BidiStream Keys watch;
    }
    "etcdserverpb.Cluster" cluster {
        "MemberAdd" => Unary Admin member_add;
        "MemberRemove" => Unary Admin member_remove;
        "MemberUpdate" => Unary Admin member_update;
        "MemberList" => Unary User member_list;
        "MemberPromote" => Unary Admin member_promote;
    }
    "etcdserverpb.Maintenance" maintenance {
        "Alarm" => Unary User alarm;
        "Status" => Unary User status;
        "Defragment" => Unary Admin defragment;
        "Hash" => Unary Admin hash;
        "HashKV" => Unary Admin hash_kv;
        "Snapshot" => ServerStream Admin snapshot;
        "MoveLeader" => Unary Admin move_leader;
        "Downgrade" => Unary Admin downgrade;
    }
    "etcdserverpb.Auth" auth {
        "AuthEnable" => Unary Admin auth_enable;
        "AuthDisable" => Unary Admin auth_disable;
        "AuthStatus" => Unary Anybody auth_status;
        "Authenticate" => Unary Anybody authenticate;
        "UserAdd" => Unary Admin user_add;
        "UserGet" => Unary User user_get;
        "UserList" => Unary Admin user_list;
        "UserDelete" => Unary Admin user_delete;
        "UserChangePassword" => Unary Admin user_change_password;
        "UserGrantRole" => Unary Admin user_grant_role;
        "UserRevokeRole" => Unary Admin user_revoke_role;
        "RoleAdd" => Unary Admin role_add;
        "RoleGet" => Unary User role_get;
        "RoleList" => Unary Admin role_list;
        "RoleDelete" => Unary Admin role_delete;
        "RoleGrantPermission" => Unary Admin role_grant_permission;
        "RoleRevokePermission" => Unary Admin role_revoke_permission;
    }
    "v3lockpb.Lock" lock {
        "Lock" => Unary Keys lock;
        "Unlock" => Unary Keys unlock;
    }
    "v3electionpb.Election" election {
        "Campaign" => Unary Keys campaign;
        "Proclaim" => Unary Keys proclaim;
        "Leader" => Unary Keys leader;
        "Observe" => ServerStream Keys observe;
        "Resign" => Unary Keys resign;
    }
    "revdpb.Follow" follow {
        "Progress" => Unary Anybody progress;
        "TakeOver" => Unary Anybody take_over;
    }
    "revdpb.Migration" follow {
        "MigrationStatus" => Unary Anybody status;
        "Cutover" => Unary Anybody cutover;
    }
    "revdpb.Tokens" auth {
        "RotateKeys" => Unary Admin rotate_keys;
    }
    "grpc.health.v1.Health" health {
        "Check" => Unary Anybody check;
        "Watch" => ServerStream Anybody watch;
    }
}

impl Services {
    /// The services of a member. Must be called in a tokio runtime.
    #[must_use]
    pub fn new(hosted: Hosted) -> Self {
        let receive_bytes_max = rpc::receive_bytes_max(&hosted.member);
        let (traffic, tracer) = (Arc::clone(&hosted.traffic), hosted.tracer.clone());
        Self(Arc::new_cyclic(|shared| {
            let all = Arc::new(All::new(hosted, WeakServices(Weak::clone(shared))));
            Shared { all, traffic, tracer, receive_bytes_max, account: Account::unlimited() }
        }))
    }

    pub(crate) fn all(&self) -> &Arc<All> {
        &self.0.all
    }

    /// The counters of all methods.
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        &self.0.traffic
    }

    pub(super) fn door(&self) -> &Door {
        &self.0.all.door
    }

    /// The most bytes that a request may have.
    pub(crate) fn receive_bytes_max(&self) -> usize {
        self.0.receive_bytes_max
    }

    pub(super) fn account(&self) -> &Account {
        &self.0.account
    }

    /// Begins the span of a call, if the call is sampled.
    pub(super) fn span(&self, method: &Arc<Method>, metadata: &HeaderMap) -> Option<Span> {
        self.0.tracer.as_ref()?.begin(method, metadata)
    }

    /// The refusal of a call to an unknown method.
    pub(super) fn unknown(&self, path: &str) -> Status {
        let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
        let service = service.map_or(path, |(service, _)| service);
        let service = truncate(service, QUOTED_BYTES_MAX);
        let text = match METHODS.iter().any(|(known, _)| *known == service) {
            true => format!("unknown method for service {service}"),
            false => format!("unknown service {service}"),
        };
        Status::new(Code::Unimplemented, text)
    }
}
