//! `import`: puts the keys of a checked input in transactions, one after another.
//!
//! Because only one transaction is in flight, the keys that were written are always those before
//! some line.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::pin::pin;

use futures_util::FutureExt;
use revd_client::{Client, Connection, Error, StatusKind, Txn, request};
use serde_json::json;

use super::counted;
use super::input::{Input, Put, Selection};
use crate::context::{Context, interruption};
use crate::failure::{Failure, Outcome, code, is_too_large};
use crate::output::Format;
use crate::output::terminal::{Unit, progress};
use crate::output::text::size;

/// The default of the servers' `--max-txn-ops`.
const BATCH_KEYS_MAX: usize = 128;
/// Leaves room below the default of the servers' `--max-request-bytes`, which is 1.5 MiB.
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(clap::Args)]
pub(crate) struct Import {
    /// JSON Lines or the output of `get -w json`, or - for standard input
    #[arg(value_name = "FILE")]
    arguments: Vec<PathBuf>,
    /// Only check the file, without connecting to the cluster
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    selection: Selection,
}

impl Import {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let [path] = &self.arguments[..] else {
            return Err(Failure::bad_arguments("import takes one file, or - for standard input"));
        };
        if !matches!(context.out.format, Format::Simple | Format::Json) {
            return Err(context.out.unsupported());
        }
        let input = Input::check(path, &self.selection)?;
        let (keys, skipped) = (input.keys, input.skipped_leased);
        if !self.dry_run {
            write(&context.client().await?, input).await?;
        }
        if context.out.format == Format::Json {
            let summary = json!({"keys": keys, "skipped_leased": skipped, "dry_run": self.dry_run});
            return context.out.json(&summary);
        }
        let verb = if self.dry_run { "Would import" } else { "Imported" };
        context.out.line(format_args!("{verb} {}", counted(keys, "key")))?;
        if skipped > 0 {
            context.out.line(format_args!(
                "Skipped {} with a lease; --keep-leased imports such keys as permanent keys",
                counted(skipped, "key")
            ))?;
        }
        Ok(())
    }
}

fn bytes(put: &Put) -> usize {
    put.key.len() + put.value.len()
}

/// Divides the input into transactions. The limits shrink when the server rejects one.
struct Batches {
    input: Input,
    /// The keys that were read and not yet written.
    pending: VecDeque<Put>,
    keys_max: usize,
    bytes_max: usize,
}

impl Batches {
    /// The first keys that were not written yet. It has at least one, unless all were written.
    fn first(&mut self) -> Outcome<&[Put]> {
        let (mut length, mut total) = (0, 0);
        while length < self.keys_max {
            if length == self.pending.len() {
                self.pending.extend(self.input.next()?);
            }
            let Some(put) = self.pending.get(length) else { break };
            total += bytes(put);
            if length > 0 && total > self.bytes_max {
                break;
            }
            length += 1;
        }
        Ok(&self.pending.make_contiguous()[..length])
    }
}

async fn write(client: &Client<Connection>, input: Input) -> Outcome {
    let (total, mut written) = (input.keys, 0);
    let (keys_max, bytes_max) = (BATCH_KEYS_MAX, BATCH_BYTES_MAX);
    let mut batches = Batches { input, pending: VecDeque::new(), keys_max, bytes_max };
    let mut interrupted = pin!(interruption()?);
    let bar = progress("Importing", Unit::Items, Some(total));
    loop {
        let stopped = format!("the import stopped after {written} of {total} keys");
        let batch = batches.first().map_err(|why| Failure::error(format!("{stopped}: {why}")))?;
        let Some(first) = batch.first() else { return Ok(()) };
        let (line, length) = (first.line, batch.len());
        let stop = |why: &str| format!("{stopped}: {why}; to continue, add --from-line {line}");
        // A signal does not cancel a transaction, whose outcome would then be unknown.
        if interrupted.as_mut().now_or_never().is_some() {
            return Err(Failure::new(code::INTERRUPTED, stop("it was interrupted")));
        }
        match send(client, batch).await {
            Ok(()) => {
                batches.pending.drain(..length);
                written += length;
                bar.inc(length as u64);
            }
            Err(error) if length > 1 && error.is(StatusKind::TooManyOps) => {
                batches.keys_max = length / 2;
            }
            Err(error) if length > 1 && is_too_large(&error) => {
                batches.bytes_max = batch.iter().map(bytes).sum::<usize>() / 2;
            }
            Err(error) => return Err(Failure::error(stop(&explain(error, batch)))),
        }
    }
}

async fn send(client: &Client<Connection>, batch: &[Put]) -> Result<(), Error> {
    let request = |put: &Put| request::put(put.key.clone(), put.value.clone());
    match batch {
        // A transaction's few additional bytes could make a value exceed the server's limit.
        [put] => client.put_with(request(put)).await.map(drop),
        _ => client.txn(batch.iter().map(request).fold(Txn::new(), Txn::then)).await.map(drop),
    }
}

/// Says what happened to a batch, and why.
fn explain(error: Error, batch: &[Put]) -> String {
    let lines = match batch {
        [put] if is_too_large(&error) => {
            let (line, size) = (put.line, size(bytes(put) as u64));
            return format!("line {line} is too large ({size}); raise --max-request-bytes");
        }
        [first, .., last] => format!("lines {} to {}", first.line, last.line),
        _ => format!("line {}", batch.first().map_or(0, |put| put.line)),
    };
    // A server can report a full quota after it has applied the request.
    let outcome = match error.is_uncertain() || error.is(StatusKind::NoSpace) {
        true => "may or may not have been written",
        false => "could not be written",
    };
    format!("{lines} {outcome} ({})", Failure::from(error))
}
