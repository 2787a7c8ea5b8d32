//! Sends and serves `POST /revd/self-managed`, in which two processes exchange their reports.
//!
//! Each body is a 32-byte tag, an 8-byte nonce and a report. The tag is the HMAC-SHA256, under the
//! shared secret, of the direction, the nonce and the report. A response repeats the nonce of its
//! request, so it cannot be replayed. With mutual TLS the secret may be empty.
//!
//! The headers have each side's claim (`revd_member::peer::Deployment`), so a round also tells the
//! peer transport which process has each URL.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_lc_rs::hmac::{self, Key};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use revd_member::peer::Deployment;
use revd_member::peer_rpc::reply::{self, Reply};
use revd_member::peer_rpc::{PeerRpcError, self_managed as rpc};
use revd_net::tls::Dialler;
use revd_replica::Member;
use revd_replica::identity::Rejection;
use revd_replica::self_managed::{Reason, Report, SIZE_MAX, ordinal};

use super::{Participant, Stage, random};
use crate::limits::truncate;

/// The minimum timeout of a request, which includes the DNS lookup and the TLS handshake.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);

const BODY_BYTES_MAX: usize = 64 << 10;

/// The maximum number of requests in a round. Further addresses of a DNS name are ignored.
const URLS_MAX: usize = 64;

/// The maximum length of one failure in a reason, and the maximum number of them.
const FAILURE_BYTES_MAX: usize = 400;
const FAILURES_MAX: usize = SIZE_MAX as usize;

const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;
const TAG_BYTES: usize = 32;

const OTHER_SECRET: &str = "it has another secret; give all members the same --cluster-secret-file";

fn sign(key: &Key, direction: u8, nonce: u64, report: &Report) -> Bytes {
    let signed = [&[direction][..], &nonce.to_le_bytes(), &report.encode()].concat();
    [hmac::sign(key, &signed).as_ref(), &signed[1..]].concat().into()
}

/// Returns the nonce and the encoded report.
fn verify<'a>(key: &Key, direction: u8, body: &'a [u8]) -> Option<(u64, &'a [u8])> {
    let (tag, signed) = body.split_at_checked(TAG_BYTES)?;
    hmac::verify(key, &[&[direction], signed].concat(), tag).ok()?;
    let (nonce, report) = signed.split_first_chunk()?;
    Some((u64::from_le_bytes(*nonce), report))
}

/// The outcome of one round of requests.
#[derive(Default)]
pub(super) struct Round {
    pub(super) responses: Vec<Report>,
    /// Each URL that gave no response, and why.
    failures: Vec<(String, Reason)>,
}

impl Round {
    /// Adds the failed requests to the reason for waiting.
    pub(super) fn explain(&self, mut reason: Reason) -> Reason {
        if !reason.needs_operator {
            for (url, why) in self.failures.iter().take(FAILURES_MAX) {
                reason.text += &format!(" ({url}: {})", truncate(&why.text, FAILURE_BYTES_MAX));
                reason.needs_operator |= why.needs_operator;
            }
        }
        reason
    }

    pub(super) fn has_leader(&self) -> bool {
        self.responses.iter().any(Report::has_leader)
    }

    pub(super) fn has_data(&self) -> bool {
        self.responses.iter().any(|report| report.cluster().is_some())
    }
}

impl Participant {
    /// The key, and this process's report. `None` while it cannot give one.
    fn own_report(&self, caller: Option<&Report>) -> Option<(Key, Report)> {
        let state = self.0.state.lock();
        let report = match &state.stage {
            Stage::Unknown => return None,
            Stage::Empty(candidate) => candidate.report(&state.process),
            Stage::Member(view) => Report::of_member(&state.process, view, caller),
            Stage::Removed(view) => Report::of_removed(&state.process, view),
        };
        Some((state.key.clone()?, report))
    }

    /// Whether a request at the peer port is for [`Participant::respond`].
    pub(crate) fn serves<B>(request: &Request<B>) -> bool {
        request.uri().path() == rpc::PATH && request.method() == http::Method::POST
    }

    pub(crate) async fn respond(&self, request: Request<Incoming>) -> Reply {
        let (deployment, (head, body)) = (&self.0.deployment, request.into_parts());
        let mut reply = match deployment.check_request(&head.headers) {
            Err(why @ Rejection::OtherDeployment) => {
                reply::failure(StatusCode::MISDIRECTED_REQUEST, &why.to_string())
            }
            // The report has a signature of its own.
            _ => self.respond_to_report(body).await,
        };
        deployment.write_response(&head.headers, reply.headers_mut());
        reply
    }

    async fn respond_to_report(&self, body: Incoming) -> Reply {
        let starting = || reply::failure(StatusCode::SERVICE_UNAVAILABLE, "the member is starting");
        let body = Limited::new(body, BODY_BYTES_MAX).collect();
        let Ok(Ok(body)) = tokio::time::timeout(self.timeout(), body).await else {
            return reply::failure(StatusCode::BAD_REQUEST, "the body is incomplete or too long");
        };
        let (body, key) = (body.to_bytes(), self.0.state.lock().key.clone());
        let Some(key) = key else { return starting() };
        let Some((nonce, caller)) = verify(&key, REQUEST, &body) else {
            return reply::failure(StatusCode::FORBIDDEN, "the request has a wrong signature");
        };
        let caller = Report::decode(caller);
        {
            let callers = &mut self.0.state.lock().callers;
            if callers.len() >= URLS_MAX {
                callers.pop_first();
            }
            callers.extend(caller.as_ref().map(|report| report.process().nonce));
        }
        match self.own_report(caller.as_ref()) {
            Some((_, report)) => Reply::new(sign(&key, RESPONSE, nonce, &report).into()),
            None => starting(),
        }
    }

    fn timeout(&self) -> Duration {
        TIMEOUT_MIN.max(2 * self.0.config.member.election_timeout)
    }

    /// Asks the processes below `size`, and the `members`, for their reports. If none has a leader,
    /// a thorough survey asks all other ordinals too: the size may have been decreased.
    pub(super) async fn survey(
        &self,
        dialler: &Dialler,
        size: u32,
        members: &[Member],
        is_thorough: bool,
    ) -> Round {
        let (mut urls, deployment) = (self.urls(0..size).await, &self.0.deployment);
        for Member { name, peer_urls, .. } in members {
            let ordinal = ordinal(name);
            urls.extend(ordinal.and_then(|ordinal| self.0.settings.url_at(ordinal)));
            let is_own = |url: &&String| !deployment.admission().is_foreign(url, ordinal.is_some());
            urls.extend(peer_urls.first().filter(is_own).cloned());
        }
        let mut round = self.poll(dialler, &urls).await;
        if is_thorough && !round.has_leader() {
            let beyond = self.urls(size..SIZE_MAX).await;
            round.responses.extend(self.poll(dialler, &beyond).await.responses);
            urls.extend(beyond);
        }
        deployment.admission().retain_found(&urls);
        round
    }

    /// The configured URLs of these ordinals, or else all addresses of the configured DNS name.
    async fn urls(&self, ordinals: std::ops::Range<u32>) -> Vec<String> {
        let settings = &self.0.settings;
        let Some(url) = settings.shared_url().filter(|_| ordinals.start == 0) else {
            return ordinals.filter_map(|ordinal| settings.url_at(ordinal)).collect();
        };
        let lookup = revd_net::dns::lookup(url.host(), url.port());
        match tokio::time::timeout(self.timeout(), lookup).await {
            Ok(Ok(all)) if all.len() > 1 => {
                all.iter().map(|it| url.at(it.ip(), it.port()).to_string()).collect()
            }
            // If the lookup has failed, the request reports that.
            _ => vec![url.to_string()],
        }
    }

    /// Sends this process's report to all URLs at once.
    async fn poll(&self, dialler: &Dialler, urls: &[String]) -> Round {
        let (mut round, mut seen) = (Round::default(), BTreeSet::new());
        let own = self.own_report(None);
        let urls = urls.iter().filter(|url| seen.insert(*url)).take(URLS_MAX);
        let requests = urls.map(async |url| (url, self.request(dialler, url, own.as_ref()).await));
        for (url, outcome) in futures_util::future::join_all(requests).await {
            match outcome {
                Ok(report) => round.responses.push(report),
                Err(why) => round.failures.push((url.clone(), why)),
            }
        }
        round
    }

    /// Sends one request, and records what has responded. Without a report to send, that is all.
    async fn request(
        &self,
        dialler: &Dialler,
        url: &str,
        own: Option<&(Key, Report)>,
    ) -> Result<Report, Reason> {
        let (deployment, nonce) = (&self.0.deployment, random());
        let body = own.map(|(key, own)| sign(key, REQUEST, nonce, own)).unwrap_or_default();
        let request = rpc::request_in(deployment, dialler, url, body);
        let response = match tokio::time::timeout(self.timeout(), request).await {
            Err(_) => Err("the request timed out".to_owned()),
            Ok(Err(PeerRpcError::Unreachable(why) | PeerRpcError::Unanswered(why))) => Err(why),
            Ok(response) => response.map_err(|error| error.to_string()),
        };
        let report = response.as_ref().map_err(|why| Reason::waiting(why.clone()));
        let report = report.and_then(|it| read_report(it, own.map(|(key, _)| key), nonce));
        let finding = response.ok().and_then(|it| Deployment::claim_in(it.headers()));
        let found = deployment.admission().found(url, finding);
        found.map_err(|why| Reason::waiting(why.to_string())).and(report)
    }
}

fn read_report(
    response: &Response<Bytes>,
    key: Option<&Key>,
    nonce: u64,
) -> Result<Report, Reason> {
    let why = match response.status() {
        StatusCode::OK => match key.and_then(|key| verify(key, RESPONSE, response.body())) {
            Some((echo, report)) if echo == nonce => match Report::decode(report) {
                Some(report) => return Ok(report),
                None => "its report is unreadable",
            },
            _ => "its response has a wrong signature",
        },
        StatusCode::FORBIDDEN => return Err(Reason::blocked(OTHER_SECRET.to_owned())),
        StatusCode::NOT_FOUND => "it is not the peer port of a revd member with --cluster-peers",
        StatusCode::SERVICE_UNAVAILABLE => "it is starting, or cannot read its size or its secret",
        other => &format!("it responds with {other}"),
    };
    Err(Reason::waiting(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use revd_replica::self_managed::{Candidate, Process};

    use super::*;

    #[test]
    fn a_body_is_accepted_only_unchanged_with_its_secret_and_in_its_direction() {
        let [key, other] = [b"a", b"b"].map(|secret| Key::new(hmac::HMAC_SHA256, secret));
        let report = Candidate::new(7).report(&Process::new("n0".into(), 1, Vec::new(), 3));
        let body = sign(&key, REQUEST, 9, &report);
        assert_eq!(verify(&key, REQUEST, &body), Some((9, &report.encode()[..])));
        assert_eq!(verify(&key, RESPONSE, &body).or(verify(&other, REQUEST, &body)), None);
        for position in 0..body.len() {
            let mut changed = body.to_vec();
            changed[position] ^= 1;
            assert_eq!(verify(&key, REQUEST, &changed), None);
            assert_eq!(verify(&key, REQUEST, &body[..position]), None);
        }
    }
}
