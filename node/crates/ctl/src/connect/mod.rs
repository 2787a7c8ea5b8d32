//! Turns the global flags into connections: endpoints, TLS and credentials.

mod credentials;
mod dial;
mod discovery;
mod http;
mod probe;

use std::sync::Arc;
use std::time::Duration;

use revd_client::{Client, ConnectError, Connection, Options, StatusKind};
use revd_net::fields::redact;
use revd_net::tls::{Dialler, Protocol, Settings, TlsContext, TlsRole};

use crate::failure::{Failure, Outcome, code};
use crate::globals::{Globals, non_empty};

/// etcdctl's default for `--max-request-bytes`.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// gRPC's lower limit. Servers close connections that ping too often.
const KEEPALIVE_TIME_MIN: Duration = Duration::from_secs(10);

/// What gRPC uses for a keepalive timeout of 0.
const KEEPALIVE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);

/// Replaces a dial timeout of 0, which means none, and those that would overflow the clock.
const DIAL_TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// A cluster, and how to connect to it.
#[derive(Clone)]
pub(crate) struct Target {
    /// The endpoints as the user wrote them, which is how commands print them. Never empty.
    pub(crate) endpoints: Vec<String>,
    pub(crate) dialler: Dialler,
    /// The user name and password.
    pub(crate) user: Option<(String, String)>,
    token: Option<String>,
    is_login_local: bool,
    /// Whether endpoints use TLS unless their scheme is `http`.
    has_tls: bool,
    dial_timeout: Duration,
    request_timeout: Duration,
    /// The idle time before a ping, and the timeout for its reply.
    keepalive: (Duration, Duration),
    /// The maximum size of a request and of a response message.
    message_limits: (Option<usize>, Option<usize>),
    is_verbose: bool,
}

impl Target {
    pub(crate) async fn new(globals: &Globals) -> Outcome<Self> {
        let endpoints = endpoints(globals).await?;
        let settings = tls_settings(globals)?;
        let has_server_name = !settings.server_name.is_empty();
        let dialler = TlsContext::open(TlsRole::Servers, settings, &Protocol::default())
            .map_err(|error| Failure::from_error(&error).with_code(code::BAD_ARGUMENTS))?
            .dialler();
        let token = non_empty(&globals.auth_jwt_token).map(str::to_owned);
        Ok(Self {
            endpoints,
            has_tls: dialler.has_options() || has_server_name || !globals.insecure_transport,
            dialler,
            message_limits: message_limits(globals)?,
            user: if token.is_some() { None } else { credentials::of(globals)? },
            token,
            is_login_local: false,
            dial_timeout: match globals.dial_timeout {
                Duration::ZERO => DIAL_TIMEOUT_MAX,
                limit => limit.min(DIAL_TIMEOUT_MAX),
            },
            request_timeout: globals.request_timeout(),
            keepalive: keepalive(globals.keepalive_time, globals.keepalive_timeout),
            is_verbose: globals.debug,
        })
    }

    /// For calls that need no quorum: a revd member then accepts the login without one too.
    pub(crate) fn with_local_login(self, is_login_local: bool) -> Self {
        Self { is_login_local, ..self }
    }

    /// Completes an endpoint to a URL.
    pub(crate) fn url(&self, endpoint: &str) -> String {
        dial::url(endpoint, dial::uses_tls(endpoint, self.has_tls))
    }

    /// A new connection that fails over between these endpoints. Logs in if there is a user.
    ///
    /// As in etcdctl, the first endpoint decides for all whether they use TLS.
    pub(crate) async fn connect(&self, endpoints: &[String]) -> Outcome<Connection> {
        let connected = self.connect_as(endpoints, self.user.clone()).await;
        match (&connected, &self.user) {
            // `user passwd` drops the spaces that a file may have around the password, as etcdctl
            // does. Others set a password with them, so the exact one is tried first.
            (Err(failure), Some((name, password)))
                if failure.kind == Some(StatusKind::AuthFailed) && password.trim() != password =>
            {
                self.connect_as(endpoints, Some((name.clone(), password.trim().to_owned()))).await
            }
            _ => connected,
        }
    }

    async fn connect_as(
        &self,
        endpoints: &[String],
        user: Option<(String, String)>,
    ) -> Outcome<Connection> {
        let uses_tls = endpoints.first().is_some_and(|first| dial::uses_tls(first, self.has_tls));
        let mut urls: Vec<_> = endpoints.iter().map(|text| dial::url(text, uses_tls)).collect();
        let responding = probe::first_to_respond(self, &urls).await;
        urls.rotate_left(responding.unwrap_or(0));
        let mut options = Options::new(urls);
        options.user = user;
        options.connect_timeout = self.dial_timeout;
        let mut builder = Connection::builder(options)
            .keepalive(self.keepalive.0, self.keepalive.1)
            .local_login(self.is_login_local);
        if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        let connector = Arc::new(dial::Connector::new(self, endpoints.len(), responding.is_some()));
        Ok(builder.open_with(move |url| Arc::clone(&connector).dial(url)).await?)
    }

    /// A client for all endpoints.
    pub(crate) async fn client(&self) -> Outcome<Client<Connection>> {
        self.client_of(&self.endpoints).await
    }

    /// A client for these endpoints only.
    pub(crate) async fn client_of(&self, endpoints: &[String]) -> Outcome<Client<Connection>> {
        let client = Client::new(self.connect(endpoints).await?);
        let (request, response) = self.message_limits;
        Ok(client.with_call_timeout(self.request_timeout).with_message_limits(request, response))
    }
}

async fn endpoints(globals: &Globals) -> Outcome<Vec<String>> {
    let discovered = discovery::endpoints(globals).await?;
    if !discovered.is_empty() {
        return Ok(discovered);
    }
    // The flag that took the place of the value may hold a password, so it is not printed.
    if globals.endpoints.iter().any(|text| text.starts_with('-')) {
        return Err(Failure::error("--endpoints is followed by another flag; give it a value"));
    }
    let list = globals.endpoints.join(",");
    let list = redact::addresses(&list);
    let items = list.split(',').map(str::trim).filter(|text| !text.is_empty());
    let endpoints: Vec<String> = items.map(str::to_owned).collect();
    if endpoints.is_empty() { Err(ConnectError::NoEndpoint.into()) } else { Ok(endpoints) }
}

fn tls_settings(globals: &Globals) -> Outcome<Settings> {
    let path = |flag: &str, path: &Option<String>| match path.as_deref() {
        Some("") => Err(Failure::bad_arguments(format!("{flag} is empty; name a file or omit it"))),
        path => Ok(path.unwrap_or_default().to_owned()),
    };
    let domain = non_empty(&globals.discovery_srv).filter(|_| !globals.insecure_discovery);
    let settings = Settings {
        cert_file: path("--cert", &globals.cert)?,
        key_file: path("--key", &globals.key)?,
        trusted_ca_file: path("--cacert", &globals.cacert)?,
        // DNS is not authenticated, so a certificate for the host of an SRV record proves nothing.
        server_name: domain.unwrap_or_default().trim_end_matches('.').to_owned(),
        // In a dialler, its only effect is that server certificates are not verified.
        auto_tls: globals.insecure_skip_tls_verify,
        ..Settings::default()
    };
    settings.check(TlsRole::Servers).map_err(Failure::bad_arguments)?;
    Ok(settings)
}

fn message_limits(globals: &Globals) -> Outcome<(Option<usize>, Option<usize>)> {
    let (request, response) = (globals.max_request_bytes, globals.max_recv_bytes);
    if response > 0 && response < request {
        let text = format!("--max-recv-bytes is below --max-request-bytes; raise it to {request}");
        return Err(Failure::new(code::BAD_CONNECTION, text));
    }
    let request = if request == 0 { REQUEST_BYTES_MAX } else { request };
    Ok((Some(request), (response > 0).then_some(response)))
}

fn keepalive(time: Duration, timeout: Duration) -> (Duration, Duration) {
    (
        if time.is_zero() { time } else { time.max(KEEPALIVE_TIME_MIN) },
        if timeout.is_zero() { KEEPALIVE_TIMEOUT_DEFAULT } else { timeout },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_are_off_or_no_more_frequent_than_servers_allow() {
        let seconds = Duration::from_secs;
        assert_eq!(keepalive(seconds(2), seconds(6)), (seconds(10), seconds(6)));
        assert_eq!(keepalive(seconds(30), seconds(0)), (seconds(30), seconds(20)));
        assert_eq!(keepalive(seconds(0), seconds(6)).0, Duration::ZERO);
    }
}
