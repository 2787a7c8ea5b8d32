//! Checks that each crate depends only on the crates that it is allowed to depend on.

use super::Finding;
use super::workspace::{Crate, Workspace, short_name};

/// Each crate, and the crates that it may use. Its tests and examples may use any.
const ALLOWED: [(&str, &[&str]); 27] = [
    ("disk", &[]),
    // Only with the feature `storage`.
    ("raft", &["wal"]),
    ("api", &[]),
    ("http2", &[]),
    ("files", &[]),
    ("net", &["files"]),
    ("client", &["api"]),
    ("wal", &["disk"]),
    ("btree", &["disk"]),
    ("bolt", &["disk"]),
    ("mvcc", &["btree", "wal", "disk"]),
    ("replica", &["mvcc", "raft", "wal", "btree", "disk", "api", "bolt"]),
    ("etcd", &["replica", "mvcc", "raft", "disk", "bolt", "api"]),
    ("archive", &["replica", "mvcc", "raft", "disk", "net", "files"]),
    // The member uses the crates below replica only for the types in replica's interface.
    ("member", &["replica", "mvcc", "raft", "wal", "disk", "net"]),
    ("admin", &["api", "client", "net", "archive"]),
    // The console reaches the store only through the API.
    ("console", &["admin", "api", "client", "archive"]),
    (
        "server",
        &[
            "member", "client", "http2", "api", "etcd", "archive", "replica", "mvcc", "disk",
            "net", "console", "files", "wal",
        ],
    ),
    // The proxies are independent of members, storage and consensus.
    ("proxy", &["client", "http2", "api", "net"]),
    // The client and its messages are for the commands that connect to a running cluster.
    ("node", &["server", "proxy", "client", "api", "ctl", "archive", "net", "files"]),
    // The storage crates are for the commands that read snapshots and data directories.
    (
        "ctl",
        &[
            "api", "client", "net", "etcd", "archive", "replica", "mvcc", "wal", "bolt", "disk",
            "admin", "files",
        ],
    ),
    // Other crates use these two only in tests.
    ("tools/requires", &[]),
    ("tools/sim", &["disk"]),
    // The load tests run the server only as a process.
    ("tools/loadtest", &["api", "tools/launcher", "tools/measure"]),
    ("tools/launcher", &[]),
    ("tools/measure", &[]),
    // xtask writes the descriptor set of the API, and runs a local cluster.
    ("tools/xtask", &["api", "tools/launcher"]),
];

/// These crates may use everything, because no other crate uses them.
const UNRESTRICTED: [&str; 2] = ["benches", "tools/fuzz"];

pub(crate) fn inspect(workspace: &Workspace) -> Vec<Finding> {
    let bound =
        workspace.crates.iter().filter(|member| !UNRESTRICTED.contains(&&*member.crate_dir));
    bound.flat_map(|member| inspect_crate(workspace, member)).collect()
}

fn inspect_crate(workspace: &Workspace, member: &Crate) -> Vec<Finding> {
    let Some((crate_dir, allowed)) =
        ALLOWED.iter().find(|(crate_dir, _)| *crate_dir == short_name(&member.crate_dir))
    else {
        let advice = "new crate: list its allowed dependencies in xtask's tidy/dependencies.rs";
        return vec![member.finding_in_manifest("[package]", advice.to_owned())];
    };
    let forbidden = member
        .uses
        .iter()
        .filter(|package| workspace.name_of(package).is_none_or(|used| !allowed.contains(&used)));
    forbidden
        .map(|package| {
            let advice = format!(
                "{crate_dir} must not use {package}: it may use {}; let the caller pass a value \
                 instead, or define a small trait",
                if allowed.is_empty() {
                    "no workspace crate".to_owned()
                } else {
                    allowed.join(", ")
                },
            );
            member.finding_in_manifest(package, advice)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workspace(crate_dir: &str, uses: &str) -> Workspace {
        let member = |crate_dir: &str, uses: &[&str]| Crate {
            crate_dir: crate_dir.to_owned(),
            package: format!("revd-{crate_dir}"),
            manifest: format!(
                "[package]\n\n[dependencies]\nrevd-{}.workspace = true\n",
                uses.join("")
            ),
            uses: uses.iter().map(|used| format!("revd-{used}")).collect(),
            ..Crate::default()
        };
        Workspace {
            crates: vec![member(crate_dir, &[uses]), member(uses, &[])],
            ..Workspace::default()
        }
    }

    #[test]
    fn an_arrow_upward_is_forbidden_where_it_is_written() {
        let findings = inspect(&workspace("mvcc", "raft"));
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert_eq!(findings[0].line, 4);
        assert!(findings[0].advice.starts_with("mvcc must not use revd-raft"));
    }

    #[test]
    fn an_arrow_of_the_table_and_any_arrow_of_the_benches_are_fine() {
        assert_eq!(inspect(&workspace("wal", "disk")), []);
        assert_eq!(inspect(&workspace("benches", "raft")), []);
    }

    #[test]
    fn a_crate_that_the_table_does_not_know_is_forbidden() {
        let findings = inspect(&workspace("disk", "utensils"));
        assert!(findings.iter().any(|finding| finding.advice.starts_with("new crate")));
    }
}
