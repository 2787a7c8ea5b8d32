//! The `/v2/stats` endpoints: statistics about this member, its followers and the v2 store.

use crate::transport::reply;
use http::{Method, StatusCode};
use jiff::Timestamp;
use revd_member::moment;
use revd_member::peer::Latency;
use revd_replica::v2::{Action, Moment};
use serde_json::{Map, Value, json};

use super::{HttpResponse, callers, message, not_allowed, not_found};
use crate::services::checks::ServiceContext;
use crate::transport::body::ResponseBody;
use crate::transport::request::HttpRequest;

/// etcd's counter name for each kind of change.
const CHANGES: [(Action, &str); 6] = [
    (Action::Set, "sets"),
    (Action::Delete, "delete"),
    (Action::Update, "update"),
    (Action::Create, "create"),
    (Action::CompareAndSwap, "compareAndSwap"),
    (Action::CompareAndDelete, "compareAndDelete"),
];

pub(super) async fn handle(
    context: &ServiceContext,
    request: &HttpRequest,
    name: &[u8],
) -> HttpResponse {
    if !matches!(name, b"/self" | b"/leader" | b"/store") {
        return not_found();
    }
    if request.head.method != Method::GET {
        return not_allowed("GET");
    }
    if let Err(response) = callers::admit(context, &request.account, &request.head.headers).await {
        return response;
    }
    let status = context.member.status();
    let stats = match name {
        b"/self" => own(context),
        b"/store" => store(context),
        _ if status.leader != status.member_id => {
            return message(StatusCode::FORBIDDEN, "not current leader");
        }
        _ => followers(context),
    };
    reply::json(stats.to_string()).map(ResponseBody::from)
}

fn time(at: Moment) -> String {
    Timestamp::from_nanosecond(at.0.into()).unwrap_or(Timestamp::MAX).to_string()
}

fn own(context: &ServiceContext) -> Value {
    let (status, statistics) = (context.member.status(), context.member.statistics());
    let is_leader = status.leader == status.member_id;
    let since = statistics.leader_since();
    let uptime = moment().0.saturating_sub(since.0) as f64 / 1e9;
    json!({
        "name": context.member.config().name,
        "id": format!("{:x}", status.member_id),
        "state": if is_leader { "StateLeader" } else { "StateFollower" },
        "startTime": time(context.member.opened_at()),
        "leaderInfo": {
            "leader": format!("{:x}", status.leader),
            "uptime": format!("{uptime}s"),
            "startTime": time(since),
        },
        "recvAppendRequestCnt": statistics.appends_received.get(),
        "sendAppendRequestCnt": statistics.appends_sent.get(),
    })
}

/// The latency and message counts of each follower, as seen by this leader.
fn followers(context: &ServiceContext) -> Value {
    let own = context.member.status().member_id;
    let members = context.member.members();
    let others = members.iter().map(|member| member.id).filter(|id| *id != own);
    let traffic = context.member.peer_traffic();
    let stats = |id: u64| {
        let latency: Latency = traffic.latency(id);
        let stats = json!({
            "latency": {
                "current": latency.current,
                "average": latency.average(),
                "standardDeviation": latency.deviation(),
                "minimum": latency.minimum,
                "maximum": latency.maximum,
            },
            "counts": { "fail": traffic.counts(id).send_failures, "success": latency.count },
        });
        (format!("{id:x}"), stats)
    };
    json!({ "leader": format!("{own:x}"), "followers": others.map(stats).collect::<Map<_, _>>() })
}

fn store(context: &ServiceContext) -> Value {
    let (view, mut stats) = (context.member.v2(), Map::new());
    let mut put = |name: String, number: u64| stats.insert(name, number.into());
    put("getsSuccess".to_owned(), view.counts().gets(true));
    put("getsFail".to_owned(), view.counts().gets(false));
    for (action, name) in CHANGES {
        put(format!("{name}Success"), view.counts().changes(action, true));
        put(format!("{name}Fail"), view.counts().changes(action, false));
    }
    put("expireCount".to_owned(), view.counts().changes(Action::Expire, true));
    put("watchers".to_owned(), view.watchers() as u64);
    stats.into()
}
