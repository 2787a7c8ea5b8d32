//! The token of a user, which is asked for anew when servers refuse it.

use http::HeaderValue;
use parking_lot::RwLock;
use revd_api::etcdserverpb::AuthenticateRequest;
use revd_api::etcdserverpb::auth_client::AuthClient;
use tonic::{Code, Status};

use super::Connection;
use crate::error::OVERTAKEN;

/// What servers say to a token that is worth nothing any more. They have done nothing then.
const REFUSALS: [&str; 6] = [
    "etcdserver: user name is empty",
    "etcdserver: invalid auth token",
    OVERTAKEN,
    // The Maintenance service of etcd 3.4 passes on its internal errors.
    "auth: user name is empty",
    "auth: invalid auth token",
    "auth: revision in header is old",
];

/// Where authentication is off, users need no token.
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";

pub(super) struct Login {
    /// A connection that shows no token.
    nobody: Connection,
    user: String,
    password: String,
    token: RwLock<Option<HeaderValue>>,
    /// Held by whoever logs in.
    turn: tokio::sync::Mutex<()>,
}

/// Whether a server wants another token.
pub(super) fn is_refusal(status: &Status) -> bool {
    REFUSALS.contains(&status.message())
}

impl Login {
    pub(super) fn new(nobody: Connection, user: String, password: String) -> Self {
        Self {
            nobody,
            user,
            password,
            token: RwLock::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn token(&self) -> Option<HeaderValue> {
        self.token.read().clone()
    }

    /// Logs in, unless somebody else has done so since the token was refused.
    pub(super) async fn renew(&self, refused: Option<HeaderValue>) -> Result<(), Status> {
        let _turn = self.turn.lock().await;
        if self.token() != refused {
            return Ok(());
        }
        let (name, password) = (self.user.clone(), self.password.clone());
        let asked = AuthenticateRequest { name, password };
        let answer = AuthClient::new(self.nobody.clone()).authenticate(asked).await;
        let token = match answer {
            Ok(answer) => {
                let token = HeaderValue::from_str(&answer.into_inner().token);
                let unreadable = |_| Status::new(Code::Internal, "the server's token is no text");
                let mut token = token.map_err(unreadable)?;
                token.set_sensitive(true);
                Some(token)
            }
            Err(status) if status.message() == NOT_ENABLED => None,
            Err(status) => return Err(status),
        };
        *self.token.write() = token;
        Ok(())
    }
}
