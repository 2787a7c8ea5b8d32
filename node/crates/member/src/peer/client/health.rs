//! Client side of the health RPC, and the encoding of its response. `peer_rpc::health` documents
//! and serves it.

use revd_replica::health::Report;
use serde_json::{Value, json};

use super::{PeerClient, PeerRpcError};

pub(crate) const PATH: &str = "/revd/health";
pub(crate) const URGENT: &str = "urgent";

impl PeerClient {
    /// Asks the peer at `urls` for its report.
    pub(crate) async fn health(
        &self,
        urls: &[String],
        member: u64,
        is_urgent: bool,
    ) -> Result<Report, PeerRpcError> {
        let path = if is_urgent { &format!("{PATH}?{URGENT}") } else { PATH };
        match self.post_json(urls, path).await? {
            None => Ok(Report::default()),
            Some(response) if response["member"] == member => Ok(decode(&response)),
            Some(_) => Err(PeerRpcError::Unreachable("another member has responded".to_owned())),
        }
    }
}

pub(crate) fn encode(member: u64, report: &Report) -> Value {
    json!({
        "member": member,
        "priority": report.priority,
        "delay": report.delay,
        "degraded": report.is_degraded,
        "served": report.is_served,
        "cut_off": report.is_cut_off,
        "bad_links": report.has_bad_links,
        "catching_up": report.is_catching_up,
        "damaged": report.is_damaged,
        "intact_quorum": report.has_intact_quorum,
        "receiving": report.is_receiving,
        "receiving_snapshot": report.is_receiving_snapshot,
        "ample_quota": report.has_ample_quota,
        "backing_off": report.is_backing_off,
        "settled": report.is_settled,
        "suspends_priorities": report.suspends_priorities,
        "read_replica": report.is_read_replica,
        "misses_leader": report.misses_leader,
        "reached": report.reached,
        "stranded": report.stranded,
        "commit": report.commit,
    })
}

/// A field that is missing or out of range gets its default.
fn decode(response: &Value) -> Report {
    fn number<T: TryFrom<i64> + Default>(value: &Value) -> T {
        value.as_i64().and_then(|number| T::try_from(number).ok()).unwrap_or_default()
    }
    Report {
        priority: number(&response["priority"]),
        delay: number(&response["delay"]),
        is_degraded: response["degraded"] == true,
        is_served: response["served"] == true,
        is_cut_off: response["cut_off"] == true,
        has_bad_links: response["bad_links"] == true,
        is_catching_up: response["catching_up"] == true,
        is_damaged: response["damaged"] == true,
        has_intact_quorum: response["intact_quorum"] == true,
        is_receiving: response["receiving"] == true,
        is_receiving_snapshot: response["receiving_snapshot"] == true,
        has_ample_quota: response["ample_quota"] == true,
        is_backing_off: response["backing_off"] == true,
        is_settled: response["settled"] == true,
        suspends_priorities: response["suspends_priorities"] == true,
        is_read_replica: response["read_replica"] == true,
        misses_leader: response["misses_leader"] == true,
        reached: number(&response["reached"]),
        stranded: number(&response["stranded"]),
        commit: number(&response["commit"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_round_trips_by_itself() {
        let empty = encode(7, &Report::default());
        for (name, value) in empty.as_object().unwrap().iter().filter(|it| it.0 != "member") {
            let mut changed = empty.clone();
            changed[name] = if value.is_boolean() { json!(true) } else { json!(3) };
            assert_eq!(encode(7, &decode(&changed)), changed, "{name}");
        }
    }

    #[test]
    fn missing_and_invalid_fields_get_their_defaults() {
        let response = json!({ "delay": -1, "priority": 1_u64 << 40, "served": "yes", "new": 1 });
        assert_eq!(decode(&response), Report::default());
        assert_eq!(decode(&json!({ "priority": -5 })).priority, -5);
    }
}
