//! `/debug/vars`: numbers of the process and of consensus, in the form of Go's `expvar` package.
//!
//! The names are etcd's. Those for which revd has no value are left out.

use http::header::HeaderValue;
use revd_member::fields::redact;
use revd_member::questions::reply::{self, Reply};
use serde_json::{Value, json};

use super::exposition::memory;
use super::listen::descriptor_limit;
use super::member::{Member, MemberFacts};

pub(super) fn answer(member: &impl Member) -> Reply {
    let vars = [
        ("cmdline", json!(command_line())),
        ("file_descriptor_limit", json!(descriptor_limit())),
        ("memstats", memory_in_use()),
        ("raft.status", consensus(&member.facts())),
    ];
    let lines: Vec<String> =
        vars.iter().map(|(name, value)| format!("\"{name}\": {value}")).collect();
    let content_type = HeaderValue::from_static("application/json; charset=utf-8");
    reply::with_type(content_type, format!("{{\n{}\n}}\n", lines.join(",\n")))
}

/// The words with which the process was started, without passwords: these pages need no token.
pub(super) fn command_line() -> Vec<String> {
    let words = std::fs::read("/proc/self/cmdline").unwrap_or_default();
    let words = words.strip_suffix(b"\0").unwrap_or(&words).split(|byte| *byte == 0);
    redact::arguments(words.map(|word| String::from_utf8_lossy(word).into_owned()))
}

/// `Sys` is the memory that the process holds. `Alloc` leaves out what the system could take back
/// at any time, such as pages of the database.
fn memory_in_use() -> Value {
    match memory() {
        Some(memory) => json!({ "Alloc": memory.own, "Sys": memory.resident }),
        None => json!({}),
    }
}

fn consensus(facts: &MemberFacts) -> Value {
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
    use super::super::endpoints::tests::{Fake, content};
    use super::*;

    #[tokio::test]
    async fn the_numbers_have_the_form_of_expvar() {
        let mut member = Fake::leading();
        (member.facts.term, member.facts.commit, member.facts.applied) = (3, 9, 8);
        let reply = answer(&member);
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
