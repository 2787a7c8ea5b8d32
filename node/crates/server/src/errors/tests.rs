use super::*;
use std::collections::BTreeSet;

/// An independent copy of etcd's codes and messages, in etcd's order.
const EXPECTED: &[(i32, &str)] = &[
    (3, "etcdserver: key is not provided"),
    (3, "etcdserver: key not found"),
    (3, "etcdserver: value is provided"),
    (3, "etcdserver: lease is provided"),
    (3, "etcdserver: too many operations in txn request"),
    (3, "etcdserver: duplicate key given in txn request"),
    (3, "etcdserver: invalid client api version"),
    (3, "etcdserver: invalid sort option"),
    (11, "etcdserver: mvcc: required revision has been compacted"),
    (11, "etcdserver: mvcc: required revision is a future revision"),
    (8, "etcdserver: mvcc: database space exceeded"),
    (5, "etcdserver: requested lease not found"),
    (9, "etcdserver: lease already exists"),
    (11, "etcdserver: too large lease TTL"),
    (1, "etcdserver: watch canceled"),
    (9, "etcdserver: member ID already exist"),
    (9, "etcdserver: Peer URLs already exists"),
    (2, "etcdserver: re-configuration failed due to not enough started members"),
    (3, "etcdserver: given member URLs are invalid"),
    (5, "etcdserver: member not found"),
    (9, "etcdserver: can only promote a learner member"),
    (9, "etcdserver: can only promote a learner member which is in sync with leader"),
    (9, "etcdserver: too many learner members in cluster"),
    (3, "etcdserver: request is too large"),
    (2, "etcdserver: too many requests"),
    (9, "etcdserver: root user does not exist"),
    (9, "etcdserver: root user does not have root role"),
    (9, "etcdserver: user name already exists"),
    (3, "etcdserver: user name is empty"),
    (9, "etcdserver: user name not found"),
    (9, "etcdserver: role name already exists"),
    (9, "etcdserver: role name not found"),
    (3, "etcdserver: role name is empty"),
    (3, "etcdserver: authentication failed, invalid user ID or password"),
    (3, "etcdserver: permission not given"),
    (7, "etcdserver: permission denied"),
    (9, "etcdserver: role is not granted to the user"),
    (9, "etcdserver: permission is not granted to the role"),
    (9, "etcdserver: authentication is not enabled"),
    (16, "etcdserver: invalid auth token"),
    (3, "etcdserver: invalid auth management"),
    (3, "etcdserver: revision of auth store is old"),
    (14, "etcdserver: no leader"),
    (9, "etcdserver: not leader"),
    (14, "etcdserver: leader changed"),
    (9, "etcdserver: not capable"),
    (14, "etcdserver: server stopped"),
    (14, "etcdserver: request timed out"),
    (14, "etcdserver: request timed out, possibly due to connection lost"),
    (14, "etcdserver: unhealthy cluster"),
    (15, "etcdserver: corrupt cluster"),
    (9, "etcdserver: rpc not supported for learner"),
    (9, "etcdserver: bad leader transferee"),
    (3, "etcdserver: wrong downgrade target version format"),
    (3, "etcdserver: invalid downgrade target version"),
    (9, "etcdserver: cluster version not found during downgrade"),
    (1, "etcdserver: request canceled"),
    (12, "RangeStream does not support custom sort orders"),
    (12, "RangeStream does not support revision filters"),
    (2, "auth: authentication failed, password was given for no password user"),
    (2, "bcrypt: password length exceeds 72 bytes"),
    (2, "etcdserver: unknown method"),
    (2, "etcdserver: request timed out, leader transfer took too long"),
    (2, "not a primary lessor"),
    (2, "raft proposal dropped"),
    (2, "election: no leader"),
    (2, "election: not leader"),
    (2, "\"leader\" field must be provided"),
    (2, "mutex: session is expired"),
    (4, "context deadline exceeded"),
];

#[test]
fn clients_fail_over_from_a_member_with_a_full_disk() {
    use revd_client::StatusKind;
    let status = call_failed(CallError::DiskFull);
    assert_eq!(StatusKind::of_message(status.message()), Some(StatusKind::NoLeader));
}

#[test]
fn the_table_matches_etcds_codes_and_messages() {
    let table: Vec<_> = EtcdError::ALL.iter().map(|r| (r.code() as i32, r.text())).collect();
    assert_eq!(table, EXPECTED);
    let texts: BTreeSet<_> = table.iter().map(|(_, text)| text).collect();
    assert_eq!(texts.len(), table.len(), "clients tell errors apart by their text");
}

#[test]
fn each_error_converts_to_its_code_and_message() {
    for error in EtcdError::ALL {
        let status = Status::from(*error);
        assert_eq!((status.code(), status.message()), (error.code(), error.text()));
    }
}

fn assert_status(status: &Status, error: EtcdError) {
    assert_eq!((status.code(), status.message()), (error.code(), error.text()));
}

#[test]
fn invalid_requests_map_to_etcd_errors() {
    use mvcc::store::Invalid;
    for (why, error) in [
        (Invalid::EmptyKey, EtcdError::EmptyKey),
        (Invalid::ValueProvided, EtcdError::ValueProvided),
        (Invalid::LeaseProvided, EtcdError::LeaseProvided),
        (Invalid::TooManyOps, EtcdError::TooManyOps),
        (Invalid::DuplicateKey, EtcdError::DuplicateKey),
        (Invalid::EmptyOperation, EtcdError::KeyNotFound),
        (Invalid::SortOption, EtcdError::InvalidSortOption),
        (Invalid::TooLarge, EtcdError::RequestTooLarge),
    ] {
        assert_status(&invalid(why), error);
    }
}

#[test]
fn key_space_rejections_map_to_etcd_errors() {
    use mvcc::store::Rejected;
    for (why, error) in [
        (Rejected::KeyNotFound, EtcdError::KeyNotFound),
        (Rejected::LeaseNotFound, EtcdError::LeaseNotFound),
        (Rejected::LeaseExists, EtcdError::LeaseExists),
        (Rejected::LeaseTtlTooLarge, EtcdError::LeaseTtlTooLarge),
        (Rejected::Compacted, EtcdError::Compacted),
        (Rejected::FutureRevision, EtcdError::FutureRevision),
    ] {
        assert_status(&rejected(why), error);
        assert_status(&rejected(why), error);
        assert_status(&call_failed(CallError::Rejected(replica::Rejected::KeySpace(why))), error);
    }
}

#[test]
fn call_errors_map_to_etcd_errors() {
    for (why, error) in [
        (CallError::Rejected(replica::Rejected::NoSpace), EtcdError::NoSpace),
        (CallError::Rejected(replica::Rejected::Corrupt), EtcdError::Corrupt),
        (CallError::Rejected(replica::Rejected::MemberNotFound), EtcdError::MemberNotFound),
        (CallError::TooLarge, EtcdError::RequestTooLarge),
        (CallError::TooManyRequests, EtcdError::TooManyRequests),
        (CallError::Timeout, EtcdError::Timeout),
        (CallError::NoLeader, EtcdError::NoLeader),
        (CallError::LeaderChanged, EtcdError::LeaderChanged),
        (CallError::NotPrimary, EtcdError::NotPrimaryLessor),
        (CallError::Stopped, EtcdError::Stopped),
    ] {
        assert_status(&call_failed(why), error);
    }
}

fn is_uncertain(status: &Status) -> bool {
    let status = tonic::Status::new((status.code() as i32).into(), status.message());
    revd_client::Error::Call { attempt: String::new(), status }.is_uncertain()
}

#[test]
fn no_client_takes_an_unknown_outcome_for_a_rejection() {
    for why in [Interruption::Timeout, Interruption::ResponseLost, Interruption::Stopped] {
        let status = write_failed(WriteError::OutcomeUnknown(why));
        assert_eq!(status.code(), Code::Unavailable, "{why:?}");
        assert!(is_uncertain(&status), "{why:?}");
    }
    assert!(is_uncertain(&response_exhausted(Exhausted::Connection)));
}

#[test]
fn the_client_recognizes_rejections_whose_code_is_ambiguous() {
    use CallError::{
        Dropped, LeaderChanged, NoLeader, NotEnoughStarted, Timeout, TooManyRequests, Unhealthy,
    };
    let writes =
        [Dropped, LeaderChanged, NoLeader, NotEnoughStarted, Timeout, TooManyRequests, Unhealthy]
            .map(|cause| write_failed(WriteError::NotApplied(cause)));
    let passwords = [EtcdError::PasswordTooLong, EtcdError::NoPasswordUser].map(Status::from);
    for status in writes.into_iter().chain(passwords).chain([exhausted(Exhausted::Connection)]) {
        assert!(!is_uncertain(&status), "{}", status.message());
    }
}
