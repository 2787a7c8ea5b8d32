//! Which crate may depend on which.

use super::Finding;
use super::workspace::{Crate, Workspace};

/// Each crate, and the crates that it may use. Its tests and examples may use any.
const ARROWS: [(&str, &[&str]); 20] = [
    ("disk", &[]),
    ("raft", &[]),
    ("api", &[]),
    ("http2", &[]),
    ("net", &[]),
    ("client", &["api"]),
    ("wal", &["disk"]),
    ("btree", &["disk"]),
    ("bolt", &["disk"]),
    ("mvcc", &["btree", "disk"]),
    ("replica", &["mvcc", "raft", "wal", "btree", "disk", "api", "bolt"]),
    ("etcd", &["replica", "mvcc", "raft", "disk", "bolt", "api"]),
    // The member uses the crates below replica only for the types in replica's interface.
    ("member", &["replica", "mvcc", "raft", "wal", "disk", "net"]),
    ("server", &["member", "client", "http2", "api", "etcd", "replica", "mvcc", "disk", "net"]),
    // The proxies know nothing of members, storage and consensus.
    ("proxy", &["client", "http2", "api", "net"]),
    // The client and its messages are for the commands that ask a running cluster.
    ("node", &["server", "proxy", "client", "api"]),
    ("ctl", &["api", "client", "replica", "bolt"]),
    // Other crates use these two only in tests.
    ("tools/requires", &[]),
    ("tools/sim", &[]),
    // xtask writes the descriptor set of the interface.
    ("tools/xtask", &["api"]),
];

/// These crates may use everything, because no other crate uses them.
const UNBOUND: [&str; 2] = ["benches", "tools/fuzz"];

pub(crate) fn inspect(workspace: &Workspace) -> Vec<Finding> {
    let bound = workspace.crates.iter().filter(|member| !UNBOUND.contains(&&*member.room));
    bound.flat_map(|member| inspect_crate(workspace, member)).collect()
}

fn inspect_crate(workspace: &Workspace, member: &Crate) -> Vec<Finding> {
    let Some((room, allowed)) = ARROWS.iter().find(|(room, _)| *room == member.room) else {
        let advice = "a new crate: write what it may use into the table in xtask's tidy/arrows.rs";
        return vec![member.finding_in_manifest("[package]", advice.to_owned())];
    };
    let refused = member
        .uses
        .iter()
        .filter(|package| workspace.room_of(package).is_none_or(|used| !allowed.contains(&used)));
    refused
        .map(|package| {
            let advice = format!(
                "{room} must not use {package}: it may use {}; let the caller pass a value \
                 instead, or own a small trait",
                if allowed.is_empty() { "none of ours".to_owned() } else { allowed.join(", ") },
            );
            member.finding_in_manifest(package, advice)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workspace(room: &str, uses: &str) -> Workspace {
        let member = |room: &str, uses: &[&str]| Crate {
            room: room.to_owned(),
            package: format!("revd-{room}"),
            manifest: format!(
                "[package]\n\n[dependencies]\nrevd-{}.workspace = true\n",
                uses.join("")
            ),
            uses: uses.iter().map(|used| format!("revd-{used}")).collect(),
            ..Crate::default()
        };
        Workspace { crates: vec![member(room, &[uses]), member(uses, &[])], ..Workspace::default() }
    }

    #[test]
    fn an_arrow_upward_is_refused_where_it_is_written() {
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
    fn a_crate_that_the_table_does_not_know_is_refused() {
        let findings = inspect(&workspace("disk", "utensils"));
        assert!(findings.iter().any(|finding| finding.advice.starts_with("a new crate")));
    }
}
