//! Enforces the limits that depend on clocks or connections, at this member.
//!
//! A rate is limited by delay, because clients repeat a rejected call at once, or give up. A count
//! is limited with `FAILED_PRECONDITION`, which no client repeats.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use revd_member::{CallError, WriteError};
use revd_mvcc::store::{Op, Put, Rejected as Refused};
use revd_net::task::boxed;
use revd_replica::tenancy::{self, Current, Tenancy, UserLimits};
use revd_replica::{Caller, Command, Rejected};

use super::request::{Limited, Summary};
use crate::errors;
use crate::grpc::admission::Delay;
use crate::grpc::call::Call;
use crate::limits::clients::{Count, Held, Meter, Resource, Throttle};
use crate::limits::{Account, QUOTED_BYTES_MAX, truncate, truncate_lossy};
use crate::status::{Code, Status};

/// A delayed call fails when a tenth of its time is left, or this much if that is less.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_secs(1);

/// How long a call on a connection beyond the limit waits for another one to close. Clients
/// reconnect at once, and each handshake costs more than many calls.
const CONNECTION_WAIT: Duration = Duration::from_secs(1);

/// What the history stores for a put besides its key and value, roughly.
const PUT_OVERHEAD_BYTES: usize = 32;

/// Bytes, by prefix and its rate.
type WriteCosts = BTreeMap<(Bytes, u64), u64>;

pub(crate) struct Enforcer {
    tenancy: Tenancy,
    /// By prefix.
    write_throttles: Mutex<HashMap<Bytes, Arc<Throttle>>>,
}

/// Counts a call that exceeds a limit, and logs that now and then. Returns the text of its error.
fn report(meter: &Meter, limits: &UserLimits, max: u64, what: &str) -> String {
    meter.add(Count::Limited, 1);
    let user = truncate(&limits.user, QUOTED_BYTES_MAX);
    if meter.user().is_some_and(|user| user.is_warning_due()) {
        tracing::warn!(
            user = &*user,
            remote = meter.address.map(tracing::field::display),
            limit = format!("{max} {what}"),
            enforced = !limits.report_only,
            "a user has reached a limit"
        );
    }
    format!("the user {user:?} has reached its limit of {max} {what}")
}

/// Rejects the resource with which a user would have `count`, if that exceeds `max`.
fn check(
    meter: &Meter,
    limits: &UserLimits,
    count: u64,
    max: u64,
    what: &str,
) -> Result<(), Status> {
    let excess = (max > 0 && count > max).then(|| report(meter, limits, max, what));
    let Some(text) = excess.filter(|_| !limits.report_only) else { return Ok(()) };
    let remedy = "release some, or have an administrator raise it with `revctl limit set`";
    Err(Status::new(Code::FailedPrecondition, format!("revd: {text}; {remedy}")))
}

/// Waits for `turn`, but fails shortly before the deadline, so that the client learns why.
fn delay(deadline: Option<Instant>, why: String, turn: impl Future + Send + 'static) -> Delay {
    boxed(async move {
        let Some(deadline) = deadline else {
            turn.await;
            return Ok(());
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let waited = tokio::time::timeout(left - (left / 10).min(DEADLINE_MARGIN_MAX), turn).await;
        waited.map(drop).map_err(|_| {
            let text = format!(
                "revd: the call was not executed, because {why}; send less, and \
                 retry later"
            );
            Status::new(Code::ResourceExhausted, text)
        })
    })
}

fn visit_puts<'a>(operations: &'a [Op], visit: &mut dyn FnMut(&'a Put)) {
    for operation in operations {
        match operation {
            Op::Put(put) => visit(put),
            Op::Txn(txn) => {
                [&txn.success, &txn.failure].iter().for_each(|it| visit_puts(it, visit))
            }
            _ => {}
        }
    }
}

fn write_rate(current: &Current, prefix: &[u8]) -> u64 {
    current.quotas_of(prefix).find(|it| it.prefix == prefix).map_or(0, |it| it.write_rate)
}

impl Enforcer {
    pub(crate) fn new(tenancy: Tenancy) -> Self {
        Self { tenancy, write_throttles: Mutex::default() }
    }

    /// Counts a call, and applies its user's limits of connections and of work.
    pub(crate) fn admit(&self, call: &mut Call<()>, request: &dyn Any) -> Option<Delay> {
        let summary = Summary::of(request);
        let (meter, units) = (call.account.meter()?, summary.units());
        meter.add(Count::Calls, 1);
        meter.add(Count::Work, units);
        meter.add(Count::WrittenBytes, summary.written_bytes);
        match summary.key {
            Some(key) => meter.add_key(key),
            // `slow_requests` logs the calls that name keys.
            None => tracing::debug!(
                user = meter.user_name(),
                remote = meter.address.map(tracing::field::display),
                "response type" = call.method.name,
                "request stats"
            ),
        }
        let limited = summary.limited(call.method);
        if limited == Limited::Never || !matches!(*call.identity, Caller::User { .. }) {
            return None;
        }
        let (current, mut account) = (self.tenancy.current(), call.account.clone());
        account.limit_work();
        let (meter, user) = account.meter().and_then(|meter| Some((meter, meter.user()?)))?;
        let limits = current.as_ref().and_then(|it| it.user(&user.name));
        let check = |count| {
            limits.map_or(Ok(()), |it| check(meter, it, count, it.connections, "connections"))
        };
        if let Err(status) = admit_connection(meter, check) {
            let max = limits.map_or(0, |it| it.connections);
            return Some(boxed(await_connection(account, max, call.deadline, status)));
        }
        if limited == Limited::Connection {
            return None;
        }
        user.throttle.set_rate(limits.map_or(0, |it| it.work_rate));
        let exceeded = limits.filter(|_| !user.throttle.try_take(units));
        let delay =
            exceeded.and_then(|limits| self.delay_work(meter, limits, units, call.deadline));
        call.account = account;
        delay
    }

    fn delay_work(
        &self,
        meter: &Meter,
        limits: &UserLimits,
        units: u64,
        deadline: Option<Instant>,
    ) -> Option<Delay> {
        let why = report(meter, limits, limits.work_rate, "units of work per second");
        let (user, tenancy) = (Arc::clone(meter.user()?), self.tenancy.clone());
        if limits.report_only {
            user.throttle.take_anyway(units);
            return None;
        }
        Some(delay(deadline, why, async move {
            let enforced = |it: &UserLimits| (!it.report_only).then_some(it.work_rate);
            let rate = || tenancy.current()?.user(&user.name).and_then(enforced);
            user.throttle.take(units, || rate().unwrap_or(0)).await;
        }))
    }

    /// Counts a watcher or a lease grant, if its user may have another one.
    pub(crate) fn hold(
        &self,
        account: &Account,
        resource: Resource,
    ) -> Result<Option<Held>, Status> {
        let Some(meter) = account.meter() else { return Ok(None) };
        let ((held, count), current) = (meter.hold(resource), self.tenancy.current());
        let limits = current.as_ref().zip(meter.user()).and_then(|(it, user)| it.user(&user.name));
        match (limits, resource) {
            (Some(it), Resource::Watcher) => check(meter, it, count, it.watchers, "watchers")?,
            (Some(it), Resource::Grant) => {
                let owned = self.tenancy.owners().count(&it.user);
                check(meter, it, owned + count, it.leases, "leases")?;
            }
            _ => {}
        }
        Ok(Some(held))
    }

    /// What a command puts in the prefixes that have a write rate; `None` if nothing.
    pub(crate) fn write_costs(&self, command: &Command) -> Option<WriteCosts> {
        let current = self.tenancy.current()?;
        let mut costs = WriteCosts::new();
        let mut add = |put: &Put| {
            for quota in current.quotas_of(&put.key).filter(|it| it.write_rate > 0) {
                let bytes = PUT_OVERHEAD_BYTES + put.key.len() + put.value.len();
                *costs.entry((quota.prefix.clone(), quota.write_rate)).or_default() += bytes as u64;
            }
        };
        match command {
            Command::Put(put) => add(put),
            Command::Txn(txn) => {
                [&txn.success, &txn.failure].iter().for_each(|it| visit_puts(it, &mut add))
            }
            _ => {}
        }
        (!costs.is_empty()).then_some(costs)
    }

    /// Applies the write rates to a command. It must be authorized, or anyone could use up another
    /// team's rate.
    pub(crate) fn admit_write(
        &self,
        account: &Account,
        costs: WriteCosts,
        deadline: Option<Instant>,
    ) -> Option<Delay> {
        let current = self.tenancy.current()?;
        let throttled = costs.into_iter().filter_map(|((prefix, rate), bytes)| {
            let throttle = self.write_throttle(&current, &prefix);
            throttle.set_rate(rate);
            (!throttle.try_take(bytes)).then_some((prefix, rate, bytes, throttle))
        });
        let (throttled, tenancy) = (Vec::from_iter(throttled), self.tenancy.clone());
        let (prefix, rate, ..) = throttled.first()?;
        account.meter().inspect(|meter| meter.add(Count::Limited, 1));
        let prefix = truncate_lossy(prefix, QUOTED_BYTES_MAX);
        let why = format!("the prefix {prefix:?} has reached its rate of {rate} bytes per second");
        Some(delay(deadline, why, async move {
            for (prefix, _, bytes, throttle) in throttled {
                let rate = || tenancy.current().map_or(0, |it| write_rate(&it, &prefix));
                throttle.take(bytes, rate).await;
            }
        }))
    }

    fn write_throttle(&self, current: &Current, prefix: &Bytes) -> Arc<Throttle> {
        let mut throttles = self.write_throttles.lock();
        if !throttles.contains_key(prefix) {
            throttles.retain(|prefix, _| write_rate(current, prefix) > 0);
        }
        Arc::clone(throttles.entry(prefix.clone()).or_default())
    }

    /// The status for a failed put or transaction. It names the quota that has rejected it.
    pub(crate) fn write_failed(&self, why: WriteError) -> Status {
        use {CallError::Rejected as ByMachine, Rejected::KeySpace};
        let WriteError::NotApplied(ByMachine(KeySpace(Refused::OverQuota(id)))) = why else {
            return errors::write_failed(why);
        };
        let current = self.tenancy.current().unwrap_or_default();
        let found = current.usage().find(|(quota, _)| tenancy::quota_id(&quota.prefix) == id);
        let Some((quota, usage)) = found else { return errors::write_failed(why) };
        let is_nested =
            |other: &[u8]| other.starts_with(&quota.prefix) || quota.prefix.starts_with(other);
        for (_, throttle) in self.write_throttles.lock().iter().filter(|it| is_nested(it.0)) {
            // The write has stored nothing, but a loop of such writes must not flood the log.
            throttle.limit_debt();
        }
        let limits = [(usage.bytes, quota.bytes, "bytes"), (usage.keys, quota.keys, "keys")];
        let limits = limits.iter().filter(|(_, max, _)| *max > 0);
        let used =
            Vec::from_iter(limits.map(|(used, max, what)| format!("{used} of {max} {what}")));
        let text = format!(
            "revd: the write would exceed the quota of the prefix {:?}, which uses {}; write \
             less, delete keys there, or have an administrator raise it with `revctl quota set`",
            truncate_lossy(&quota.prefix, QUOTED_BYTES_MAX),
            used.join(" and ")
        );
        Status::new(Code::FailedPrecondition, text)
    }
}

/// A connection counts from its first limited call on, and no later limit affects it.
fn admit_connection<E>(meter: &Meter, check: impl FnOnce(u64) -> Result<(), E>) -> Result<(), E> {
    if meter.admission.get().is_none() {
        let (held, count) = meter.hold(Resource::Connection);
        check(count)?;
        meter.admission.get_or_init(|| held);
    }
    Ok(())
}

/// Admits a connection if its user has fewer than `max` after a wait. Otherwise closes it.
async fn await_connection(
    account: Account,
    max: u64,
    deadline: Option<Instant>,
    rejection: Status,
) -> Result<(), Status> {
    let left = deadline.map_or(Duration::MAX, |it| it.saturating_duration_since(Instant::now()));
    tokio::time::sleep(CONNECTION_WAIT.min(left / 2)).await;
    let check = |count| if count > max { Err(rejection) } else { Ok(()) };
    let admitted = account.meter().map_or(Ok(()), |meter| admit_connection(meter, check));
    admitted.inspect_err(|_| {
        account.close_for_user("revd: the user has reached its limit of connections");
    })
}
