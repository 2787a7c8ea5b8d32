//! Keeps a load from filling the space quota, which would stop the writes of all clients. Every put
//! counts, because its revision stays until a compaction.

use futures_util::future::join_all;
use revd_admin::doctor::{Contact, Member, Metrics};

use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::output::text::size;

/// The bytes that a load may write.
#[derive(Clone, Copy)]
pub(super) struct Room {
    pub(super) bytes: u64,
    percent: i64,
}

impl Room {
    /// What the fullest endpoint has left below this share of its quota.
    pub(super) async fn below(target: &Target, percent: i64) -> Self {
        let rooms = join_all(target.endpoints.iter().map(async |endpoint| {
            let space = observe(target, endpoint).await.space().ok()?;
            let room = (space.quota / 100 * percent - space.in_use).max(0).unsigned_abs();
            Some(if space.quota > 0 { room } else { u64::MAX })
        }));
        let bytes = rooms.await.into_iter().flatten().min().unwrap_or_else(|| {
            note("Warning: no endpoint reports its quota to this user, so the load may fill it");
            u64::MAX
        });
        Self { bytes, percent }
    }

    pub(super) fn require(self, needed: u64, remedy: &str) -> Outcome {
        if needed <= self.bytes {
            return Ok(());
        }
        Err(Failure::error(format!(
            "nothing was written: the load needs about {}, and only {} are free below {}% of the \
             space quota; {remedy}, or free space with a compaction",
            size(needed),
            size(self.bytes),
            self.percent
        )))
    }
}

async fn observe(target: &Target, endpoint: &String) -> Member {
    let mut member = Member::new(endpoint.clone(), Contact::Responds);
    if let Ok(client) = target.client_of(std::slice::from_ref(endpoint)).await {
        member.status = client.status().await.map_err(|error| error.to_string());
    }
    // The status may need the role root, and has no quota before etcd 3.6.
    if member.space().is_err()
        && let Ok(page) = target.http_get(endpoint, "/metrics").await
    {
        member.metrics = Ok(Metrics::new(String::from_utf8_lossy(page.body()).into_owned()));
    }
    member
}
