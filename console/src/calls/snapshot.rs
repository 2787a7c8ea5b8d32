//! Streams a snapshot to the browser. A download cannot carry the session's header, so the page
//! first obtains a ticket for the URL.

use std::sync::Arc;
use std::time::Instant;

use futures_util::{StreamExt, stream};
use http::Response;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use http_body::Frame;
use http_body_util::StreamBody;
use revd_client::Snapshot;
use serde_json::{Value, json};
use tonic::Status;
use tonic::body::Body;

use super::audit::AuditEntry;
use super::{Context, Shared};
use crate::error::{Error, Kind, Result};
use crate::host::{Audited, Host};

const METHOD: &str = "ConsoleSnapshot";

/// The parts that are being decoded and sent.
const MEMORY_BYTES: usize = 1 << 20;

pub(super) fn ticket(context: &Context) -> Result<Value> {
    if !context.caller.is_admin {
        let denied = Kind::Denied.error("permission denied: a snapshot needs the role root");
        return AuditEntry::new(context, METHOD).finish(Err(denied));
    }
    let mut tickets = context.shared.tickets.lock();
    let ticket = tickets.issue(context.user(), context.token.clone(), Instant::now());
    Ok(json!({ "url": format!("download?ticket={ticket}") }))
}

/// A failure, including a wrong checksum, aborts the response, so the browser discards the file.
pub(crate) async fn download(
    shared: Arc<Shared>,
    host: Arc<dyn Host>,
    ticket: &str,
) -> Result<Response<Body>> {
    let token = shared.tickets.lock().take(ticket, Instant::now());
    let expired =
        || Kind::Denied.error("the link was used or has expired; start the download again");
    let context = Context::identify(shared, host, &token.ok_or_else(expired)?).await?;
    let memory = context.host.reserve(MEMORY_BYTES)?;
    let mut entry = AuditEntry::new(&context, METHOD);
    let snapshot = context.client.snapshot().await.map_err(Error::from);
    let snapshot = snapshot.inspect_err(|error| entry.fail(error))?;
    let parts = stream::try_unfold((snapshot, entry, memory), |mut state| async {
        let part = next_part(&mut state.0, &mut state.1).await;
        part.map(|part| part.map(|bytes| (Frame::data(bytes), state)))
    });
    let name = format!("attachment; filename=snapshot-{:.0}.db", crate::wire::unix_time());
    let response = Response::builder()
        .header(CONTENT_TYPE, "application/octet-stream")
        .header(CONTENT_DISPOSITION, name)
        .body(Body::new(StreamBody::new(parts.boxed())));
    Ok(response.expect("the headers are valid"))
}

async fn next_part(
    snapshot: &mut Snapshot,
    entry: &mut AuditEntry,
) -> std::result::Result<Option<bytes::Bytes>, Status> {
    let part = snapshot.next().await.map_err(Error::from);
    match &part {
        Ok(Some(_)) => {}
        Ok(None) => entry.write(Audited::Done),
        Err(error) => entry.fail(error),
    }
    Ok(part.map_err(|error| Status::aborted(error.message))?.map(|part| part.blob))
}
