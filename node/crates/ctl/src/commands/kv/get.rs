//! `get`: reads a key or a range of keys.

use std::ffi::OsString;

use revd_api::Kvs;
use revd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use revd_api::etcdserverpb::{RangeRequest, RangeResponse};
use revd_client::{Client, Connection, request};

use super::input::integer;
use super::range::RangeReader;
use super::{ObjectFlags, select_keys, stored};
use crate::commands::source::SourceFlags;
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::note;
use crate::output::{Format, Output};

const EXAMPLES: &str = "Examples:
  revctl get app/name
  revctl get app/ --prefix --keys-only
  revctl get a c --rev 42 -w json
  revctl get /registry/deployments/default/web --yaml --snapshot backup.db
  revctl get '' --prefix --count-only -w fields";

/// Read a key or a range of keys
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Get {
    /// The key, and optionally the end of a range, which is not included
    #[arg(value_name = "KEY [RANGE_END]")]
    operands: Vec<OsString>,
    /// Read all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Read KEY and all keys after it
    #[arg(long)]
    from_key: bool,
    /// Read at this revision instead of the current one
    #[arg(long, value_name = "REVISION", value_parser = integer)]
    rev: Option<i64>,
    /// Read at most this many keys
    #[arg(long, value_name = "NUMBER", value_parser = integer)]
    limit: Option<i64>,
    /// l for a linearizable read; s for a serializable one, which needs no quorum but may be stale
    #[arg(long, value_name = "l|s", default_value = "l")]
    consistency: String,
    /// Sort by KEY, VALUE, VERSION, CREATE or MODIFY
    #[arg(long, value_name = "FIELD")]
    sort_by: Option<String>,
    /// Sort in the order ASCEND or DESCEND
    #[arg(long)]
    order: Option<String>,
    /// Omit the values
    #[arg(long)]
    keys_only: bool,
    /// Omit the keys; needs -w simple
    #[arg(long)]
    print_value_only: bool,
    /// Only count the keys; needs -w fields
    #[arg(long)]
    count_only: bool,
    /// Omit keys that were created before this revision
    #[arg(long, value_name = "REVISION", value_parser = integer)]
    min_create_rev: Option<i64>,
    /// Omit keys that were created after this revision
    #[arg(long, value_name = "REVISION", value_parser = integer)]
    max_create_rev: Option<i64>,
    /// Omit keys that were last modified before this revision
    #[arg(long, value_name = "REVISION", value_parser = integer)]
    min_mod_rev: Option<i64>,
    /// Omit keys that were last modified after this revision
    #[arg(long, value_name = "REVISION", value_parser = integer)]
    max_mod_rev: Option<i64>,
    /// Have the server send the range in parts, which saves its memory; cannot sort or filter
    #[arg(long)]
    stream: bool,
    #[command(flatten)]
    objects: ObjectFlags,
    /// With --archive, read at this time instead of a revision
    #[arg(long, value_name = "TIME", conflicts_with = "rev")]
    at: Option<String>,
    #[command(flatten)]
    source: SourceFlags,
}

impl Get {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let request = self.request()?;
        if self.count_only && context.out.format != Format::Fields {
            return Err(Failure::bad_arguments("--count-only needs --write-out=fields"));
        }
        if self.print_value_only && context.out.format != Format::Simple {
            return Err(Failure::bad_arguments("--print-value-only needs --write-out=simple"));
        }
        self.objects.apply(&mut context.out)?;
        if !self.source.is_live() {
            let at = self.at.or((request.revision > 0).then(|| request.revision.to_string()));
            return stored::get(context, self.source, at, request, self.print_value_only).await;
        }
        if self.at.is_some() {
            return Err(Failure::bad_arguments("--at needs --archive; for a revision, use --rev"));
        }
        let target = context.target().await?.with_local_login(request.serializable);
        let client = target.client().await?;
        let (out, values_only) = (&mut context.out, self.print_value_only);
        if self.stream {
            return print_stream(&client, request, out, values_only).await;
        }
        // Only the typed call enforces limits on the sizes of messages.
        let has_limit = context.globals.max_recv_bytes > 0 || context.globals.max_request_bytes > 0;
        if request.range_end.is_empty() || request.count_only || has_limit {
            return out.range(&client.range(request).await?, values_only);
        }

        let timeout = context.globals.request_timeout();
        let failed = |status| revd_client::Error::Call { attempt: "read a range".into(), status };
        let opened = RangeReader::open(client.channel(), &request, timeout).await;
        let mut reader = opened.map_err(failed)?;
        let mut next = reader.next().await.map_err(failed)?;
        out.range_start(reader.summary.header)?;
        let mut is_first = true;
        while let Some(kvs) = next {
            out.in_background(move |out| out.range_records(&kvs, is_first, values_only)).await?;
            (next, is_first) = (reader.next().await.map_err(failed)?, false);
        }
        out.range_end(&reader.summary, !is_first)
    }

    /// The request for a line of `txn`.
    pub(super) fn txn_request(&self) -> Outcome<RangeRequest> {
        if !self.source.is_live() || self.at.is_some() {
            return Err(Failure::bad_arguments("a transaction reads only from the cluster"));
        }
        self.objects.warn_if_set();
        if self.print_value_only || self.stream {
            note("Warning: a transaction ignores --print-value-only and --stream");
        }
        self.request()
    }

    fn request(&self) -> Outcome<RangeRequest> {
        let keys = select_keys(&self.operands, self.prefix, self.from_key)?;
        if self.keys_only && self.count_only {
            let problem = "--keys-only and --count-only exclude each other; use one of them";
            return Err(Failure::bad_arguments(problem));
        }
        let serializable = match self.consistency.as_str() {
            "l" => false,
            "s" => true,
            other => return Err(unsupported("consistency", other, "l or s")),
        };
        let (target, order) = self.sorting()?;
        let (min_create_revision, max_create_revision) =
            bounds("create", self.min_create_rev, self.max_create_rev)?;
        let (min_mod_revision, max_mod_revision) =
            bounds("mod", self.min_mod_rev, self.max_mod_rev)?;
        Ok(RangeRequest {
            limit: self.limit.unwrap_or(0),
            revision: self.rev.unwrap_or(0).max(0),
            sort_order: order.into(),
            sort_target: target.into(),
            serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
            ..request::get(keys)
        })
    }

    fn sorting(&self) -> Outcome<(SortTarget, SortOrder)> {
        let [sort_by, order] = [&self.sort_by, &self.order].map(|it| it.as_deref().unwrap_or(""));
        let target = match sort_by.to_uppercase().as_str() {
            "" | "KEY" => SortTarget::Key,
            "VALUE" => SortTarget::Value,
            "VERSION" => SortTarget::Version,
            "CREATE" => SortTarget::Create,
            "MODIFY" => SortTarget::Mod,
            _ => {
                return Err(unsupported(
                    "sort-by",
                    sort_by,
                    "KEY, VALUE, VERSION, CREATE or MODIFY",
                ));
            }
        };
        let order = match order.to_uppercase().as_str() {
            "" => SortOrder::None,
            // That is the natural order. If asked for it, etcd reads all keys despite a limit.
            "ASCEND" if target == SortTarget::Key => SortOrder::None,
            "ASCEND" => SortOrder::Ascend,
            "DESCEND" => SortOrder::Descend,
            _ => return Err(unsupported("order", order, "ASCEND or DESCEND")),
        };
        Ok((target, order))
    }
}

fn unsupported(flag: &str, value: &str, choices: &str) -> Failure {
    Failure::new(code::BAD_FEATURE, format!("--{flag} cannot be {value:?}; use {choices}"))
}

/// The limits of a revision filter, where 0 means none.
fn bounds(name: &str, min: Option<i64>, max: Option<i64>) -> Outcome<(i64, i64)> {
    let (min, max) = (min.unwrap_or(0).max(0), max.unwrap_or(0).max(0));
    if max > 0 && min > max {
        let problem = format!("--min-{name}-rev {min} must not exceed --max-{name}-rev {max}");
        return Err(Failure::new(code::BAD_FEATURE, problem));
    }
    Ok((min, max))
}

/// The header is in the last part of the stream, so the formats that start with it can only be
/// printed at the end.
async fn print_stream(
    client: &Client<Connection>,
    request: RangeRequest,
    out: &mut Output,
    values_only: bool,
) -> Outcome {
    let mut parts = client.range_stream(request).await?;
    let (mut records, mut last) = (Vec::new(), RangeResponse::default());
    while let Some(part) = parts.next().await? {
        last = part.range_response.unwrap_or_default();
        let kvs = std::mem::take(&mut last.kvs);
        match out.format {
            Format::Simple => {
                out.in_background(move |out| out.range_records(&kvs, false, values_only)).await?;
            }
            _ => records.extend_from_slice(kvs.encoded()),
        }
    }
    out.range(&RangeResponse { kvs: Kvs::from_encoded(records.into()), ..last }, values_only)
}
