//! The expected differences between revd and each etcd release, with their reasons.
//!
//! revd matches the newest release, except in what a server reports about itself and for etcd bugs
//! that revd does not copy. A row whose reason starts with "TO MEND" is a known bug in revd. etcd
//! 3.4 also differs from revd wherever later etcd releases changed their behaviour. The numbers in
//! the rows are those of the rules in `tools/xtask/rules.txt`.
//!
//! Each expected difference is a row of a table in this file. A difference without a row fails the
//! test, and so does a row whose difference does not occur.

use crate::support::etcds::Release;

/// One expected difference.
#[derive(Debug)]
pub struct Row {
    /// The reason, prefixed with its number in `tools/xtask/rules.txt`.
    pub rule: &'static str,
    /// A suffix of the method name; empty for all methods.
    pub method: &'static str,
    /// A prefix of the case name; empty for all cases.
    pub case: &'static str,
    /// The path of the field, in which `*` stands for any characters or none.
    pub field: &'static str,
    /// The value from etcd, with `*` like above; empty if the field is absent.
    pub etcd: &'static str,
    /// The value from revd, in the same form.
    pub revd: &'static str,
}

macro_rules! rows {
    ($(
        $rule:literal, $method:literal, $case:literal, $field:literal:
            $etcd:literal => $revd:literal;
    )+) => {
        &[$(Row {
            rule: $rule, method: $method, case: $case, field: $field, etcd: $etcd, revd: $revd,
        }),+]
    };
}

/// The expected differences from a release.
pub fn rows(release: Release) -> &'static [Row] {
    match release {
        Release::Debian => DEBIAN,
        Release::Newest => NEWEST,
    }
}

const NEWEST: &[Row] = rows! {
    "1.15 etcd has it from 3.8 on", "", "", "*header.leader_id": "" => "*";
    "1.20 the same", "/Defragment", "", "header*": "" => "*";
    "1.20 the same", "/MoveLeader", "", "header*": "" => "*";
    "5.14 a compacted watcher has no revision to resume after", "/Watch", "5.14 until it is",
        "header.revision": "*" => "";
    "2.13 3.7 leaves out the lease if only keys are asked for", "KV/Range", "2.13", "kvs[*].lease":
        "" => "*";
    "5.23 a header covers no later event, so that a client can resume after it", "/Watch",
        "5.37 a thousand", "header.revision": "*" => "*";
    "7.17 once it was compacted at 0, 3.7 has the hash of that revision for 0, not the present one",
        "/HashKV", "7.1", "hash": "1084519789" => "*";
    "7.17 the same", "/HashKV", "7.1", "hash_revision": "" => "*";
    "7.17 the same", "/HashKV", "7.1", "compact_revision": "-1" => "*";
    "7.21 the hash is of a layout", "/Hash", "7.21", "hash": "*" => "*";
    "7.25 revd's own version", "/Status", "", "version": "3.7.5" => "3.7.0";
    "7.25 the spaces in this text change with each build of 3.7; revd has those of 3.4 to 3.6",
        "/Status", "7.25 status tells", "errors[0]": "memberID:* alarm:*" => "memberID:* alarm:* ";
    "3.7 ignores a field of the wrong wire type; revd refuses the message, as 3.4 does",
        "KV/Range", "a key of the wrong type", "status":
        "3 etcdserver: key is not provided" => "13";
};

/// The expected differences from the newest release in the session of a kube-apiserver.
pub const KUBERNETES: &[Row] = rows! {
    "1.15 etcd has it from 3.8 on", "", "", "*header.leader_id": "" => "*";
    "7.25 revd's own version", "/Status", "", "version": "3.7.5" => "3.7.0";
};

/// The expected differences from the newest release in the JSON gateway's responses.
pub const GATEWAY: &[Row] = rows! {
    "1.15 etcd has it from 3.8 on", "", "", "*header.leader_id": "" => "*";
    "1.20 the same", "/defragment", "", "header*": "" => "*";
    "1.20 the same", "/defragment", "", "empty": "true" => "";
    "7.21 the hash is of a layout", "/hash", "", "hash": "*" => "*";
    "7.25 revd's own version", "/status", "", "version": "3.7.5" => "3.7.0";
    "7.25 the spaces in this text change with each build of 3.7", "/status", "", "errors[0]":
        "memberID:* alarm:*" => "memberID:* alarm:* ";
    "20.3 in revd's own words", "", "20.3", "text":
        "*the Host header was unrecognized.*" => "--host-whitelist does not have the host *";
    "20.4 revd refuses their calls", "", "20.4 pages of other", "http": "200" => "403";
    "20.4 the same", "", "20.4 pages of other", "header*": "*" => "";
    "20.4 the same", "", "20.4 pages of other", "code": "" => "7 *";
    "20.4 the same", "", "20.4 pages of other", "message": "" => "--cors does not have *";
    "20.4 the same for websockets", "", "20.4 websockets of other", "http": "101" => "403";
    "20.4 the same", "", "20.4 websockets of other", "content-type": "" => "application/json";
    "22.4 etcd does not answer", "", "22.4 a watch without", "status": "silence" => "0 OK";
    "22.4 etcd says nothing", "", "22.4 a keep-alive without", "http": "200" => "400";
    "22.4 the same", "", "22.4 a keep-alive without", "end": "true" => "";
    "22.4 the same", "", "22.4 a keep-alive without", "code": "" => "3 *";
    "22.4 the same", "", "22.4 a keep-alive without", "message": "" => "*";
    "22.4 the same", "", "22.4 a keep-alive without", "content-type": "" => "application/json";
    "22.7 revd says so before it opens one", "", "22.7 a websocket to nowhere", "http":
        "101" => "404";
    "22.7 the same", "", "22.7 a websocket to nowhere", "content-type": "" => "application/json";
    "22.7 the same", "", "22.7 a websocket to nowhere", "access-control-*": "" => "*";
    "22.5 what is JSON is called so, even if it is empty", "", "22.5 a keep-alive without",
        "content-type": "" => "application/json";
    "17 a refused stream says it as a refused call does", "", "tokens of streams",
        "www-authenticate": "" => "etcdserver: invalid auth token";
    "errors of streams have what they had up to 3.5", "", "", "error.http_*": "" => "*";
};

/// The same for the key-value cases when they are sent as JSON.
pub const KEYS_IN_JSON: &[Row] = rows! {
    "1.15 etcd has it from 3.8 on", "", "", "*header.leader_id": "" => "*";
    "2.13 3.7 leaves out the lease if only keys are asked for", "KV/Range", "2.13", "kvs[*].lease":
        "" => "*";
};

/// The same for locks and elections in JSON.
pub const LOCKS_IN_JSON: &[Row] = rows! {
    "1.15 etcd has it from 3.8 on", "", "", "*header.leader_id": "" => "*";
};

const DEBIAN: &[Row] = rows! {
    "1.15 etcd has it from 3.8 on", "", "", "*header.leader_id": "" => "*";
    "1.20 the same", "/Defragment", "", "header*": "" => "*";
    "1.20 the same", "/MoveLeader", "", "header*": "" => "*";
    "5.14 a compacted watcher has no revision to resume after", "/Watch", "5.14 until it is",
        "header.revision": "*" => "";
    "5.23 a header covers no later event, so that a client can resume after it", "/Watch",
        "5.37 a thousand", "header.revision": "*" => "*";
    "1.20 3.4 has no header in Alarm", "/Alarm", "", "header*": "" => "*";
    "2.19 3.4 ignores an unknown order", "KV/Range", "2.19", "status":
        "0 OK" => "3 etcdserver: invalid sort option";
    "2.19 also inside a transaction", "KV/Txn", "4.16", "status":
        "0 OK" => "3 etcdserver: invalid sort option";
    "2.27 3.4 has no RangeStream", "KV/RangeStream", "2.27", "status":
        "12" => "12 RangeStream does not support *";
    "4.8 3.4 looks for the key before the lease", "KV/Txn", "", "status":
        "3 etcdserver: key not found" => "5 etcdserver: requested lease not found";
    "4.8 3.4 checks all puts before the ranges", "KV/Txn", "", "status": "* not found" => "11 *";
    "5.7 3.4 removes a tombstone at the floor", "/Watch", "5.7", "status": "silence" => "0 OK";
    "5.8 3.4 takes a negative start for now", "/Watch", "5.8 a negative", "canceled": "" => "true";
    "5.8 3.4 takes a negative start for now", "/Watch", "5.8 a negative", "watch_id": "900" => "-1";
    "5.8 3.4 takes a negative start for now", "/Watch", "5.8 a negative", "cancel_reason":
        "" => "etcdserver: mvcc: required revision has been compacted";
    "5.8 the start before the range", "/Watch", "5.8 before", "cancel_reason":
        "mvcc: watcher range is empty" => "etcdserver: mvcc: required revision has been compacted";
    "5.34 3.4 answers without watchers", "/Watch", "5.34", "watch_id": "-1" => "";
    "5.34 3.4 answers without watchers", "/Watch", "5.34", "created": "" => "true";
    "7.17 hash_revision is of 3.6", "/HashKV", "7.1", "hash_revision": "" => "*";
    "7.18 3.4 refuses the floor", "/HashKV", "7.18 hash at 5", "status":
        "11 etcdserver: mvcc: required revision has been compacted" => "0 OK";
    "7.21 the hash is of a layout", "/Hash", "7.21", "hash": "*" => "*";
    "7.25 revd follows 3.7", "/Status", "", "version": "3.4.23" => "3.7.0";
    "7.25 of 3.6: storage version", "/Status", "", "storageVersion": "" => "3.7.0";
    "7.25 of 3.6: quota", "/Status", "", "dbSizeQuota": "" => "2147483648";
    "7.25 of 3.6: downgrade", "/Status", "", "downgradeInfo": "" => "{}";
    "7.36 3.4 stores an alarm without type", "/Alarm", "7.36", "alarms[0]*": "*" => "";
    "8.5 3.4 looks at tokens while auth is off", "KV/Range", "8.5", "status":
        "16 etcdserver: invalid auth token" => "0 OK";
    "8.6 AuthStatus is of 3.5", "/AuthStatus", "8.6", "status": "12" => "0 OK";
    "8.8 3.4 takes longer passwords", "/UserAdd", "8.8 a long", "status":
        "3 etcdserver: user name is empty" => "2 bcrypt: password length exceeds 72 bytes";
    "8.11 3.4 takes bad ranges", "/RoleGrantPermission", "8.11", "status":
        "9 etcdserver: role name not found" => "3 etcdserver: invalid auth management";
    "9.50 Downgrade is of 3.5", "/Downgrade", "9.50 validate", "status": "12" => "0 OK";
    "9.50 Downgrade is of 3.5", "/Downgrade", "9.50 not one", "status":
        "12" => "3 etcdserver: invalid downgrade target version";
    "9.50 Downgrade is of 3.5", "/Downgrade", "9.50 bad", "status":
        "12" => "3 etcdserver: wrong downgrade target version format";
    "9.50 Downgrade is of 3.5", "/Downgrade", "9.50 enable with", "status":
        "12" => "3 etcdserver: wrong downgrade target version format";
    "9.50 Downgrade is of 3.5", "/Downgrade", "9.50 enable a", "status":
        "12" => "3 etcdserver: invalid downgrade target version";
    "9.51 Downgrade is of 3.5", "/Downgrade", "9.51 cancel", "status": "12" => "0 OK";
    "9.51 Downgrade is of 3.5", "/Downgrade", "9.51 unknown", "status":
        "12" => "2 etcdserver: unknown method";
};
