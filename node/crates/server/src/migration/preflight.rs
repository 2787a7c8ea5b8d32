//! Preflight checks before the cutover of a live migration. Each reports its finding and, on
//! failure, the remedy.

use std::time::Duration;

use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use revd_client::StatusKind;
use tonic::Code;

use super::Error;
use super::clients::OtherClients;
use super::cutover::{CutoverOptions, Outcome};
use super::reports::{FLAGS, Report, Reports, name};
use super::session::Session;
use super::source::{Source, TIMEOUT, empty_range, within};
use crate::limits::GRPC_OVERHEAD_BYTES;

/// The data may use this much of the quota, so that the first writes do not raise an alarm.
const QUOTA_PERCENT_MAX: u64 = 90;

/// Each disk needs this much free space, plus the size of the data for a snapshot of the source.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// The source's limits are measured up to these values.
const REQUEST_BYTES_MAX: u64 = 64 << 20;
const TXN_OPS_MAX: u64 = 1 << 16;

/// Clients are counted several times, because the source's metrics lag after a call completes.
const CLIENT_COUNTS: u32 = 3;
const CLIENT_COUNT_INTERVAL: Duration = Duration::from_millis(200);

/// How long the source is observed if a client has read from it recently.
const READERS_OBSERVATION: Duration = Duration::from_secs(2);

/// The maximum number of failed checks in an error, which must fit into a gRPC trailer.
const FAILURES_MAX: usize = 8;

/// The result of a check: a description if it passed, the reason and the remedy if it failed.
type Check = Result<String, String>;

/// Checks that a member reaches the source, has the leader's limits, and has enough disk space.
fn check_member(report: &Report, leader: &Report, source_id: u64) -> Result<(), String> {
    if !report.has_follow {
        return Err("has no --follow: restart it with the other members' --follow flags".to_owned());
    }
    if report.source_cluster_id != Some(source_id) {
        return Err(
            "does not reach the source cluster: check its --follow flags and its log".into()
        );
    }
    for ((flag, value), expected) in FLAGS.iter().zip(report.flags).zip(leader.flags) {
        if value != expected {
            return Err(format!(
                "has {flag}={value}, and the leader has {expected}: restart them with one value"
            ));
        }
    }
    let needed = FREE_BYTES_MIN + report.used_bytes;
    match report.free_bytes {
        Some(free) if free < needed => Err(format!(
            "has {free} bytes of free disk space, and needs {needed}: free up disk space"
        )),
        _ => Ok(()),
    }
}

fn check_members(reports: Reports, leader: &Report, source_id: u64) -> Vec<Check> {
    let check = |(member, report): (_, Result<Report, String>)| {
        let checked = report.and_then(|report| check_member(&report, leader, source_id));
        let name = name(&member);
        checked.map_err(|why| format!("{name} {why}"))?;
        Ok(format!("{name} reaches the source, and has the leader's limits and free disk space"))
    };
    reports.into_iter().map(check).collect()
}

fn check_quota(leader: &Report) -> Check {
    let (used, quota) = (leader.used_bytes, leader.flags[0]);
    let needed = (used * 100).div_ceil(QUOTA_PERCENT_MAX);
    match quota == 0 || quota >= needed {
        true => Ok(format!("the data ({used} bytes) fits the quota")),
        false => Err(format!(
            "the data ({used} bytes) takes over {QUOTA_PERCENT_MAX}% of the quota ({quota} bytes): \
             restart all members with --quota-backend-bytes above {needed}, or compact the source"
        )),
    }
}

/// A limit of the source that its API does not expose. It is measured with read requests.
#[derive(Clone, Copy)]
enum Limit {
    RequestBytes,
    TxnOps,
}

impl Limit {
    async fn allows(self, source: &Source, size: u64) -> Result<bool, Error> {
        let op = |range| RequestOp { request: Some(Request::RequestRange(range)) };
        let mut client = KvClient::new(source.connection().await?);
        let result = match self {
            Self::RequestBytes => {
                // The fields around the key take 9 or 10 bytes.
                let key = vec![0; size as usize + GRPC_OVERHEAD_BYTES - 8].into();
                let call = client.range(RangeRequest { key, ..empty_range(true) });
                within(TIMEOUT, "Range", call).await.map(drop)
            }
            Self::TxnOps => {
                // The branch that is not taken costs the source nothing.
                let failure = vec![op(empty_range(true)); size as usize];
                let call = client.txn(TxnRequest { failure, ..TxnRequest::default() });
                within(TIMEOUT, "Txn", call).await.map(drop)
            }
        };
        // The source does not count a call whose request it cannot receive.
        let is_too_large = |error: &Error| match error {
            Error::Source { status, .. } => status.code() == Code::ResourceExhausted,
            _ => false,
        };
        if !result.as_ref().is_err_and(is_too_large) {
            drop(source.count_call(super::clients::RANGE));
        }
        match result {
            Err(Error::Source { status, .. })
                if status.code() == Code::ResourceExhausted
                    || matches!(
                        StatusKind::of(&status),
                        Some(StatusKind::TooManyOps | StatusKind::RequestTooLarge)
                    ) =>
            {
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    async fn check(self, source: &Source, own: u64) -> Result<Check, Error> {
        let (flag, max, step) = match self {
            Self::RequestBytes => (FLAGS[1], REQUEST_BYTES_MAX, 1_024),
            Self::TxnOps => (FLAGS[2], TXN_OPS_MAX, 1),
        };
        // Binary search in units of `step`: the source accepts `allowed` and rejects `rejected`.
        let mut allowed = own / step + 1;
        if own >= max || !self.allows(source, allowed * step).await? {
            return Ok(Ok(format!("{flag}={own} is at least as high as the source's limit")));
        }
        let mut rejected = max / step + 1;
        while allowed + 1 < rejected {
            let size = allowed.midpoint(rejected).min(2 * allowed);
            *(if self.allows(source, size * step).await? { &mut allowed } else { &mut rejected }) =
                size;
        }
        let needed = rejected * step - 1;
        Ok(Err(format!(
            "the source accepts larger requests than {flag}={own} allows: restart all members \
             with the source's value, or with {flag}={needed}"
        )))
    }
}

impl Session<'_> {
    /// Runs all checks. The error has a line for each one that failed.
    pub(super) async fn preflight(&mut self, options: CutoverOptions) -> Result<Outcome, Error> {
        let (migration, mut outcome) = (self.migration, Outcome::default());
        let (source_id, leader) = (self.source.header().await?.cluster_id, migration.report());
        migration.check_cluster_id(source_id)?;
        let mut checks = check_members(migration.reports().await, &leader, source_id);
        checks.push(check_quota(&leader));
        if !migration.0.member.alarms().is_empty() {
            let text = "this cluster has an alarm: see `etcdctl alarm list`, remove its cause, and \
                        disarm it";
            checks.push(Err(text.to_owned()));
        }
        let alarms = self.source.alarm(AlarmAction::Get, 0).await?;
        checks.extend(migration.check_source_alarms(&alarms).err().map(Err));
        checks.push(Limit::RequestBytes.check(self.source, leader.flags[1]).await?);
        checks.push(Limit::TxnOps.check(self.source, leader.flags[2]).await?);
        for check in [self.check_clients().await?, self.check_v2_keys().await?] {
            match check {
                Err(why) if options.force => outcome.warnings.push(why),
                check => checks.push(check.map_err(|why| format!("{why}, or use --force"))),
            }
        }
        let failures: Vec<_> = checks.iter().filter_map(|check| check.clone().err()).collect();
        if !failures.is_empty() {
            let (count, lines) = (failures.len(), &failures[..failures.len().min(FAILURES_MAX)]);
            return Err(Error::Precondition(format!(
                "{count} of {} preflight checks failed, and nothing was changed:\n- {}",
                checks.len(),
                lines.join("\n- ")
            )));
        }
        outcome.checks = checks.into_iter().flatten().collect();
        Ok(outcome)
    }

    async fn check_clients(&mut self) -> Result<Check, Error> {
        let mut check = self.check_clients_once().await?;
        for _ in 1..CLIENT_COUNTS {
            if check.is_err() {
                self.during(|_| Box::pin(tokio::time::sleep(CLIENT_COUNT_INTERVAL))).await?;
                check = self.check_clients_once().await?;
            }
        }
        match check {
            Ok(_) if self.has_readers().await? => Ok(Err(
                "a client reads directly from the source, and would get stale data after cutover: \
                 give it this cluster's endpoints and wait 30 s"
                    .to_owned(),
            )),
            check => Ok(check),
        }
    }

    /// Whether other clients read repeatedly. A single read, such as an operator's, does not count.
    async fn has_readers(&mut self) -> Result<bool, Error> {
        let Ok(now) = self.count_other_clients().await? else { return Ok(false) };
        let reads = |later: &OtherClients, earlier| later.reads_since(earlier) > 0;
        match &self.history.other_clients {
            [Some((_, older)), Some((_, last))]
                if reads(last, older) && now.reads_since(older) > 1 =>
            {
                return Ok(true);
            }
            [Some((at, first)), _] | [None, Some((at, first))]
                if at.elapsed() >= READERS_OBSERVATION && !reads(&now, first) =>
            {
                return Ok(false);
            }
            _ => {}
        }
        self.during(|_| Box::pin(tokio::time::sleep(READERS_OBSERVATION))).await?;
        Ok(self.count_other_clients().await?.is_ok_and(|later| later.reads_since(&now) > 1))
    }

    async fn check_v2_keys(&mut self) -> Result<Check, Error> {
        let has_keys = self.during(|source| Box::pin(async move { source.has_v2_keys().await }));
        Ok(match has_keys.await? {
            true => {
                Err("the source has keys of the v2 API, which a live migration does not copy: \
                         delete them, or migrate its data directories instead"
                    .to_owned())
            }
            false => Ok("the source has no keys of the v2 API".to_owned()),
        })
    }

    async fn check_clients_once(&mut self) -> Result<Check, Error> {
        let clients = match self.count_other_clients().await? {
            Ok(clients) => clients,
            Err(why) => {
                let text = format!("cannot tell whether clients still use the source: {why}");
                return Ok(Err(format!("{text}; start that member")));
            }
        };
        let (watches, leases) =
            (clients.at_least.watches.max(0), clients.at_least.keep_alives.max(0));
        let earlier = self.history.other_clients.iter().flatten().next();
        Ok(match earlier {
            _ if watches + leases > 0 => Err(format!(
                "clients still use the source directly (watch streams: {watches}, lease keep-alive \
                 streams: {leases}): restart them with this cluster's endpoints"
            )),
            Some((at, earlier)) if clients.have_renewed_since(earlier) => Err(format!(
                "a client has renewed a lease directly at the source within the last {} s: give it \
                 this cluster's endpoints and wait 30 s",
                at.elapsed().as_secs() + 1
            )),
            _ => Ok("no client watches or renews leases directly at the source".to_owned()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader() -> Report {
        Report {
            has_follow: true,
            source_cluster_id: Some(7),
            flags: [1_000_000_000, 1_572_864, 128],
            used_bytes: 900_000_000,
            free_bytes: Some(FREE_BYTES_MIN + 900_000_000),
            ..Report::default()
        }
    }

    #[test]
    fn each_difference_of_a_member_has_its_remedy() {
        assert_eq!(check_member(&leader(), &leader(), 7), Ok(()));
        let free_bytes = leader().free_bytes.map(|free| free - 1);
        for (report, remedy) in [
            (Report { has_follow: false, ..leader() }, "has no --follow"),
            (Report { source_cluster_id: None, ..leader() }, "does not reach"),
            (Report { source_cluster_id: Some(8), ..leader() }, "does not reach"),
            (Report { flags: [1_000_000_000, 1_572_864, 9], ..leader() }, "--max-txn-ops=9"),
            (Report { free_bytes, ..leader() }, "free disk space"),
        ] {
            let why = check_member(&report, &leader(), 7).unwrap_err();
            assert!(why.contains(remedy), "{why}");
        }
    }

    #[test]
    fn the_data_may_use_90_percent_of_the_quota() {
        assert!(check_quota(&leader()).is_ok());
        let full = Report { used_bytes: 900_000_001, ..leader() };
        assert!(check_quota(&full).unwrap_err().contains("--quota-backend-bytes"));
        assert!(check_quota(&Report { flags: [0, 1, 1], ..full }).is_ok());
    }
}
