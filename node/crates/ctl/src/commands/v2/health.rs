//! The `cluster-health` command, which reads `/health` of every member.

use std::time::Duration;

use serde_json::Value;

use super::api::Api;
use super::members::{self, Member};
use super::options::Options;
use super::{code, until_interrupted};
use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::Output;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn run(options: &Options, repeats: bool, out: &mut Output) -> Outcome {
    let mut api = Api::new(options).await?;
    let members = match members::list(&mut api).await {
        Ok(members) => members,
        Err(failure) => {
            out.line("cluster may be unhealthy: failed to list members")?;
            return Err(failure);
        }
    };
    if !repeats {
        let is_healthy = check_cluster(&api.target, &members, out).await?;
        return if is_healthy { Ok(()) } else { Err(Failure::silent(code::UNHEALTHY)) };
    }
    until_interrupted(async {
        loop {
            check_cluster(&api.target, &members, out).await?;
            out.line(format_args!("\nnext check after {} second...\n", CHECK_INTERVAL.as_secs()))?;
            out.flush()?;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    })
    .await
}

/// Prints the health of each member and a summary. Returns whether all are healthy.
async fn check_cluster(target: &Target, members: &[Member], out: &mut Output) -> Outcome<bool> {
    let mut healthy = 0;
    for member in members {
        healthy += usize::from(check_member(target, member, out).await?);
        out.flush()?;
    }
    out.line(match healthy {
        0 => "cluster is unavailable",
        _ if healthy < members.len() => "cluster is degraded",
        _ => "cluster is healthy",
    })?;
    Ok(healthy == members.len())
}

async fn check_member(target: &Target, member: &Member, out: &mut Output) -> Outcome<bool> {
    let Member { id, client_urls, .. } = member;
    for url in client_urls {
        match read_health(target, url).await {
            Ok(is_healthy) => {
                let state = if is_healthy { "healthy" } else { "unhealthy" };
                out.line(format_args!("member {id} is {state}: got {state} result from {url}"))?;
                return Ok(is_healthy);
            }
            Err(why) => {
                out.line(format_args!("failed to check the health of member {id} on {url}: {why}"))?
            }
        }
    }
    let cause = match client_urls.is_empty() {
        true => "no available published client urls".to_owned(),
        false => format!("[{}] are all unreachable", client_urls.join(" ")),
    };
    out.line(format_args!("member {id} is unreachable: {cause}"))?;
    Ok(false)
}

async fn read_health(target: &Target, url: &str) -> Outcome<bool> {
    let page = target.http_get(url, "/health").await?;
    let body: Value = serde_json::from_slice(page.body()).map_err(|error| {
        Failure::error(format!("the response ({}) is not JSON: {error}", page.status()))
    })?;
    Ok(body["health"] == "true" || body["health"] == true)
}
