//! Collects the observations. Each step asks all members at once, and ends within a timeout.
//!
//! Only calls that a member serves from its own state are used, so they work without a quorum and
//! add nothing to the Raft log. That excludes listing the alarms and `/health`.

use std::time::Duration;

use futures_util::future::join_all;
use jiff::Timestamp;
use revd_admin::doctor::{
    ClockOffset, Cluster, Contact, Invocation, Member, Metrics, Observed, Progress, address,
};
use revd_api::etcdserverpb as pb;
use revd_client::{Client, Connection, EndpointFailure, FailureKind, Options, StatusKind};
use revd_net::fields::redact;
use revd_net::tls::Dialler;
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};

use super::bundle;
use crate::command_line::{CommandLine, has_variable};
use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::globals::{DEFAULT_ENDPOINT, Globals, non_empty};

/// How often [`observe`] reports a finished step.
pub(super) const STEPS: u64 = 5;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Bounds the connections that the responses of a member can cause.
const URLS_PER_MEMBER_MAX: usize = 8;

/// A member, and the member list that it returned.
type Visit = (Member, Observed<pb::MemberListResponse>);

struct Collector {
    target: Target,
    /// The URLs of the given endpoints.
    endpoints: Vec<String>,
    /// The connection with the caller's credentials, unless the login failed.
    login: Observed<Connection>,
    /// Trusts the same CAs as the caller, but presents no certificate.
    anonymous: Dialler,
    dial_timeout: Duration,
    request_timeout: Duration,
}

pub(super) async fn observe(
    target: Target,
    globals: &Globals,
    finish_step: impl Fn(),
) -> Outcome<Cluster> {
    let collector = Collector::log_in(target, globals).await?;
    finish_step();
    let visits = join_all(collector.endpoints.iter().map(|url| collector.visit(url))).await;
    let (mut members, member_list) = choose_list(visits);
    finish_step();
    if let Ok(list) = &member_list {
        members = collector.complete(members, list).await;
    }
    finish_step();
    let goal = Progress::highest(&members);
    let responding = members.iter_mut().filter(|member| member.responds());
    join_all(responding.map(|member| collector.wait_for(member, goal))).await;
    finish_step();
    let has_peers = members.len() > 1;
    let responding = members.iter_mut().filter(|member| member.responds());
    join_all(responding.map(|member| collector.inspect(member, has_peers, goal.revision))).await;
    collector.replace_cached_hashes(&mut members).await;
    finish_step();
    let (catch_up_timeout, now) = (collector.request_timeout, Timestamp::now().as_second());
    let mut cluster = Cluster::new(member_list, members, goal, catch_up_timeout, now);
    cluster.invocation = invocation(&cluster, globals);
    Ok(cluster)
}

/// The hash at the member's current revision, which is never cached.
async fn current_hash(
    client: &Client<Connection>,
) -> Result<pb::HashKvResponse, revd_client::Error> {
    let hash = client.hash_kv(0).await?;
    Ok(match (hash.hash_revision, hash.header) {
        (0, Some(header)) => pb::HashKvResponse { hash_revision: header.revision, ..hash },
        _ => hash,
    })
}

fn invocation(cluster: &Cluster, globals: &Globals) -> Invocation {
    let mut globals = globals.clone();
    // A member that responds withholds its status only from a caller without the permission.
    if cluster.members.iter().any(|member| member.responds() && member.status.is_err()) {
        globals.user.get_or_insert_with(|| "root".to_owned());
    }
    let has_endpoints_variable = has_variable("endpoints");
    let is_ours = |member: &Member| !matches!(member.contact, Contact::OtherCluster(_));
    Invocation {
        flags: CommandLine::default().access(&globals).into_flags(),
        has_endpoints_variable,
        knows_endpoints: cluster.members.iter().all(is_ours)
            && non_empty(&globals.discovery_srv).is_none()
            && (has_endpoints_variable || globals.endpoints == [DEFAULT_ENDPOINT]),
    }
}

/// Takes the most recent member list of the first cluster that responded, and drops endpoints that
/// lead to the same member as an earlier one.
fn choose_list(visits: Vec<Visit>) -> (Vec<Member>, Observed<pb::MemberListResponse>) {
    let cluster_of = |member: &Member| Some(member.header()?.cluster_id);
    let cluster = visits.iter().find_map(|(member, _)| cluster_of(member));
    let (mut members, mut lists) = (Vec::<Member>::new(), Vec::new());
    for (member, list) in visits {
        let is_same = |other: &Member| {
            other.url == member.url
                || other.responds() && other.id().is_some() && other.id() == member.id()
        };
        match cluster_of(&member) {
            Some(id) if Some(id) != cluster => {
                members.push(Member::new(member.url, Contact::OtherCluster(id)));
            }
            _ if members.iter().any(is_same) => {}
            _ => {
                let applied = member.progress().map_or(0, |progress| progress.applied);
                lists.push(((list.is_ok(), member.responds(), applied), list));
                members.push(member);
            }
        }
    }
    let best = lists.into_iter().max_by_key(|(rank, _)| *rank).map(|(_, list)| list);
    (members, best.unwrap_or_else(|| Err("there is no endpoint".to_owned())))
}

impl Collector {
    async fn log_in(target: Target, globals: &Globals) -> Outcome<Self> {
        let endpoints: Vec<_> = target.endpoints.iter().map(|text| target.url(text)).collect();
        let request_timeout = globals.request_timeout();
        // A dial timeout of 0 means none.
        let dial_timeout = Some(globals.dial_timeout).filter(|limit| !limit.is_zero());
        let dial_timeout = dial_timeout.unwrap_or(request_timeout).min(request_timeout);
        let mut bare = globals.clone();
        (bare.cert, bare.key, bare.user, bare.password) = (None, None, None, None);
        bare.password_file = None;
        let anonymous = Target::new(&bare).await?.dialler;
        let failovers = dial_timeout.saturating_mul(endpoints.len().saturating_sub(1) as u32);
        let limit = request_timeout.saturating_add(failovers);
        let mut trusted = endpoints.clone();
        trusted.retain(|url| may_have_credentials(url, &endpoints));
        let login = match timeout(limit, target.connect(&trusted)).await {
            // The caller's mistake must not pass for an examination with a few gaps.
            Ok(Err(failure)) if failure.kind == Some(StatusKind::AuthFailed) => {
                let remedy = "or omit --user for the checks that need no login";
                return Err(Failure::new(failure.code, format!("{failure}, {remedy}")));
            }
            Ok(connection) => connection.map_err(|failure| failure.message),
            Err(_) => Err("the login timed out, as it does without a quorum".to_owned()),
        };
        Ok(Self { target, endpoints, login, anonymous, dial_timeout, request_timeout })
    }

    /// The connection whose credentials may be sent to this URL.
    fn credentials(&self, url: &str) -> Observed<&Connection> {
        if !may_have_credentials(url, &self.endpoints) {
            return Err(format!("credentials are not sent to {url}, which has no TLS"));
        }
        Ok(self.login.as_ref()?)
    }

    async fn client(&self, url: &str) -> Observed<Client<Connection>> {
        let Ok(connection) = self.credentials(url) else {
            return self.client_without_user(url, &self.target.dialler).await;
        };
        let connection = connection.to_endpoint(url).map_err(|error| error.to_string())?;
        Ok(Client::new(connection).with_call_timeout(self.request_timeout))
    }

    async fn client_without_user(
        &self,
        url: &str,
        dialler: &Dialler,
    ) -> Observed<Client<Connection>> {
        let mut options = Options::new([url]);
        options.connect_timeout = self.dial_timeout;
        let dialler = dialler.clone();
        let dial = move |url: String| {
            let dialler = dialler.clone();
            async move { dialler.dial(&url).await }
        };
        let connection = Connection::open_with(options, dial).await;
        let client = Client::new(connection.map_err(|error| error.to_string())?);
        Ok(client.with_call_timeout(self.request_timeout))
    }

    fn explain(&self, url: &str, error: &revd_client::Error) -> String {
        match (error.kind(), self.credentials(url), error.status()) {
            (_, Err(why), _) if is_denied(error) => why,
            (Some(FailureKind::CredentialsRequired), ..) => "it needs --user".to_owned(),
            (Some(FailureKind::PermissionDenied), ..) => "it needs the role root".to_owned(),
            (.., Some(status)) => match EndpointFailure::all_of(status) {
                [failure, ..] => failure.to_string(),
                [] => status.message().to_owned(),
            },
            (.., None) => error.to_string(),
        }
    }

    /// Reads everything that does not depend on the other members.
    async fn visit(&self, url: &str) -> Visit {
        let ((mut member, list), waits) = tokio::join!(self.query(url), self.waits(url));
        member.waits = waits;
        (member, list)
    }

    /// A member responds to this probe even while it serves no gRPC.
    async fn waits(&self, url: &str) -> Option<String> {
        let page = self.page(url, "/livez?verbose").await.ok()?;
        let text = String::from_utf8_lossy(page.body());
        text.lines().find_map(|line| match line.split_once(": ")? {
            ("the member waits", why) => Some(why.to_owned()),
            ("the member is starting", _) => Some(format!("{line}; wait, and read its log")),
            _ => None,
        })
    }

    async fn query(&self, url: &str) -> Visit {
        let unreachable = |why: String| {
            let member = Member::new(url.to_owned(), Contact::Unreachable(why));
            (member, Err("no endpoint responds".to_owned()))
        };
        let client = match self.client(url).await {
            Ok(client) => client,
            Err(why) => return unreachable(why),
        };
        let (status, list, metrics, (version, clock), arguments, certificate_expiry) = tokio::join!(
            client.status(),
            client.member_list(false),
            self.metrics(url),
            self.version_and_clock(url),
            self.arguments(url),
            self.certificate_expiry(url),
        );
        let status = match status {
            Err(error) if !is_denied(&error) => return unreachable(self.explain(url, &error)),
            status => status.map_err(|error| self.explain(url, &error)),
        };
        let mut list = list.map_err(|error| self.explain(url, &error));
        for listed in list.iter_mut().flat_map(|list| &mut list.members) {
            for url in listed.client_urls.iter_mut().chain(&mut listed.peer_urls) {
                *url = redact::urls(url).into_owned();
            }
        }
        let mut member = Member::new(url.to_owned(), Contact::Responds);
        member.metrics = metrics;
        let page_id = member.id();
        (member.status, member.version) = (status, version);
        if page_id.is_some_and(|id| Some(id) != member.id()) {
            let why = "it leads to several members; give doctor their own URLs".to_owned();
            return (Member::new(member.url, Contact::NoAddress(why)), list);
        }
        (member.clock, member.certificate_expiry) = (clock, certificate_expiry);
        member.arguments = arguments;
        let retention = member.flag("auto-compaction-retention").unwrap_or_default();
        // etcd has no such metric, and the command line lacks the environment and the file.
        member.compacts_automatically = member.metric("revd_auto_compaction_enabled") == Ok(1)
            || retention.contains(|digit| ('1'..='9').contains(&digit));
        (member, list)
    }

    async fn page(&self, url: &str, path: &str) -> Observed<http::Response<bytes::Bytes>> {
        let response = self.target.http_get(url, path).await.map_err(|failure| failure.message)?;
        match response.status() {
            http::StatusCode::OK => Ok(response),
            status => Err(format!("{path} responds with {status}")),
        }
    }

    async fn metrics(&self, url: &str) -> Observed<Metrics> {
        let page = self.page(url, "/metrics").await?;
        Ok(Metrics::new(String::from_utf8_lossy(page.body()).into_owned()))
    }

    async fn version_and_clock(&self, url: &str) -> (Observed<Value>, Observed<ClockOffset>) {
        let now = || Timestamp::now().as_duration().as_secs_f64();
        let (sent, page, received) = (now(), self.page(url, "/version").await, now());
        let page = match page {
            Ok(page) => page,
            Err(why) => return (Err(why.clone()), Err(why)),
        };
        let date = page.headers().get(http::header::DATE).and_then(|date| {
            jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date.as_bytes()).ok()
        });
        // The member read its clock at some time during the request, and rounded it down.
        let clock = date.map(|date| date.as_second() as f64);
        let clock = clock.map(|date| ClockOffset::new(date - received, date + 1.0 - sent));
        let version = serde_json::from_slice(page.body()).ok();
        let version = version.filter(|version: &Value| version["etcdserver"].is_string());
        (
            version.ok_or_else(|| "/version has no version".to_owned()),
            clock.ok_or_else(|| "/version has no Date header".to_owned()),
        )
    }

    async fn arguments(&self, url: &str) -> Observed<Vec<String>> {
        let page = self.page(url, "/debug/vars").await?;
        let arguments = serde_json::from_slice::<Value>(page.body())
            .and_then(|variables| serde_json::from_value(variables["cmdline"].clone()));
        arguments.map(bundle::redact).map_err(|_| "/debug/vars has no command line".to_owned())
    }

    async fn certificate_expiry(&self, url: &str) -> Observed<Option<i64>> {
        if !address::has_tls(url) {
            return Ok(None);
        }
        let dialled = timeout(self.request_timeout, self.target.dialler.dial(url)).await;
        let dialled = dialled.map_err(|_| "the TLS handshake timed out")?;
        let expiry = dialled.map_err(|error| error.to_string())?.certificate_expiry();
        Ok(Some(expiry.ok_or("its certificate cannot be parsed")?))
    }

    /// Matches the endpoints with the listed members, and visits the other members.
    async fn complete(&self, mut given: Vec<Member>, list: &pb::MemberListResponse) -> Vec<Member> {
        let mut take = |listed: &pb::Member| {
            let by_id = given.iter().position(|member| member.id() == Some(listed.id));
            let has_url = |member: &Member| {
                let is_other = matches!(member.contact, Contact::OtherCluster(_));
                !is_other && member.id().is_none() && listed.client_urls.contains(&member.url)
            };
            by_id.or_else(|| given.iter().position(has_url)).map(|index| given.remove(index))
        };
        let searches = list.members.iter().map(|listed| {
            let found = take(listed);
            async move {
                let mut member = match found {
                    Some(member) => member,
                    None => self.find(listed).await,
                };
                member.listed = Some(listed.clone());
                member
            }
        });
        let mut members = join_all(searches).await;
        members.sort_by_key(Member::name);
        // Without a status, only the list shows that an endpoint is not in this cluster.
        members.extend(given.into_iter().map(|member| {
            if !member.responds() || member.id().is_none() {
                return member;
            }
            let why = "it is not in the member list; correct --endpoints".to_owned();
            Member::new(member.url, Contact::NoAddress(why))
        }));
        members
    }

    /// Visits a member at its advertised URLs.
    async fn find(&self, listed: &pb::Member) -> Member {
        let Some(first) = listed.client_urls.first() else {
            return Member::new(String::new(), Contact::NeverStarted);
        };
        // Such URLs would lead to this machine, and not to the member's.
        let is_here = self.endpoints.iter().any(|url| address::is_local(url));
        let is_usable =
            |url: &&String| !address::is_wildcard(url) && (is_here || !address::is_local(url));
        let urls = listed.client_urls.iter().filter(is_usable).take(URLS_PER_MEMBER_MAX);
        let visits = join_all(urls.map(|url| self.visit(url))).await;
        let members = visits.into_iter().map(|(member, _)| member);
        let members = members.filter(|member| member.id().is_none_or(|id| id == listed.id));
        let best = members.min_by_key(|member| (!member.responds(), member.status.is_err()));
        best.unwrap_or_else(|| {
            let why = format!("{first} does not lead to it from here; add it to --endpoints");
            Member::new(first.clone(), Contact::NoAddress(why))
        })
    }

    /// Waits until the member has a leader and has reached the goal. An election, or the usual
    /// delay of a follower under load, thus causes no finding.
    async fn wait_for(&self, member: &mut Member, goal: Progress) {
        let Ok(client) = self.client(&member.url).await else { return };
        let is_behind = |now: Progress| {
            !now.has_leader || now.applied < goal.committed || now.revision < goal.revision
        };
        let poll = async {
            while member.progress().is_ok_and(is_behind) {
                if member.status.is_err() {
                    if let Ok(metrics) = self.metrics(&member.url).await {
                        member.metrics = Ok(metrics);
                    }
                } else if let Ok(status) = client.status().await
                    // A load balancer may lead to another member.
                    && status.header.map(|header| header.member_id) == member.id()
                {
                    member.status = Ok(status);
                }
                if member.progress().is_ok_and(is_behind) {
                    sleep(POLL_INTERVAL).await;
                }
            }
        };
        // The checks report a member that is still behind.
        let _ = timeout(self.request_timeout, poll).await;
        member.waits.take_if(|_| member.status.as_ref().is_ok_and(|it| it.leader != 0));
    }

    async fn inspect(&self, member: &mut Member, has_peers: bool, revision: i64) {
        let advertised = member.listed.iter().flat_map(|listed| &listed.client_urls);
        let listeners = member.flag("listen-client-urls").into_iter().flat_map(|it| it.split(','));
        let urls = advertised.chain([&member.url]).map(String::as_str).chain(listeners);
        let mut urls: Vec<_> = urls.filter(|url| !address::is_local(url)).collect();
        urls.sort_unstable();
        urls.dedup();
        let probes = urls.into_iter().take(URLS_PER_MEMBER_MAX).map(async |url| {
            let address = address::of_listener(url, &member.url);
            (url.to_owned(), self.is_open(&address, member.id()).await)
        });
        let hash = async {
            match has_peers {
                true => self.hash(&member.url, revision).await,
                false => Err("there is no other member".to_owned()),
            }
        };
        (member.hash, member.public_urls) = tokio::join!(hash, join_all(probes));
        let header = member.hash.as_ref().ok().and_then(|hash| hash.header);
        if header.zip(member.id()).is_some_and(|(header, id)| header.member_id != id) {
            member.hash = Err("its URL leads to several members".to_owned());
        }
    }

    async fn hash(&self, url: &str, revision: i64) -> Observed<pb::HashKvResponse> {
        let client = self.client(url).await?;
        let hash = match client.hash_kv(revision).await {
            Ok(hash) => Ok(pb::HashKvResponse { hash_revision: revision, ..hash }),
            // etcd 3.4 and 3.5 hash the compacted revision only under the name "current".
            Err(error) if error.is(StatusKind::Compacted) => current_hash(&client).await,
            Err(error) => Err(error),
        };
        hash.map_err(|error| self.explain(url, &error))
    }

    /// For the revision of a compaction, a member returns the hash from before that compaction,
    /// unless it has since restarted or received a snapshot. Then the others must hash again.
    async fn replace_cached_hashes(&self, members: &mut [Member]) {
        let hashes = members.iter().filter_map(|member| member.hash.as_ref().ok());
        let compacted = hashes.map(|hash| hash.compact_revision).max();
        let replace = async |member: &mut Member| {
            if let Ok(cached) = member.hash
                && Some(cached.hash_revision) == compacted
                && Some(cached.compact_revision) < compacted
                && let Ok(client) = self.client(&member.url).await
                && let Ok(current) = current_hash(&client).await
                && current.hash_revision == cached.hash_revision
                && current.header.map(|header| header.member_id) == member.id()
            {
                member.hash = Ok(current);
            }
        };
        join_all(members.iter_mut().map(replace)).await;
    }

    /// Whether the member serves a read to a caller without a token and without a certificate.
    async fn is_open(&self, url: &str, id: Option<u64>) -> Observed<bool> {
        let client = self.client_without_user(url, &self.anonymous).await?;
        let (key, serializable, count_only) = ("revctl-doctor".into(), true, true);
        let request = pb::RangeRequest { key, serializable, count_only, ..Default::default() };
        match client.range(request).await {
            Ok(found) if id.is_none() || found.header.map(|it| it.member_id) == id => Ok(true),
            Ok(_) => Err(format!("another member responds at {url}")),
            Err(error) if is_denied(&error) => Ok(false),
            Err(_) if address::has_tls(url) && self.needs_certificate(url).await => Ok(false),
            Err(error) => Err(self.explain(url, &error)),
        }
    }

    /// In TLS 1.3, a server rejects a client after the client's handshake has ended. A client that
    /// writes at once may see only a closed connection, so this one just reads the alert.
    async fn needs_certificate(&self, url: &str) -> bool {
        let read = async { self.anonymous.dial_offering(url, &["h2"]).await?.read_u8().await };
        let Ok(Err(error)) = timeout(self.request_timeout, read).await else { return false };
        let text = error.to_string().to_lowercase().replace(' ', "");
        ["certificaterequired", "badcertificate"].iter().any(|alert| text.contains(alert))
    }
}

/// A caller who uses TLS does not expect a password or token to travel in plain text.
fn may_have_credentials(url: &str, endpoints: &[String]) -> bool {
    address::has_tls(url) || !endpoints.iter().any(|given| address::has_tls(given))
}

/// Whether a working member rejected the caller.
fn is_denied(error: &revd_client::Error) -> bool {
    use FailureKind::{CredentialsRequired, InvalidToken, PermissionDenied};
    matches!(error.kind(), Some(CredentialsRequired | InvalidToken | PermissionDenied))
}
