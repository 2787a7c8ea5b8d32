//! `get` from a snapshot, a data directory or an archive.

use revd_admin::history::Scope;
use revd_api::Kvs;
use revd_api::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use revd_client::KeyValue;

use crate::commands::source::{SourceFlags, read_on_thread};
use crate::context::Context;
use crate::failure::{Failure, Outcome};

pub(super) async fn get(
    context: &Context,
    flags: SourceFlags,
    at: Option<String>,
    request: RangeRequest,
    values_only: bool,
) -> Outcome {
    if (request.sort_target, request.sort_order) != (0, 0) {
        let why = "a snapshot or an archive is read in key order; omit --sort-by and --order";
        return Err(Failure::bad_arguments(why));
    }
    let (mut source, revision) = flags.open_at(context, at.as_deref()).await?;
    read_on_thread(context, move |out| {
        out.range_start(Some(ResponseHeader { revision, ..ResponseHeader::default() }))?;
        let (mut summary, mut printed) = (RangeResponse::default(), 0);
        source.sorted_state(&scope(&request), revision, &mut |mut kv| {
            if !is_in_range(&request, &kv.key) {
                return Ok(());
            }
            // As in the API, the count ignores the filters and the limit.
            summary.count += 1;
            if request.count_only || !passes_filters(&request, &kv) {
                return Ok(());
            }
            if request.limit > 0 && printed == request.limit {
                summary.more = true;
                return Ok(());
            }
            if request.keys_only {
                kv.value.clear();
            }
            printed += 1;
            out.range_records(&Kvs::from_iter([&kv]), printed == 1, values_only)
        })?;
        out.range_end(&summary, printed > 0)
    })
    .await
}

/// The smallest scope that includes the range.
fn scope(RangeRequest { key, range_end, .. }: &RangeRequest) -> Scope {
    match &range_end[..] {
        [] => Scope::Key(key.clone()),
        [0] => Scope::Prefix(key.slice(..0)),
        _ if revd_client::Keys::prefix(key.clone()).into_wire().1 == range_end => {
            Scope::Prefix(key.clone())
        }
        end => Scope::Prefix(key.slice(..key.iter().zip(end).take_while(|(a, b)| a == b).count())),
    }
}

fn is_in_range(request: &RangeRequest, key: &[u8]) -> bool {
    key >= &request.key[..]
        && (matches!(request.range_end[..], [] | [0]) || key < &request.range_end[..])
}

fn passes_filters(request: &RangeRequest, kv: &KeyValue) -> bool {
    let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    is_within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && is_within(kv.create_revision, request.min_create_revision, request.max_create_revision)
}
