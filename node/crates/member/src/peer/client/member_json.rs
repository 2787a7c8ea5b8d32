//! Encodes and decodes members in etcd's JSON format.

use revd_replica::Member;
use serde_json::{Map, Value, json};

/// Encodes a member list as one line of JSON.
pub(crate) fn write_list(members: &[Member]) -> String {
    let list: Vec<Value> = members.iter().map(write).collect();
    format!("{}\n", Value::from(list))
}

/// Decodes a member list from JSON.
pub(crate) fn read_list(text: &[u8]) -> Option<Vec<Member>> {
    serde_json::from_slice::<Vec<Value>>(text).ok()?.iter().map(read).collect()
}

/// Encodes one member, omitting the optional fields that are empty.
pub(crate) fn write(member: &Member) -> Value {
    let mut object = Map::new();
    object.insert("id".into(), json!(member.id));
    object.insert("peerURLs".into(), json!(member.peer_urls));
    if !member.name.is_empty() {
        object.insert("name".into(), json!(member.name));
    }
    if !member.client_urls.is_empty() {
        object.insert("clientURLs".into(), json!(member.client_urls));
    }
    if member.is_learner {
        object.insert("isLearner".into(), json!(true));
    }
    if member.is_read_replica {
        object.insert("isReadReplica".into(), json!(true));
    }
    Value::from(object)
}

pub(crate) fn read(object: &Value) -> Option<Member> {
    let texts = |name: &str| -> Vec<String> {
        let list = object.get(name).and_then(Value::as_array).into_iter().flatten();
        list.filter_map(|text| text.as_str().map(str::to_owned)).collect()
    };
    Some(Member {
        id: object.get("id")?.as_u64()?,
        peer_urls: texts("peerURLs"),
        name: object.get("name").and_then(Value::as_str).unwrap_or_default().to_owned(),
        client_urls: texts("clientURLs"),
        is_learner: object.get("isLearner").and_then(Value::as_bool).unwrap_or_default(),
        is_read_replica: object["isReadReplica"] == true,
    })
}
