//! Plans and applies an undo, with the code of `revctl undo`. No plan is stored: applying plans
//! again, and treats each change after the plan that the user has seen as a conflict.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use revd_admin::history::LiveSource;
use revd_admin::undo::{self, Action, Goal, Plan, Request, Revisions};
use revd_client::{Keys, StatusKind};
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;

use super::Context;
use crate::error::{Kind, Result};
use crate::host::Reservation;
use crate::{store, wire};

/// A larger undo should not use a member's memory and temporary files.
const KEYS_MAX: i64 = 100_000;
const SHOWN_KEYS_MAX: u64 = 10;

/// A plan's two tables and a part of a scan, as a multiple of the database's size, and at most.
const MEMORY_FACTOR: usize = 8;
const MEMORY_BYTES_MAX: usize = 64 << 20;

struct Planned {
    plan: Plan,
    examples: BTreeMap<Action, Vec<Value>>,
    /// Planning cannot be cancelled, so its thread holds these.
    _limits: (OwnedSemaphorePermit, Reservation),
}

async fn plan(context: &Context, unchanged_since: Option<i64>) -> Result<Planned> {
    let Context { client, arguments, .. } = context;
    let (prefix, revision) = (arguments.key("prefix")?, arguments.revision("revision")?);
    // The state to return to is the one before the revision that is taken back.
    let undone =
        arguments.flag("isOneRevision")?.then(|| Revisions::parse(&(revision + 1).to_string()));
    if revision == 0 {
        return Err(Kind::Invalid.error("there is no revision 0; the empty store is revision 1"));
    }
    for at in [revision, 0] {
        let (keys, _) = store::count(client, Keys::prefix(prefix.clone()), at).await?;
        if keys > KEYS_MAX {
            return Err(Kind::Failed.error(format!(
                "the prefix has {keys} keys, and the console undoes at most {KEYS_MAX}; choose a \
                 longer prefix, or run `revctl undo PREFIX --to {revision}`"
            )));
        }
    }
    let goal = undone.flatten().map_or(Goal::State { revision, unchanged_since }, Goal::Without);
    let mut request = Request::new(prefix.clone(), goal);
    request.is_one_key = arguments.flag("isOneKey")?;
    request.deletes_created = arguments.flag("deletesCreated")?;
    request.includes_leased = arguments.flag("includesLeased")?;
    let status = client.status().await?;
    if context.is_plain_learner(&status) {
        return Err(Kind::Failed.error("a learner cannot plan an undo; use a voter's console"));
    }
    let bytes =
        (status.db_size_in_use as usize).saturating_mul(MEMORY_FACTOR).min(MEMORY_BYTES_MAX);
    let limits = (context.shared.scan_permit().await?, context.host.reserve(bytes)?);
    let mut live = LiveSource::open(client.clone(), store::limits(), prefix).await?;
    let planning = tokio::task::spawn_blocking(move || {
        let mut examples = BTreeMap::<_, Vec<_>>::new();
        let plan = Plan::new(&mut live.clone(), &mut live, &request, |action, key, count| {
            if count <= SHOWN_KEYS_MAX {
                examples.entry(action).or_default().push(wire::short_key(key));
            }
            Ok(())
        })?;
        Ok(Planned { plan, examples, _limits: limits })
    });
    planning.await?
}

pub(super) async fn show_plan(context: &Context) -> Result<Value> {
    let Planned { plan: Plan { summary, .. }, examples, .. } = plan(context, None).await?;
    let actions = examples.into_iter().map(|(action, keys)| {
        json!({ "action": action.name(), "count": summary.count(action), "keys": keys })
    });
    Ok(json!({
        "plannedAt": summary.revision.to_string(),
        "writes": summary.writes(),
        "actions": actions.collect::<Value>(),
        "warnings": summary.warnings(),
    }))
}

pub(super) async fn apply(context: &Context) -> Result<Value> {
    let planned = plan(context, Some(context.arguments.revision("plannedAt")?)).await?;
    let is_cancelled = AtomicBool::new(false);
    let (report, outcome) = undo::apply(&context.client, planned.plan, &is_cancelled, drop).await;
    let is_unchanged = report.revisions.is_empty();
    let problem = match outcome {
        Err(failure) if failure.is_out_of_space() => Some(
            "the quota or a disk is full. Do not compact yet, because that discards the versions \
             to restore: download a snapshot, free space, and finish with \
             `revctl undo --snapshot FILE`"
                .to_owned(),
        ),
        Err(failure) if is_unchanged && failure.kind == Some(StatusKind::PermissionDenied) => {
            return Err(Kind::Denied.error(failure.message));
        }
        Err(failure) => Some(format!("{failure}; plan the undo again to see what is left")),
        Ok(()) => (report.too_large.count > 0)
            .then(|| format!("{} keys exceed `--max-request-bytes`", report.too_large.count)),
    };
    Ok(json!({ "done": report.done, "problem": problem }))
}
