//! The consistency check, at the start and periodically. It fetches the state hashes of this
//! member's peers, which the event loop compares with its own (`revd_replica::corruption_check`).

use std::time::Duration;

use revd_replica::corruption_check::Comparison;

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
        let result = compare_once(&handle, handle.request_timeout()).await;
        delay = if result == Comparison::Unknown { RETRY_INTERVAL.min(interval) } else { interval };
    }
}

/// Compares once, before the member serves clients. Returns false if its state differs from that of
/// a majority, in which case it is about to stop.
pub async fn agrees_at_start(handle: &Handle) -> bool {
    !matches!(compare_once(handle, handle.options().election_timeout).await, Comparison::Differs(_))
}

/// Waits for each peer for at most `limit`, and for no further one after a conclusive response.
async fn compare_once(handle: &Handle, limit: Duration) -> Comparison {
    let (me, members) = (handle.status().member_id, handle.members());
    let mut requests = tokio::task::JoinSet::new();
    for member in members.iter().filter(|member| member.id != me) {
        let (calls, urls, id) =
            (handle.peer_client().clone(), handle.routes().to(member.id), member.id);
        requests.spawn(async move {
            let response = tokio::time::timeout(limit, calls.hashes(&urls)).await;
            Some((id, response.ok()?.ok()?))
        });
    }
    let (mut others, mut result) = (Vec::new(), Comparison::Agrees);
    while let Some(response) = requests.join_next().await {
        others.extend(response.ok().flatten());
        result = handle.compare_hashes(others.clone()).await.unwrap_or(Comparison::Unknown);
        if result != Comparison::Unknown {
            break;
        }
    }
    result
}
