//! Streams a snapshot or an export to the browser. A download cannot carry the session's header, so
//! the page first obtains a ticket for the URL.
//!
//! Every download declares its length. Through a proxy that uses HTTP/1.0, the browser could
//! otherwise not tell an aborted response from a complete one.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use http::Response;
use http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use http_body::Frame;
use http_body_util::StreamBody;
use serde_json::{Value, json};
use tonic::Status;
use tonic::body::Body;

use super::audit::AuditEntry;
use super::{Context, Shared, export, snapshot};
use crate::error::{Kind, Result};
use crate::host::{Audited, Host};

/// The parts that are being decoded and sent.
const MEMORY_BYTES: usize = 2 << 20;

/// A permitted download.
#[derive(Clone)]
pub(crate) struct Ticket {
    session: String,
    subject: Subject,
}

#[derive(Clone)]
pub(super) enum Subject {
    Snapshot,
    Export(export::Measured),
}

pub(super) type Parts = BoxStream<'static, Result<Bytes>>;

pub(super) fn ticket(context: &Context, subject: Subject) -> Value {
    let ticket = Ticket { session: context.token.clone(), subject };
    let ticket = context.shared.tickets.lock().issue(context.user(), ticket, Instant::now());
    json!({ "url": format!("download?instance={}&ticket={ticket}", context.shared.instance) })
}

pub(crate) async fn download(
    shared: Arc<Shared>,
    host: Arc<dyn Host>,
    ticket: &str,
) -> Result<Response<Body>> {
    let ticket = shared.tickets.lock().take(ticket, Instant::now());
    let expired = "the link was used, has expired or is from another member; start again";
    let Ticket { session, subject } = ticket.ok_or_else(|| Kind::Denied.error(expired))?;
    let context = Context::identify(shared, host, &session).await?;
    let memory = context.host.reserve(MEMORY_BYTES)?;
    let time = crate::wire::unix_time();
    let (mut entry, name) = match &subject {
        Subject::Snapshot => {
            (AuditEntry::new(&context, snapshot::METHOD), format!("snapshot-{time:.0}.db"))
        }
        Subject::Export(it) => (
            AuditEntry::new(&context, export::METHOD).for_prefix(&it.prefix),
            format!("export-{time:.0}.jsonl"),
        ),
    };
    let opened = match subject {
        Subject::Snapshot => snapshot::open(&context).await,
        Subject::Export(measured) => export::open(&context, measured),
    };
    let (length, parts) = opened.inspect_err(|error| entry.fail(error))?;
    let frames =
        stream::try_unfold((Transfer { parts, left: length, entry }, memory), |mut state| async {
            let part = state.0.next().await;
            part.map(|part| part.map(|bytes| (Frame::data(bytes), state)))
        });
    let response = Response::builder()
        .header(CONTENT_TYPE, "application/octet-stream")
        .header(CONTENT_LENGTH, length)
        .header(CONTENT_DISPOSITION, format!("attachment; filename={name}"))
        .body(Body::new(StreamBody::new(frames.boxed())));
    Ok(response.expect("the headers are valid"))
}

struct Transfer {
    parts: Parts,
    left: u64,
    entry: AuditEntry,
}

impl Transfer {
    /// A failure aborts the response, so the browser discards the file.
    async fn next(&mut self) -> std::result::Result<Option<Bytes>, Status> {
        let part = self.verified_part().await;
        match &part {
            Ok(_) if self.left > 0 => {}
            Ok(_) => self.entry.write(Audited::Done),
            Err(error) => self.entry.fail(error),
        }
        part.map_err(|error| Status::aborted(error.message))
    }

    /// The last bytes wait for the end of the stream, which may still report a wrong checksum.
    async fn verified_part(&mut self) -> Result<Option<Bytes>> {
        if self.left == 0 {
            return Ok(None);
        }
        let wrong = || Kind::Failed.error("the content does not have the declared length");
        let part = self.parts.next().await.ok_or_else(wrong)??;
        self.left = self.left.checked_sub(part.len() as u64).ok_or_else(wrong)?;
        while self.left == 0
            && let Some(surplus) = self.parts.next().await
        {
            surplus?.is_empty().then_some(()).ok_or_else(wrong)?;
        }
        Ok(Some(part))
    }
}
