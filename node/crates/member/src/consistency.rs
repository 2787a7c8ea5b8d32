//! The periodic consistency check. It fetches the state hashes of this member's peers, which the
//! event loop compares with its own (`revd_replica::corruption_check`).

use std::time::Duration;

use crate::handle::Handle;

/// The delay before the first check, and after a check that was inconclusive because peers lagged
/// or did not respond. Other checks are followed by the configured interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Runs the check until the member fails or is removed. Spawn it as a task, and cancel the task at
/// shutdown. The first check runs within 3 s. Returns immediately if
/// [the interval](crate::MemberOptions::comparison_interval) is
/// zero.
pub async fn compare(handle: Handle) {
    let interval = handle.options().comparison_interval;
    if interval.is_zero() {
        return;
    }
    let mut delay = RETRY_INTERVAL.min(interval);
    loop {
        tokio::time::sleep(delay).await;
        if handle.failure().is_some() {
            return;
        }
        delay = if compare_once(&handle).await { interval } else { RETRY_INTERVAL.min(interval) };
    }
}

/// Returns whether the comparison was conclusive.
async fn compare_once(handle: &Handle) -> bool {
    let (me, members) = (handle.status().member_id, handle.members());
    let mut requests = tokio::task::JoinSet::new();
    for member in members.iter().filter(|member| member.id != me) {
        let (calls, urls, id) =
            (handle.peer_client().clone(), handle.routes().to(member.id), member.id);
        let limit = handle.request_timeout();
        requests.spawn(async move {
            let response = tokio::time::timeout(limit, calls.hashes(&urls)).await;
            Some((id, response.ok()?.ok()?))
        });
    }
    if requests.is_empty() {
        return true;
    }
    let mut others = Vec::new();
    while let Some(response) = requests.join_next().await {
        others.extend(response.ok().flatten());
    }
    handle.compare_hashes(others).await.unwrap_or(false)
}
