//! Opens the data directory and the backups that each release has written (`tools/record-release`).

use super::member::{Member, REVD, Restorer, succeeds};
use crate::support::{self, Server};

/// The first has neither users nor backups.
const RELEASES: [&str; 6] = ["0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4", "0.1.5"];

fn unpack(release: &str) -> Member {
    let path = format!("{}/tests/data/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let archive = flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap());
    let member = Member::new(None);
    tar::Archive::new(archive).unpack(member.path("")).unwrap();
    member
}

/// Checks the keys, their history, the lease and the users, and that the member accepts a write.
/// Returns the revision of that.
async fn check(server: &mut Server, has_users: bool) -> i64 {
    server.logs("ready to serve client requests").await;
    let command = |line: &str| {
        let mut command = support::revctl();
        command.args(["--endpoints", &server.client_url]).args(line.split(' '));
        command
    };
    let run = |line: &str| succeeds(command(line).args(has_users.then_some("--user=root:secret")));
    let large = "v".repeat(100_000);
    assert!(run("get a z") == format!("k\nfourth\nlarge\n{large}\nleased\nv\n"));
    assert_eq!(run("get k --rev=3"), "k\nsecond\n");
    assert_eq!(run("get deleted --rev=7"), "deleted\nv\n");
    assert_eq!(command("get k").output().unwrap().status.success(), !has_users);
    let compacted = command("get k --rev=2 --user=root:secret").output().unwrap();
    assert!(String::from_utf8_lossy(&compacted.stderr).contains("compacted"), "{compacted:?}");
    let leases = run("lease list");
    run(&format!("lease revoke {}", leases.lines().nth(1).unwrap()));
    assert_eq!(run("get leased"), "");
    let response: serde_json::Value = serde_json::from_str(&run("get k -w json")).unwrap();
    response["header"]["revision"].as_i64().unwrap()
}

#[test]
fn the_previous_release_is_recorded() {
    assert_eq!(RELEASES.last(), Some(&revd_server::internal::PREVIOUS_RELEASE));
}

#[tokio::test]
async fn the_data_directory_of_every_release_opens_whole() {
    for release in RELEASES {
        println!("{release}");
        let member = unpack(release);
        assert_eq!(check(&mut member.start(REVD), release != RELEASES[0]).await, 10);
        assert!(member.path("data/member/revd/tree").exists());
    }
}

#[tokio::test]
async fn the_backups_of_every_release_are_restored_whole() {
    for release in &RELEASES[1..] {
        let member = unpack(release);
        for file in ["etcd.db", "own.db"] {
            println!("{release}, {file}");
            std::fs::remove_dir_all(member.path("data")).unwrap();
            member.replace(Restorer::Revd, &member.path(file));
            assert!(check(&mut member.start(REVD), true).await > 1_000_000_000);
        }
    }
}
