//! `/v2/stats`: numbers of this member.

use http::{Method, StatusCode};
use jiff::Timestamp;
use revd_member::driver::v2::moment;
use revd_member::peer::Latency;
use revd_member::questions::reply;
use revd_replica::v2::{Action, Moment};
use serde_json::{Map, Value, json};

use super::{Answer, callers, message, not_allowed, not_found};
use crate::http::body::AnswerBody;
use crate::http::door::PageRequest;
use crate::rpc::checks::Door;

/// etcd's names for the kinds of changes.
const CHANGES: [(Action, &str); 6] = [
    (Action::Set, "sets"),
    (Action::Delete, "delete"),
    (Action::Update, "update"),
    (Action::Create, "create"),
    (Action::CompareAndSwap, "compareAndSwap"),
    (Action::CompareAndDelete, "compareAndDelete"),
];

pub(super) async fn answer(door: &Door, request: &PageRequest, name: &[u8]) -> Answer {
    if !matches!(name, b"/self" | b"/leader" | b"/store") {
        return not_found();
    }
    if request.head.method != Method::GET {
        return not_allowed("GET");
    }
    if let Err(refused) = callers::admit(door, &request.account, &request.head.headers).await {
        return refused;
    }
    let status = door.member.status();
    let numbers = match name {
        b"/self" => own(door),
        b"/store" => store(door),
        _ if status.leader != status.member_id => {
            return message(StatusCode::FORBIDDEN, "not current leader");
        }
        _ => followers(door),
    };
    reply::json(numbers.to_string()).map(AnswerBody::from)
}

fn time(at: Moment) -> String {
    Timestamp::from_nanosecond(at.0.into()).unwrap_or(Timestamp::MAX).to_string()
}

fn own(door: &Door) -> Value {
    let (status, statistics) = (door.member.status(), door.member.statistics());
    let is_leader = status.leader == status.member_id;
    let since = statistics.leader_since();
    let uptime = moment().0.saturating_sub(since.0) as f64 / 1e9;
    json!({
        "name": door.member.options().name,
        "id": format!("{:x}", status.member_id),
        "state": if is_leader { "StateLeader" } else { "StateFollower" },
        "startTime": time(door.member.opened_at()),
        "leaderInfo": {
            "leader": format!("{:x}", status.leader),
            "uptime": format!("{uptime}s"),
            "startTime": time(since),
        },
        "recvAppendRequestCnt": statistics.appends_received.get(),
        "sendAppendRequestCnt": statistics.appends_sent.get(),
    })
}

/// How quickly each other member answers this one.
fn followers(door: &Door) -> Value {
    let own = door.member.status().member_id;
    let members = door.member.members();
    let others = members.iter().map(|member| member.id).filter(|id| *id != own);
    let traffic = door.member.peer_traffic();
    let numbers = |id: u64| {
        let latency: Latency = traffic.latency(id);
        let numbers = json!({
            "latency": {
                "current": latency.current,
                "average": latency.average(),
                "standardDeviation": latency.deviation(),
                "minimum": latency.minimum,
                "maximum": latency.maximum,
            },
            "counts": { "fail": traffic.counts(id).send_failures, "success": latency.count },
        });
        (format!("{id:x}"), numbers)
    };
    json!({ "leader": format!("{own:x}"), "followers": others.map(numbers).collect::<Map<_, _>>() })
}

fn store(door: &Door) -> Value {
    let (view, mut numbers) = (door.member.v2(), Map::new());
    let mut put = |name: String, number: u64| numbers.insert(name, number.into());
    put("getsSuccess".to_owned(), view.counts().gets(true));
    put("getsFail".to_owned(), view.counts().gets(false));
    for (action, name) in CHANGES {
        put(format!("{name}Success"), view.counts().changes(action, true));
        put(format!("{name}Fail"), view.counts().changes(action, false));
    }
    put("expireCount".to_owned(), view.counts().changes(Action::Expire, true));
    put("watchers".to_owned(), view.watchers() as u64);
    numbers.into()
}
