//! The `/new?size=3` endpoint of the v2 discovery service.
//!
//! It creates a directory in which the initial members of a new cluster register, and returns the
//! directory's URL. That URL is the value of `--discovery` for revd, and for etcd up to 3.6. The
//! rest of the discovery protocol uses `/v2/keys`.

use std::time::Duration;

use crate::transport::reply;
use http::StatusCode;
use http::header::HOST;
use revd_member::moment;
use revd_replica::v2::{Operation, Path, Rule, Write};

use super::{HttpResponse, callers, keys};
use crate::services::checks::ServiceContext;
use crate::transport::body::ResponseBody;
use crate::transport::request::HttpRequest;

pub(super) const PATH: &str = "/new";

/// The parent of all discovery directories.
const REGISTRY: &str = "/_etcd/registry";

/// The TTL of a discovery directory, as at etcd's public discovery service.
const DIRECTORY_TTL: Duration = Duration::from_secs(168 * 60 * 60);

/// The default cluster size, as at etcd's public discovery service.
const DEFAULT_CLUSTER_SIZE: &str = "3";

/// The maximum number of initial members.
const CLUSTER_SIZE_MAX: u32 = 1_000;

pub(super) async fn handle(context: &ServiceContext, request: HttpRequest) -> HttpResponse {
    let query = request.head.uri.query().unwrap_or_default();
    let mut parameters = url::form_urlencoded::parse(query.as_bytes());
    let size = parameters
        .find(|(name, _)| name == "size")
        .map_or(DEFAULT_CLUSTER_SIZE.into(), |(_, size)| size);
    if !size.parse().is_ok_and(|size: u32| (1..=CLUSTER_SIZE_MAX).contains(&size)) {
        let text = format!("size={size}: a new cluster must have 1 to {CLUSTER_SIZE_MAX} members");
        return reply::failure(StatusCode::BAD_REQUEST, &text).map(ResponseBody::from);
    }
    let snapshot = context.member.v2().read();
    let caller = match callers::admit(context, &request.account, &request.head.headers).await {
        Ok(caller) => caller,
        Err(response) => return response,
    };
    let token = format!("{:032x}", u128::from_le_bytes(crate::auth::random_bytes()));
    let directory = format!("{REGISTRY}/{token}");
    let write = |path: &str, value: &str| Write {
        path: Path::read(path.as_bytes()),
        value: value.to_owned().into(),
        rule: Rule::Absent,
        ..Write::default()
    };
    let expires = moment().after(DIRECTORY_TTL.as_secs());
    let steps = [
        Write { is_dir: true, expires, ..write(&directory, "") },
        write(&format!("{directory}/_config/size"), &size),
    ];
    for step in steps {
        let step = Operation::Write(step);
        match keys::propose(context, &request.account, &caller, &snapshot, step, 0).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return keys::store_error(&error),
            Err(response) => return response,
        }
    }
    reply::text(format!("{}/v2/keys{directory}", address(context, &request)))
        .map(ResponseBody::from)
}

/// The base URL at which the client reached this server.
fn address(context: &ServiceContext, request: &HttpRequest) -> String {
    let host = request.head.headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.head.uri.authority().map(|authority| authority.as_str()));
    let has_tls = context.config.listen_client_urls.iter().any(|url| url.is_secure());
    let scheme = if has_tls { "https" } else { "http" };
    let advertised =
        || context.config.advertise_client_urls.to_strings().into_iter().next().unwrap_or_default();
    host.map_or_else(advertised, |host| format!("{scheme}://{host}"))
}
