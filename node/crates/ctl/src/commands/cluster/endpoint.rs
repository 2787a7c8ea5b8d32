//! `endpoint`: commands that send the same request to each endpoint, concurrently.

use futures_util::{StreamExt, stream};
use prost::Message;
use revd_api::etcdserverpb::{HashKvResponse, StatusResponse};
use revd_client::{Client, Connection};
use serde_json::{Value, json};

use super::arguments::Surplus;
use super::health;
use crate::connect::Target;
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, note, progress};
use crate::output::text::size;
use crate::output::{Format, Output, json};

/// Far more than a cluster has members.
pub(super) const CONCURRENT_ENDPOINTS_MAX: usize = 64;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Check that each endpoint serves a linearizable read, and that no alarm is active
    #[command(after_help = "Examples:\n  revctl endpoint health --cluster")]
    Health(Surplus),
    /// Show the version, database size and Raft state of each endpoint
    #[command(after_help = "Examples:\n  revctl endpoint status --cluster -w table")]
    Status(Surplus),
    /// Show a hash of each endpoint's keys and their history
    #[command(after_help = "Examples:\n  revctl endpoint hashkv --cluster --rev 1200")]
    Hashkv {
        /// Last revision to include; 0 means the current one
        #[arg(long, value_name = "REVISION", default_value_t = 0)]
        rev: i64,
        #[command(flatten)]
        surplus: Surplus,
    },
}

impl Command {
    pub(super) async fn run(self, context: &mut Context, selection: Selection) -> Outcome {
        let (Self::Health(surplus) | Self::Status(surplus) | Self::Hashkv { surplus, .. }) = &self;
        surplus.reject()?;
        let is_local = !matches!(self, Self::Health(_));
        let target = context.target().await?.with_local_login(is_local);
        let endpoints = selection.endpoints(&target).await?;
        let out = &mut context.out;
        match self {
            Self::Health(_) => health::run(out, &target, &endpoints).await,
            Self::Status(_) => {
                report(out, &target, &endpoints, async |client| client.status().await).await
            }
            Self::Hashkv { rev, .. } => {
                report(out, &target, &endpoints, async |client| client.hash_kv(rev).await).await
            }
        }
    }
}

#[derive(clap::Args)]
pub(crate) struct Selection {
    /// Use the client URLs of all members, which are read from --endpoints
    #[arg(long, global = true)]
    cluster: bool,
}

impl Selection {
    pub(super) async fn endpoints(&self, target: &Target) -> Outcome<Vec<String>> {
        if !self.cluster {
            return Ok(target.endpoints.clone());
        }
        let list = async { Ok(target.client().await?.member_list(true).await?) };
        let list = list.await.map_err(|failure: Failure| {
            Failure::error(format!("cannot list the members for --cluster: {failure}"))
        })?;
        Ok(list.members.into_iter().flat_map(|member| member.client_urls).collect())
    }
}

pub(super) async fn client_of(target: &Target, endpoint: &str) -> Outcome<Client<Connection>> {
    target.client_of(&[endpoint.to_owned()]).await
}

/// Runs `query` for all endpoints concurrently, and returns the results in their order.
pub(super) async fn query_all<T>(endpoints: &[String], query: impl AsyncFn(&str) -> T) -> Vec<T> {
    let bar = progress("Querying endpoints", Unit::Items, Some(endpoints.len() as u64));
    let queries = stream::iter(endpoints).map(async |endpoint| {
        let result = query(endpoint).await;
        bar.inc(1);
        result
    });
    queries.buffered(CONCURRENT_ENDPOINTS_MAX).collect().await
}

/// A response that is printed as one row for each endpoint.
trait Row: Message + Sized {
    /// What the response is called in errors, in JSON, and in protobuf.
    const NOUN: &str;
    const JSON_KEY: &str;
    const TYPE: &str;
    const HEADER: &[&str];

    fn cells(&self, endpoint: &str) -> Vec<String>;
    fn print_fields(&self, out: &mut Output, endpoint: &str) -> Outcome;
}

/// Prints the responses of the endpoints that respond, and fails if any does not.
async fn report<R: Row>(
    out: &mut Output,
    target: &Target,
    endpoints: &[String],
    call: impl AsyncFn(Client<Connection>) -> Result<R, revd_client::Error>,
) -> Outcome {
    let query = async |endpoint: &str| -> Outcome<R> {
        Ok(call(client_of(target, endpoint).await?).await?)
    };
    let (mut responses, mut exit_code) = (Vec::new(), 0);
    for (endpoint, result) in endpoints.iter().zip(query_all(endpoints, query).await) {
        match result {
            Ok(response) => responses.push((endpoint.as_str(), response)),
            Err(failure) => {
                note(format_args!("Failed to get the {} of {endpoint}: {failure}", R::NOUN));
                exit_code = exit_code.max(failure.code);
            }
        }
    }
    // If it cannot log in, etcdctl prints nothing, not even an empty table.
    if !responses.is_empty() || exit_code <= code::ERROR {
        print(out, &responses)?;
    }
    if exit_code == 0 { Ok(()) } else { Err(Failure::silent(exit_code)) }
}

fn print<R: Row>(out: &mut Output, responses: &[(&str, R)]) -> Outcome {
    let mut each = responses.iter();
    match out.format {
        Format::Simple | Format::Table => {
            let mut rows: Vec<_> = each.map(|(name, response)| response.cells(name)).collect();
            if out.format == Format::Table {
                // Some servers end the text of an alarm with a space, which etcdctl's tables drop.
                rows.iter_mut().flatten().for_each(|cell| cell.truncate(cell.trim_end().len()));
            }
            out.rows(R::HEADER, &rows)
        }
        Format::Fields => each.try_for_each(|(endpoint, response)| {
            response.print_fields(out, endpoint)?;
            out.line("")
        }),
        Format::Json if responses.is_empty() => out.json(&Value::Null),
        Format::Json => {
            let objects = each.map(|(endpoint, response)| {
                json!({ "Endpoint": endpoint, R::JSON_KEY: json::of(R::TYPE, response) })
            });
            out.json(&objects.collect())
        }
        Format::Protobuf => Err(out.unsupported()),
    }
}

impl Row for StatusResponse {
    const NOUN: &str = "status";
    const JSON_KEY: &str = "Status";
    const TYPE: &str = "StatusResponse";
    const HEADER: &[&str] = &[
        "endpoint",
        "ID",
        "version",
        "storage version",
        "db size",
        "in use",
        "percentage not in use",
        "quota",
        "is leader",
        "is learner",
        "raft term",
        "raft index",
        "raft applied index",
        "errors",
        "downgrade target version",
        "downgrade enabled",
    ];

    fn cells(&self, endpoint: &str) -> Vec<String> {
        let id = self.header.unwrap_or_default().member_id;
        let percent_used = (i128::from(self.db_size_in_use) * 100).checked_div(self.db_size.into());
        let downgrade = self.downgrade_info.clone().unwrap_or_default();
        vec![
            endpoint.to_owned(),
            format!("{id:x}"),
            self.version.clone(),
            self.storage_version.clone(),
            size(self.db_size as u64),
            size(self.db_size_in_use as u64),
            format!("{}%", 100 - percent_used.unwrap_or(100)),
            size(self.db_size_quota as u64),
            (self.leader == id).to_string(),
            self.is_learner.to_string(),
            self.raft_term.to_string(),
            self.raft_index.to_string(),
            self.raft_applied_index.to_string(),
            self.errors.join(", "),
            downgrade.target_version,
            downgrade.enabled.to_string(),
        ]
    }

    fn print_fields(&self, out: &mut Output, endpoint: &str) -> Outcome {
        let downgrade = self.downgrade_info.clone().unwrap_or_default();
        out.header_fields(self.header.as_ref())?;
        out.quoted_field("Version", &self.version)?;
        out.quoted_field("StorageVersion", &self.storage_version)?;
        out.field("DBSize", self.db_size)?;
        out.field("DBSizeInUse", self.db_size_in_use)?;
        out.field("DBSizeQuota", self.db_size_quota)?;
        out.field("Leader", self.leader)?;
        out.field("IsLearner", self.is_learner)?;
        out.field("RaftIndex", self.raft_index)?;
        out.field("RaftAppliedIndex", self.raft_applied_index)?;
        out.field("Errors", format_args!("[{}]", self.errors.join(" ")))?;
        out.quoted_field("Endpoint", endpoint)?;
        out.quoted_field("DowngradeTargetVersion", &downgrade.target_version)?;
        out.field("DowngradeEnabled", downgrade.enabled)
    }
}

impl Row for HashKvResponse {
    const NOUN: &str = "hash";
    const JSON_KEY: &str = "HashKV";
    const TYPE: &str = "HashKVResponse";
    const HEADER: &[&str] = &["endpoint", "hash", "hash revision"];

    fn cells(&self, endpoint: &str) -> Vec<String> {
        vec![endpoint.to_owned(), self.hash.to_string(), self.hash_revision.to_string()]
    }

    fn print_fields(&self, out: &mut Output, endpoint: &str) -> Outcome {
        out.header_fields(self.header.as_ref())?;
        out.quoted_field("Endpoint", endpoint)?;
        out.field("Hash", self.hash)?;
        out.field("HashRevision", self.hash_revision)
    }
}
