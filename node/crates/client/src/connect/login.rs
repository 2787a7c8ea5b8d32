//! Authentication: holds the user's token, and logs in again when a server rejects it.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use parking_lot::RwLock;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::Connection;
use super::endpoints::Endpoints;
use crate::call::timed_out;
use crate::kv::Client;
use crate::status_kind::StatusKind;

/// The timeout of a login, in addition to one connect timeout for each endpoint. It is the request
/// timeout of a server with default settings.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(7);

pub(super) struct Login {
    /// The user name and password. `None` if only a token was supplied, which cannot be renewed.
    user: Option<(String, String)>,
    token: RwLock<Option<HeaderValue>>,
    /// See [`Builder::local_login`](super::Builder::local_login).
    is_local: bool,
    /// Held during a login, so that concurrent calls share it.
    in_progress: tokio::sync::Mutex<()>,
}

pub(super) fn token_header(token: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_str(token).ok()?;
    header.set_sensitive(true);
    Some(header)
}

impl Login {
    pub(super) fn new(
        user: Option<(String, String)>,
        token: Option<HeaderValue>,
        is_local: bool,
    ) -> Self {
        let in_progress = tokio::sync::Mutex::default();
        Self { user, token: RwLock::new(token), is_local, in_progress }
    }

    /// The login for a connection to one of the members. Local tokens must not replace each other.
    pub(super) fn for_one_member(self: &Arc<Self>) -> Arc<Self> {
        match self.is_local {
            true => Arc::new(Self::new(self.user.clone(), self.token(), true)),
            false => Arc::clone(self),
        }
    }

    pub(super) fn token(&self) -> Option<HeaderValue> {
        self.token.read().clone()
    }

    /// Logs in, unless another call has done so since this token was rejected.
    pub(super) async fn renew(
        &self,
        endpoints: &Arc<Endpoints>,
        rejected: Option<HeaderValue>,
    ) -> Result<(), Status> {
        let Some((name, password)) = &self.user else { return Ok(()) };
        let count = u32::try_from(endpoints.order().len()).unwrap_or(u32::MAX);
        let connecting = endpoints.settings.connect_timeout.saturating_mul(count);
        let (start, limit) = (Instant::now(), connecting.saturating_add(LOGIN_TIMEOUT));
        let _guard = timeout(limit, self.in_progress.lock()).await.map_err(|_| timed_out(limit))?;
        if self.token() != rejected {
            return Ok(());
        }
        let anonymous = Connection { endpoints: Arc::clone(endpoints), login: None };
        let client =
            Client::new(anonymous).with_call_timeout(limit.saturating_sub(start.elapsed()));
        let response = match self.is_local {
            true => client.request_local_token(name.clone(), password.clone()).await,
            false => client.request_token(name.clone(), password.clone()).await,
        };
        let token = match response {
            Ok(response) => {
                let invalid = || Status::internal("the server's token is not a valid header value");
                Some(token_header(&response.token).ok_or_else(invalid)?)
            }
            Err(status) if StatusKind::of(&status) == Some(StatusKind::AuthNotEnabled) => None,
            Err(status) => return Err(status),
        };
        *self.token.write() = token;
        Ok(())
    }
}
