//! The `/debug/vars` endpoint: process and Raft status in the format of Go's `expvar` package.
//!
//! The variable names are etcd's. Those that do not apply to revd are omitted.

use crate::transport::reply::{self, Reply};
use http::header::HeaderValue;
use revd_net::fields::redact;
use serde_json::{Value, json};

use super::member::{Member, MemberFacts};
use super::metrics::memory;
use crate::transport::listen::descriptor_limit;

pub(super) fn respond(member: &impl Member) -> Reply {
    let vars = [
        ("cmdline", json!(command_line())),
        ("file_descriptor_limit", json!(descriptor_limit())),
        ("memstats", memory_in_use()),
        ("raft.status", raft_status(&member.facts())),
    ];
    let lines: Vec<String> =
        vars.iter().map(|(name, value)| format!("\"{name}\": {value}")).collect();
    let content_type = HeaderValue::from_static("application/json; charset=utf-8");
    reply::with_type(content_type, format!("{{\n{}\n}}\n", lines.join(",\n")))
}

/// The process's command line. Passwords are redacted, because these endpoints need no token.
#[allow(
    clippy::disallowed_methods,
    reason = "shows the command line, and takes no setting from it"
)]
pub(super) fn command_line() -> Vec<String> {
    redact::arguments(std::env::args_os().map(|word| word.to_string_lossy().into_owned()))
}

/// `Sys` is the resident memory. `Alloc` excludes file-backed pages, such as the database's, which
/// the kernel can reclaim.
fn memory_in_use() -> Value {
    match memory() {
        Some(memory) => json!({ "Alloc": memory.own, "Sys": memory.resident }),
        None => json!({}),
    }
}

fn raft_status(facts: &MemberFacts) -> Value {
    let state = match facts.leader {
        _ if facts.starting.is_some() => return Value::Null,
        leader if leader == facts.member_id => "StateLeader",
        0 if !facts.is_learner => "StatePreCandidate",
        _ => "StateFollower",
    };
    json!({
        "id": format!("{:x}", facts.member_id),
        "term": facts.term,
        "commit": facts.commit,
        "lead": format!("{:x}", facts.leader),
        "raftState": state,
        "applied": facts.applied,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::endpoints::tests::{FakeMember, content};

    #[tokio::test]
    #[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: /proc")]
    async fn the_variables_have_the_expvar_format() {
        let mut member = FakeMember::leading();
        (member.facts.term, member.facts.commit, member.facts.applied) = (3, 9, 8);
        let reply = respond(&member);
        assert_eq!(reply.headers()["content-type"], "application/json; charset=utf-8");
        let text = content(reply).await;
        assert!(text.starts_with("{\n\"cmdline\": [\"") && text.ends_with("}\n}\n"), "{text}");
        let vars: Value = serde_json::from_str(&text).unwrap();
        let expected = json!({
            "id": "b", "term": 3, "commit": 9, "lead": "b", "raftState": "StateLeader", "applied": 8
        });
        assert_eq!(vars["raft.status"], expected);
        let [all, own] = ["Sys", "Alloc"].map(|name| vars["memstats"][name].as_u64().unwrap());
        assert!(own > 0 && all >= own, "{text}");
        assert!(vars["file_descriptor_limit"].as_u64() > Some(3));
    }
}
