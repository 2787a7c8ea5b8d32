//! The moment at which the cluster takes the place of the one that it follows.
//!
//! A CORRUPT alarm at the source refuses all writes there, from one entry of its log on. So a
//! linearizable read tells the last revision. Once that is here, with the leases, the cluster goes
//! on alone.
//!
//! Whoever dies meanwhile, one of the two clusters takes writes afterwards, and never both:
//!
//! - the step that ends the following counts in the term of its leader alone;
//! - whoever begins to pull first waits for the steps of earlier leaders. If the cluster follows
//!   after that, none of them can end it any more. Then the alarms of all attempts up to now are
//!   cleared, and the source goes on;
//! - each attempt has an alarm of its own. So a late order to clear one does nothing to the next.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{AlarmRequest, AlarmType};
use revd_client::Connection;
use revd_replica::Follow;

use super::pull::{Pull, refused};
use super::{FollowError, LOOK, Migration};

const CORRUPT: i32 = AlarmType::Corrupt as i32;

/// So long nobody may be able to write. Then the source goes on.
const LIMIT: Duration = Duration::from_secs(5);

/// How the change went.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Changed {
    /// The last revision of the source.
    pub(crate) revision: i64,
    /// For how long nobody could write.
    pub(crate) took: Duration,
}

/// For whom an attempt raises its alarm: for a member that the source does not have. The id has
/// 32 bits of the cluster's id, 24 of the term, and the number of the attempt.
fn name(cluster: u64, term: u64, attempt: u8) -> u64 {
    cluster << 32 | (term & 0xff_ffff) << 8 | u64::from(attempt)
}

impl Migration {
    /// Has the source go on, if attempts to take its place have stopped it. No step that ends the
    /// following may be under way from this term or an earlier one.
    pub(super) async fn let_go_on(
        &self,
        source: &Connection,
        term: u64,
    ) -> Result<(), FollowError> {
        let mut source = MaintenanceClient::new(source.clone());
        let ask = |action: AlarmAction, member_id| AlarmRequest {
            action: action.into(),
            member_id,
            alarm: CORRUPT,
        };
        let standing =
            source.alarm(ask(AlarmAction::Get, 0)).await.map_err(refused("to tell its alarms"))?;
        let cluster = self.0.member.status().cluster_id;
        let ours = name(cluster, 0, 0)..=name(cluster, term, u8::MAX);
        for alarm in standing.into_inner().alarms {
            if ours.contains(&alarm.member_id) {
                let cleared = source.alarm(ask(AlarmAction::Deactivate, alarm.member_id)).await;
                cleared.map_err(refused("to go on"))?;
                tracing::warn!("the other cluster goes on: this one has not taken its place");
            }
        }
        Ok(())
    }
}

impl Pull<'_> {
    /// Takes the place of the source. After an error, a new pull has to have it go on.
    pub(super) async fn take_place(&mut self, attempt: u8) -> Result<Changed, FollowError> {
        // What takes long comes before, so that little is left to do.
        self.compare(true).await?;
        if !self.tells_of_accounts() {
            self.take_accounts().await?;
        }
        let begun = Instant::now();
        let finished = tokio::time::timeout(LIMIT, self.finish(attempt)).await;
        let late = tonic::Status::deadline_exceeded("its last changes have not come");
        let last = finished.unwrap_or_else(|_| Err(refused("to tell everything")(late)))?;
        self.end().await?;
        let took = begun.elapsed();
        tracing::info!(revision = last, took = ?took, "took the place of the other cluster");
        Ok(Changed { revision: last, took })
    }

    /// Stops the source, and takes everything up to its last revision. Returns that revision.
    async fn finish(&mut self, attempt: u8) -> Result<i64, FollowError> {
        let member = &self.following.0.member;
        let member_id = name(member.status().cluster_id, self.term, attempt);
        let alarm =
            AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm: CORRUPT };
        let stopped = MaintenanceClient::new(self.source.clone()).alarm(alarm).await;
        stopped.map_err(refused("to stop"))?;
        let last = self.following.source_revision().await?;
        self.carry_out().await?;
        while member.view().revision().0 < last {
            let response = self.watch.next().await?;
            self.take(&response).await?;
            self.carry_out().await?;
        }
        self.compare(false).await?;
        Ok(last)
    }

    /// Goes on alone. Returns an error only when this member leads no more: until then, a step
    /// without an answer may be taken after all.
    async fn end(&self) -> Result<(), FollowError> {
        loop {
            match self.following.propose(Follow::EndIn { term: self.term }).await {
                Ok(()) => return Ok(()),
                Err(_) if self.following.0.member.has_followed() => return Ok(()),
                Err(error) if self.following.term() != Some(self.term) => {
                    return Err(FollowError::Unknown(Box::new(error)));
                }
                Err(_) => tokio::time::sleep(LOOK).await,
            }
        }
    }
}
