//! The table of all gRPC methods: service, name, type (unary or streaming), required privilege and
//! handler.
//!
//! Each row states who may call the method while authentication is enabled, so no method can lack
//! an authorization rule. A method that is not in the table cannot be called and has no metrics.

use super::traffic::Shape;
use crate::auth::{AccessLevel, MethodInfo};

/// Passes the table to the macro `$consumer`, the busiest service first. This module takes the
/// names from it, and `services` the handlers.
macro_rules! method_table {
    ($consumer:ident) => {
        $consumer! {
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
                "AuthStatus" => Unary Public auth_status;
                "Authenticate" => Unary Public authenticate;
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
            "revdpb.Migration" migration {
                "MigrationStatus" => Unary Public status;
                "Cutover" => Unary Public cutover;
            }
            "revdpb.Tokens" auth {
                "RotateKeys" => Unary Admin rotate_keys;
            }
            "revdpb.Tenancy" tenancy {
                "ListClients" => Unary Admin list_clients;
                "Disconnect" => Unary Admin disconnect;
                "GetLimits" => Unary Admin get_limits;
                "SetLimits" => Unary Admin set_limits;
                "UserLeases" => Unary Admin user_leases;
            }
            "grpc.health.v1.Health" health {
                "Check" => Unary Public check;
                "Watch" => ServerStream Public watch;
            }
        }
    };
}
pub(crate) use method_table;

/// A service's name, and its methods.
pub(super) type Listed = (&'static str, &'static [(&'static MethodInfo, Shape)]);

macro_rules! list_methods {
    ($($service:literal $field:ident {
        $($name:literal => $shape:ident $level:ident $function:ident;)+
    })+) => {
        &[$(($service, &[$(
            (&MethodInfo { name: $name, level: AccessLevel::$level }, Shape::$shape),
        )+]),)+]
    };
}

/// The methods of each service.
pub(super) const METHODS: &[Listed] = method_table!(list_methods);
