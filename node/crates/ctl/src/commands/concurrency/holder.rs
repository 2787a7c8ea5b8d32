//! A held lock or leadership, and the detection of its loss.

use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb::ResponseHeader;
use revd_client::{Client, Connection, KeyValue, Leadership, Lock, Session, request};
use tokio::time::sleep;

use crate::failure::{Failure, Outcome};
use crate::output::text::quote;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

const KEY_DELETED: &str = "it was deleted, or its lease has expired or was revoked";
const SESSION_ENDED: &str = "its lease was revoked, or could not be renewed in time";

pub(super) struct Holder<'a> {
    client: &'a Client<Connection>,
    session: &'a Session<Connection>,
    /// The holder's key, and the header of the read that returned it.
    pub(super) kv: KeyValue,
    pub(super) header: ResponseHeader,
    /// Dropping these would delete the key.
    _guards: (Option<Lock<Connection>>, Option<Leadership<Connection>>),
}

impl<'a> Holder<'a> {
    /// Waits for the lock, or with a proposal for the leadership.
    pub(super) async fn acquire(
        client: &'a Client<Connection>,
        session: &'a Session<Connection>,
        name: &[u8],
        proposal: Option<Bytes>,
    ) -> Outcome<Self> {
        let (key, _guards) = match proposal {
            None => session.lock(name).await.map(|it| (it.key().clone(), (Some(it), None)))?,
            Some(value) => {
                let leadership = session.campaign(name, value).await?;
                (leadership.key().clone(), (None, Some(leadership)))
            }
        };
        let response = client.range(request::get(key.clone())).await?;
        let kv = response.kvs.iter().flatten().next().ok_or_else(|| loss(&key, KEY_DELETED))?;
        Ok(Self { client, session, kv, header: response.header.unwrap_or_default(), _guards })
    }

    /// Completes as soon as another client may have become the holder.
    pub(super) async fn lost(&self) -> Failure {
        tokio::select! {
            () = self.session.ended() => loss(&self.kv.key, SESSION_ENDED),
            () = self.deleted() => loss(&self.kv.key, KEY_DELETED),
        }
    }

    /// Confirms that the key has existed without interruption.
    pub(super) async fn verify(&self) -> Outcome {
        match self.held_at().await {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(loss(&self.kv.key, KEY_DELETED)),
            Err(error) => Err(Failure::error(format!(
                "cannot confirm that the lock was held until the command ended: {}",
                Failure::from(error)
            ))),
        }
    }

    /// The cluster's revision, if the key still exists.
    async fn held_at(&self) -> Result<Option<i64>, revd_client::Error> {
        let found = self.client.list(self.kv.key.clone()).await?;
        let is_held = found.kvs.iter().any(|kv| kv.create_revision == self.kv.create_revision);
        Ok(is_held.then_some(found.revision))
    }

    /// Failures are retried without a limit, because a lasting one also ends the session.
    async fn deleted(&self) {
        loop {
            let has_changed = match self.held_at().await {
                Ok(None) => return,
                Ok(Some(revision)) => {
                    self.client.watch_from(self.kv.key.clone(), revision + 1).next().await.is_ok()
                }
                Err(_) => false,
            };
            if !has_changed {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

fn loss(key: &[u8], cause: &str) -> Failure {
    Failure::error(format!("lost {}: {cause}; another client may have taken over", quote(key)))
}
