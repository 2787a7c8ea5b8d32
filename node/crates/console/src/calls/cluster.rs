//! The state of the cluster, and operations on its members and alarms.

use revd_api::etcdserverpb::AlarmType;
use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::revdpb::MigrationStatusRequest;
use revd_api::revdpb::migration_client::MigrationClient;
use serde_json::{Value, json};

use super::Context;
use crate::error::{Error, Kind, Result};
use crate::wire::{Arguments, merge};

pub(super) async fn health(context: &Context) -> Result<Value> {
    let status = context.client.status().await?;
    let header = status.header.unwrap_or_default();
    let health = context.shared.health.get(&*context.host, header.member_id, status.leader).await;
    Ok(merge(health, json!({ "revision": header.revision.to_string() })))
}

pub(super) fn charts(context: &Context) -> Result<Value> {
    let after = context.arguments.optional("after", Arguments::number)?;
    Ok(context.shared.charts.lock().after(after.unwrap_or(0.0)))
}

pub(super) async fn migration(context: &Context) -> Result<Value> {
    let mut client = MigrationClient::new(context.client.channel().clone());
    let status = client.migration_status(MigrationStatusRequest::default()).await?.into_inner();
    Ok(json!({
        "phase": status.phase,
        "source": status.source,
        "revision": status.revision.to_string(),
        "sourceRevision": status.source_revision.to_string(),
        "lagSeconds": status.lag_seconds,
        "problem": status.problem,
    }))
}

pub(super) async fn transfer(Context { client, arguments, .. }: &Context) -> Result<Value> {
    written(client.move_leader(arguments.id("member")?).await)
}

pub(super) async fn promote(Context { client, arguments, .. }: &Context) -> Result<Value> {
    let id = arguments.id("member")?;
    written(match arguments.flag("isReadReplica")? {
        true => client.member_promote_read_replica(id).await,
        false => client.member_promote(id).await,
    })
}

pub(super) async fn remove(Context { client, arguments, .. }: &Context) -> Result<Value> {
    written(client.member_remove(arguments.id("member")?).await)
}

pub(super) async fn disarm(Context { client, arguments, .. }: &Context) -> Result<Value> {
    let alarm =
        AlarmType::from_str_name(arguments.text("alarm")?).filter(|it| *it != AlarmType::None);
    let alarm = alarm.ok_or_else(|| Kind::Invalid.error("the alarm must be NOSPACE or CORRUPT"))?;
    written(client.alarm(AlarmAction::Deactivate, arguments.id("member")?, alarm).await)
}

fn written<T>(response: std::result::Result<T, revd_client::Error>) -> Result<Value> {
    response.map(|_| json!({})).map_err(Error::of_write)
}
