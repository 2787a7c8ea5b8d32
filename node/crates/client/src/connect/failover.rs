//! Failover: tries one call on each endpoint in turn, for as long as a retry is safe.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, Response};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::body::Body;
use tonic::{Code, Status};

use super::diagnosis::Diagnosis;
use super::endpoints::{Endpoint, Endpoints};
use super::login::Login;
use super::request::Replayable;
use super::response::{Reply, is_endpoint_failure};
use super::transport::Transport;
use crate::failure::{Attempts, EndpointFailure, FailureKind, is_token_error, is_unexecuted};
use crate::retry::Backoff;
use crate::status_kind::NO_SERVER;
use crate::{HAS_FAILOVER, WaitForEndpoint};

/// For [`WaitForEndpoint`]: as long as a call waits for a leader in a server.
const ENDPOINT_WAIT_MAX: Duration = Duration::from_secs(7);

/// Sends a request, and waits until its response starts or its `grpc-timeout` expires.
pub(super) async fn send(
    endpoints: &Arc<Endpoints>,
    login: Option<&Login>,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let waits = request.extensions().get::<WaitForEndpoint>().is_some();
    let request = Replayable::new(request);
    let limit = request.timeout().unwrap_or(Duration::MAX);
    let mut call = Call {
        endpoints,
        login: login.filter(|_| !request.has_token()),
        request,
        has_logged_in: false,
        current: None,
        attempts: Attempts::default(),
        rejection: None,
    };
    // The wait ends before the deadline, so that the caller learns the cause.
    let wait = if waits { ENDPOINT_WAIT_MAX.min(limit - limit / 10) } else { Duration::ZERO };
    match timeout(limit, call.run_when_reachable(Instant::now() + wait)).await {
        Ok(result) => result,
        Err(_) => Err(call.expire(limit)),
    }
}

struct Call<'a> {
    endpoints: &'a Arc<Endpoints>,
    login: Option<&'a Login>,
    request: Replayable,
    has_logged_in: bool,
    /// The endpoint and the start time of the attempt in progress.
    current: Option<(Arc<Endpoint>, Instant)>,
    attempts: Attempts,
    /// The error response to return if no other endpoint succeeds, and whether a learner sent it.
    rejection: Option<(Response<Body>, bool)>,
}

/// The outcome of an attempt at one endpoint.
enum Outcome {
    Done(Result<Response<Body>, Status>),
    /// Try the next endpoint. This one would fail again.
    Rejected,
    /// Try the next endpoint. This one may succeed on a new connection.
    Interrupted,
}

impl Call<'_> {
    async fn run_when_reachable(&mut self, until: Instant) -> Result<Response<Body>, Status> {
        let mut backoff = Backoff::after_failure();
        loop {
            let result = self.run().await;
            let may_retry = result.is_err()
                && !self.attempts.maybe_executed
                && self.attempts.failures.iter().any(|it| it.kind == FailureKind::Unreachable)
                && self.request.is_replayable()
                && Instant::now() < until;
            if !may_retry || timeout_at(until, backoff.next()).await.is_err() {
                return result;
            }
        }
    }

    async fn run(&mut self) -> Result<Response<Body>, Status> {
        let order = self.endpoints.order();
        let mut retries_first = false;
        for (index, endpoint) in order.iter().chain(&order[..1]).enumerate() {
            if index == order.len() && !retries_first {
                break;
            }
            self.current = Some((Arc::clone(endpoint), Instant::now()));
            match self.try_endpoint(endpoint, order.len() > 1, index + 1 < order.len()).await {
                Outcome::Done(result) => return result,
                Outcome::Rejected => {}
                Outcome::Interrupted => retries_first |= index == 0,
            }
        }
        // A learner's rejection is final only if all endpoints are learners. An unavailable voter
        // may recover, so the error must then be transient.
        let are_learners = self.attempts.failures.iter().all(|it| it.kind == FailureKind::Learner);
        match self.rejection.take() {
            Some((response, is_learner)) if are_learners || !is_learner => Ok(response),
            _ => Err(self.unavailable(NO_SERVER)),
        }
    }

    async fn try_endpoint(
        &mut self,
        endpoint: &Arc<Endpoint>,
        has_others: bool,
        has_next: bool,
    ) -> Outcome {
        let transport = match self.endpoints.connect(endpoint).await {
            Ok(transport) => transport,
            Err(diagnosis) => {
                self.fail(endpoint, diagnosis);
                return Outcome::Rejected;
            }
        };
        loop {
            let token = self.login.and_then(Login::token);
            let exchange =
                self.exchange(endpoint, &transport, token.as_ref(), has_others, has_next);
            let reply = match exchange.await {
                Ok(reply) => reply,
                Err(diagnosis) => return self.without_reply(endpoint, diagnosis),
            };
            let Some(status) = reply.error() else {
                let abort = self.request.is_resumable().then(|| transport.found_unhealthy());
                return Outcome::Done(Ok(reply.into_response(self.endpoints, endpoint, abort)));
            };
            let may_log_in = !self.has_logged_in && self.request.is_replayable();
            let Some(login) = self.login.filter(|_| may_log_in && is_token_error(&status)) else {
                return self.with_error(endpoint, reply, &status);
            };
            self.request.end_attempt();
            self.has_logged_in = true;
            if let Err(status) = login.renew(self.endpoints, token).await {
                // Whatever happened to the login, the call itself was not executed.
                let failures = EndpointFailure::all_of(&status).to_vec();
                let attempts = Attempts { failures, ..self.attempts };
                return Outcome::Done(Err(attempts.explain(status)));
            }
        }
    }

    /// Sends the request. If the server fails a health probe meanwhile, later calls go to the next
    /// endpoint, and so does this one if it is safe to retry.
    async fn exchange(
        &mut self,
        endpoint: &Arc<Endpoint>,
        transport: &Transport,
        token: Option<&HeaderValue>,
        has_others: bool,
        has_next: bool,
    ) -> Result<Reply, Diagnosis> {
        let request = &self.request;
        let mut attempt = request.attempt(token);
        if has_others && request.needs_leader() {
            attempt.headers_mut().insert(HAS_FAILOVER, HeaderValue::from_static("true"));
        }
        let mut send = pin!(transport.send(attempt, request.expects_prompt_response()));
        let unhealthy = async {
            loop {
                let found = transport.until_unhealthy().await;
                self.endpoints.fail_over_from(endpoint);
                if request.needs_leader() || found.0 != FailureKind::NoLeader {
                    return found;
                }
            }
        };
        let diagnosis = tokio::select! {
            biased;
            reply = &mut send => return reply,
            found = unhealthy, if has_others => found,
        };
        if has_next && request.is_idempotent() && request.is_replayable() {
            return Err(diagnosis);
        }
        // A late response is better than an uncertain outcome.
        send.await
    }

    fn without_reply(&mut self, endpoint: &Arc<Endpoint>, diagnosis: Diagnosis) -> Outcome {
        let (is_sent, kind) = (self.request.end_attempt(), diagnosis.0);
        self.attempts.maybe_executed |= is_sent;
        self.fail(endpoint, diagnosis);
        if !self.request.is_replayable() || is_sent && !self.request.is_idempotent() {
            return Outcome::Done(Err(self.unavailable("the response was lost")));
        }
        if kind == FailureKind::ConnectionLost { Outcome::Interrupted } else { Outcome::Rejected }
    }

    fn with_error(&mut self, endpoint: &Arc<Endpoint>, reply: Reply, status: &Status) -> Outcome {
        let response = reply.into_response(self.endpoints, endpoint, None);
        let is_unexecuted = is_unexecuted(status);
        if !is_unexecuted && !is_endpoint_failure(status) {
            return Outcome::Done(Ok(response));
        }
        let kind = FailureKind::of(status).unwrap_or(FailureKind::ConnectionLost);
        self.fail(endpoint, (kind, status.message().to_owned()));
        let is_safe = is_unexecuted || self.request.is_idempotent();
        if !is_safe || !self.request.is_replayable() || status.code() == Code::DeadlineExceeded {
            return Outcome::Done(Ok(response));
        }
        self.request.end_attempt();
        self.attempts.maybe_executed |= !is_unexecuted;
        let is_learner = kind == FailureKind::Learner;
        if !is_learner || self.rejection.is_none() {
            self.rejection = Some((response, is_learner));
        }
        if is_unexecuted { Outcome::Rejected } else { Outcome::Interrupted }
    }

    /// Records the latest failure of an endpoint, and fails over to the next one.
    fn fail(&mut self, endpoint: &Arc<Endpoint>, (kind, message): Diagnosis) {
        self.endpoints.fail_over_from(endpoint);
        let endpoint = endpoint.address.url.clone();
        self.attempts.failures.retain(|failure| failure.endpoint != endpoint);
        self.attempts.failures.push(EndpointFailure { endpoint, kind, message });
    }

    fn expire(&mut self, limit: Duration) -> Status {
        self.attempts.maybe_executed |= self.request.end_attempt();
        // An endpoint that had less than half of the timeout may be healthy, so it stays current.
        let had_time = |(_, began): &(_, Instant)| began.elapsed() >= limit / 2;
        if let Some((endpoint, _)) = self.current.take().filter(had_time) {
            self.fail(&endpoint, (FailureKind::Timeout, "no response in time".to_owned()));
        }
        // The gRPC proxy forwards this status, and Go clients compare its text.
        let status = Status::deadline_exceeded("context deadline exceeded");
        self.attempts.clone().explain(status)
    }

    fn unavailable(&self, summary: &str) -> Status {
        let failures: Vec<_> = self.attempts.failures.iter().map(ToString::to_string).collect();
        let status = Status::unavailable(format!("{summary}: {}", failures.join("; ")));
        self.attempts.clone().explain(status)
    }
}
