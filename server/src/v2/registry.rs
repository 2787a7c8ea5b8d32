//! `/new?size=3`: makes a directory in which the members of a new cluster find each other, and
//! answers with its URL. That URL is for `--discovery`, of revd and of etcd up to 3.6; the rest of
//! what they ask is the v2 API itself.

use std::time::Duration;

use http::StatusCode;
use http::header::HOST;
use revd_member::driver::v2::moment;
use revd_member::questions::reply;
use revd_replica::v2::{Operation, Path, Rule, Write};

use super::{Answer, callers, keys};
use crate::http::body::AnswerBody;
use crate::http::door::PageRequest;
use crate::rpc::checks::Door;

pub(super) const PATH: &str = "/new";

/// Where all the directories are.
const REGISTRY: &str = "/_etcd/registry";

/// How long a directory stays, as at the public service.
const KEPT: Duration = Duration::from_secs(168 * 60 * 60);

/// The size if none is asked for, as at the public service.
const SIZE: &str = "3";

/// Most members that a cluster is founded with.
const SIZE_MAX: u32 = 1_000;

pub(super) async fn answer(door: &Door, request: PageRequest) -> Answer {
    let query = request.head.uri.query().unwrap_or_default();
    let mut asked = url::form_urlencoded::parse(query.as_bytes());
    let size = asked.find(|(name, _)| name == "size").map_or(SIZE.into(), |(_, size)| size);
    if !size.parse().is_ok_and(|size: u32| (1..=SIZE_MAX).contains(&size)) {
        let text = format!("size={size}: a new cluster has 1 to {SIZE_MAX} members");
        return reply::failure(StatusCode::BAD_REQUEST, &text).map(AnswerBody::from);
    }
    let shown = door.member.v2().read();
    let caller = match callers::admit(door, &request.account, &request.head.headers).await {
        Ok(caller) => caller,
        Err(refused) => return refused,
    };
    let token = format!("{:032x}", u128::from_le_bytes(crate::auth::chance()));
    let directory = format!("{REGISTRY}/{token}");
    let write = |path: &str, value: &str| Write {
        path: Path::read(path.as_bytes()),
        value: value.to_owned().into(),
        rule: Rule::Absent,
        ..Write::default()
    };
    let expires = moment().after(KEPT.as_secs());
    let steps = [
        Write { is_dir: true, expires, ..write(&directory, "") },
        write(&format!("{directory}/_config/size"), &size),
    ];
    for step in steps {
        match keys::propose(door, &caller, &shown, Operation::Write(step)).await {
            Ok(Ok(_)) => {}
            Ok(Err(refused)) => return keys::refused(&refused),
            Err(answer) => return answer,
        }
    }
    reply::text(format!("{}/v2/keys{directory}", address(door, &request))).map(AnswerBody::from)
}

/// Where the client has reached this server.
fn address(door: &Door, request: &PageRequest) -> String {
    let host = request.head.headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.head.uri.authority().map(|authority| authority.as_str()));
    let has_tls = door.config.listen_client_urls.iter().any(|url| url.is_secure());
    let scheme = if has_tls { "https" } else { "http" };
    let advertised = || door.config.advertised_client_urls().into_iter().next().unwrap_or_default();
    host.map_or_else(advertised, |host| format!("{scheme}://{host}"))
}
