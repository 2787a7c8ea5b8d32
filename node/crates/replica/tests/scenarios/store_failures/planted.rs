//! Injects deliberate bugs that have an effect only when a write to the store fails, and checks
//! that the full-disk test detects each of them.

use revd_mvcc::Bug::{FloorBeforeWrite, RevokeBeforeReserve};
use revd_replica::Bug::*;

use super::{cases, fail_each_write};

const WAITING: &str = "while it waits";
const RETRIED: &str = "once it is applied";
const RESTARTED: &str = "after a restart";

#[test]
fn planted_bugs_are_found() {
    let cases = cases::all();
    let run = |name| fail_each_write(cases.iter().find(|case| case.name == name).unwrap());
    let replica = |bug, name| (format!("{bug:?}"), revd_replica::with_bug(bug, || run(name)));
    let mvcc = |bug, name| (format!("{bug:?}"), revd_mvcc::with_bug(bug, || run(name)));
    // Each bug with a case that reaches it, and when and in which part of the state it shows.
    let results = [
        (replica(AlarmBeforeWrite, "raise alarm"), WAITING, "alarms"),
        (replica(MemberBeforeWrite, "promote member"), WAITING, "members"),
        (replica(GrantBeforeWrite, "lease grant"), WAITING, "result"),
        (replica(CheckpointBeforeReserve, "lease checkpoint"), WAITING, "leases"),
        (replica(AuthBeforeWrite, "set password"), RETRIED, "auth"),
        (replica(AuthRevisionBeforeRows, "delete role"), RESTARTED, "auth"),
        (replica(V2IndexBeforeWrite, "v2 expiry"), RETRIED, "v2 index"),
        (replica(CutoverBeforeWrite, "cutover"), WAITING, "members"),
        (mvcc(FloorBeforeWrite, "compact"), WAITING, "revisions"),
        (mvcc(RevokeBeforeReserve, "lease revoke"), RESTARTED, "leases"),
    ];
    for ((bug, result), when, part) in results {
        let what = result.expect_err(&format!("{bug} was not found"));
        println!("{bug}: {what}");
        assert!(what.contains(&format!(": {when}: {part}:")), "{bug} was found for another reason");
    }
}
