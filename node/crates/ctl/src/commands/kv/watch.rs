//! `watch`: prints the changes of keys, and optionally runs a command for each.

use std::env;
use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::sync::Arc;

use futures_util::future::select_all;
use revd_api::etcdserverpb::{
    RangeRequest, ResponseHeader, WatchCreateRequest, WatchResponse as Response,
};
use revd_api::mvccpb::Event;
use revd_client::{Changes, Client, Connection, Error, Notification, request};
use serde_json::{Value, json};

use super::input::{self, integer, invalid};
use super::{ObjectFlags, select_keys};
use crate::commands::cluster::arguments::reject_surplus;
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::note;
use crate::output::text::quote;
use crate::output::{Format, Output, json};

const HELP: &str = "ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END can replace the operands.
COMMAND gets the variables ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE,
ETCD_WATCH_KEY and ETCD_WATCH_VALUE; the last three are in double quotes.

Examples:
  revctl watch app/ --prefix
  revctl watch app/name --rev 42 --prev-kv
  revctl watch app/config -- systemctl reload app";

/// Print the changes of a key or a range of keys
#[derive(clap::Parser)]
#[command(after_help = HELP)]
pub(crate) struct Watch {
    /// The key, and optionally the end of a range, which is not included
    #[arg(value_name = "KEY [RANGE_END]")]
    operands: Vec<OsString>,
    /// A command to run for each event. If it fails, the watch ends
    #[arg(last = true)]
    command: Vec<OsString>,
    /// Watch all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Start at this revision instead of the next one
    #[arg(long, value_name = "REVISION", value_parser = integer)]
    rev: Option<i64>,
    /// Also print the key and the value before each change
    #[arg(long)]
    prev_kv: bool,
    /// Print the server's periodic progress notifications
    #[arg(long)]
    progress_notify: bool,
    /// Read the lines `watch ...` and `progress` from standard input
    #[arg(short, long)]
    interactive: bool,
    #[command(flatten)]
    objects: ObjectFlags,
}

impl Watch {
    pub(super) async fn run(mut self, context: &mut Context) -> Outcome {
        let implied = operands_from_environment()?;
        self.objects.apply(&mut context.out)?;
        if self.interactive {
            reject_surplus(&[&self.operands[..], &self.command].concat())?;
            if self.prefix || self.prev_kv || self.progress_notify || self.rev.is_some() {
                let problem = "--interactive takes the flags of a watch on its line of input";
                return Err(Failure::bad_arguments(problem));
            }
            return interact(context, &implied).await;
        }
        self.complete(&implied, env::args_os().next_back().as_ref())?;
        let request = self.request()?;
        let client = context.client().await?;
        let ended = match Running::start(&client, request, self, &mut context.out).await? {
            Err(ended) => ended,
            Ok(mut running) => loop {
                let received = running.watch.next_notification().await;
                if let Some(ended) = running.handle(received, &client, &mut context.out).await? {
                    break ended;
                }
            },
        };
        Err(ended)
    }

    /// Adds the operands from the environment. The last word is needed because clap drops a `--`
    /// that nothing follows.
    fn complete(&mut self, implied: &[OsString], last_word: Option<&OsString>) -> Outcome {
        if self.command.is_empty() && last_word.is_some_and(|word| word == "--") {
            return Err(Failure::bad_arguments("the command to run is missing after --"));
        }
        if !implied.is_empty() && !self.operands.is_empty() {
            let problem = "both ETCDCTL_WATCH_KEY and an argument name the key; remove one of them";
            return Err(Failure::bad_arguments(problem));
        }
        self.operands.extend_from_slice(implied);
        if self.operands.is_empty() && self.command.is_empty() {
            return Err(Failure::bad_arguments("the key to watch is missing"));
        }
        Ok(())
    }

    fn request(&self) -> Outcome<WatchCreateRequest> {
        Ok(WatchCreateRequest {
            start_revision: self.rev.unwrap_or(0),
            prev_kv: self.prev_kv,
            // Even if they are not printed, they keep the revision at which an idle watch would
            // resume from being compacted.
            progress_notify: true,
            ..request::watch(select_keys(&self.operands, self.prefix, false)?)
        })
    }
}

fn operands_from_environment() -> Outcome<Vec<OsString>> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    match (variable("ETCDCTL_WATCH_KEY"), variable("ETCDCTL_WATCH_RANGE_END")) {
        (None, Some(_)) => {
            Err(Failure::bad_arguments("ETCDCTL_WATCH_RANGE_END needs ETCDCTL_WATCH_KEY"))
        }
        (key, end) => Ok(key.into_iter().chain(end).collect()),
    }
}

/// Runs the watches that standard input asks for. The end of one does not end the others.
async fn interact(context: &mut Context, implied: &[OsString]) -> Outcome {
    let (client, out) = (context.client().await?, &mut context.out);
    let mut all: Vec<Running> = Vec::new();
    let mut next_line = Box::pin(input::read_line());
    loop {
        let line = tokio::select! {
            line = &mut next_line => line?.ok_or_else(|| invalid("standard input has ended"))?,
            (index, received) = next_of_any(&mut all) => {
                // The watch moves to the end, so that a busy one cannot starve the others.
                let running = all.remove(index);
                match running.handle(received, &client, out).await? {
                    Some(ended) => note(ended),
                    None => all.push(running),
                }
                continue;
            }
        };
        next_line.set(input::read_line());
        let words = input::words(&line).map_err(invalid)?;
        match words.first().and_then(|word| word.to_str()) {
            Some("progress") => all.iter().for_each(|running| running.watch.request_progress()),
            Some("watch") if words.len() > 1 || !implied.is_empty() => {
                let mut options: Watch = input::parse(&words).map_err(Failure::bad_arguments)?;
                options.complete(implied, words.last())?;
                options.objects.warn_if_set();
                let started = match options.request() {
                    Ok(request) => Running::start(&client, request, options, out).await?,
                    Err(failure) => Err(failure),
                };
                all.extend(started.map_err(note));
            }
            _ => note("expected `watch [OPTIONS] KEY [RANGE_END] [-- COMMAND]` or `progress`"),
        }
    }
}

async fn next_of_any(all: &mut [Running]) -> (usize, Result<Notification, Error>) {
    if all.is_empty() {
        return std::future::pending().await;
    }
    let waits = all.iter_mut().map(|running| Box::pin(running.watch.next_notification()));
    let (received, index, _) = select_all(waits).await;
    (index, received)
}

/// A watch that a server has created.
struct Running {
    watch: revd_client::Watch<Connection>,
    request: WatchCreateRequest,
    options: Arc<Watch>,
}

impl Running {
    /// The inner failure ends only this watch; the outer one ends the command.
    async fn start(
        client: &Client<Connection>,
        request: WatchCreateRequest,
        options: Watch,
        out: &mut Output,
    ) -> Outcome<Result<Self, Failure>> {
        Ok(match client.watch_in_parts(request.clone()).started().await {
            Ok(watch) => Ok(Self { watch, request, options: Arc::new(options) }),
            Err(error) => Err(print_cancellation(error, &request, client, out).await?),
        })
    }

    /// Prints what was received, and runs the command. If the watch has ended, returns why.
    async fn handle(
        &self,
        received: Result<Notification, Error>,
        client: &Client<Connection>,
        out: &mut Output,
    ) -> Outcome<Option<Failure>> {
        let Notification { range, changes: Changes { header, events }, .. } = match received {
            Ok(notification) => notification,
            Err(error) => {
                return print_cancellation(error, &self.request, client, out).await.map(Some);
            }
        };
        let is_periodic = events.is_empty() && range.is_some();
        if is_periodic && !self.options.progress_notify {
            return Ok(None);
        }
        let options = Arc::clone(&self.options);
        out.in_background(move |out| {
            if events.is_empty() {
                out.line(format_args!("progress notify: {}", header.revision))?;
            }
            print(out, Response { header: Some(header), ..Response::default() }, &events)?;
            events.iter().try_for_each(|event| execute(&options.command, header.revision, event))
        })
        .await?;
        Ok(None)
    }
}

/// Prints the response with which a watch ends, and returns the cause.
async fn print_cancellation(
    error: Error,
    request: &WatchCreateRequest,
    client: &Client<Connection>,
    out: &mut Output,
) -> Outcome<Failure> {
    let (mut header, mut compact_revision) = (ResponseHeader::default(), 0);
    if let Error::Compacted { revision, .. } = error {
        compact_revision = revision;
        // The error lacks the member's IDs and term. If they cannot be read, they are omitted.
        let read = request::get(request.key.clone());
        let read = client.range(RangeRequest { count_only: true, serializable: true, ..read });
        let known = read.await.ok().and_then(|response| response.header);
        header = ResponseHeader { revision: 0, ..known.unwrap_or_default() };
    }
    let header = Some(header);
    print(out, Response { header, canceled: true, compact_revision, ..Response::default() }, &[])?;
    Ok(Failure::from(error).with_code(code::INTERRUPTED))
}

/// Prints and flushes a response, whose events are passed separately.
fn print(out: &mut Output, response: Response, events: &[Event]) -> Outcome {
    match out.format {
        Format::Simple => events.iter().try_for_each(|event| print_event(out, event))?,
        Format::Fields => {
            out.header_fields(response.header.as_ref())?;
            events.iter().try_for_each(|event| print_event(out, event))?;
        }
        Format::Json => {
            let list: Value = events.iter().map(|event| json::of("mvccpb.Event", event)).collect();
            out.json(&json!({
                "Header": json::of("ResponseHeader", &response.header.unwrap_or_default()),
                "Events": (!events.is_empty()).then_some(list),
                "CompactRevision": response.compact_revision,
                "Canceled": response.canceled,
                "Created": false,
                "CancelReason": "",
            }))?;
        }
        _ => {
            let encode = |event| prost::Message::encode_to_vec(event).into();
            let events = events.iter().map(encode).collect();
            out.message("WatchResponse", &Response { events, ..response })?;
        }
    }
    out.flush()
}

fn print_event(out: &mut Output, event: &Event) -> Outcome {
    let kind = event.r#type().as_str_name();
    match out.format {
        Format::Simple => out.line(kind)?,
        _ => out.field("Type", kind)?,
    }
    event.prev_kv.iter().try_for_each(|kv| out.key_value("Prev", kv))?;
    event.kv.iter().try_for_each(|kv| out.key_value("", kv))
}

fn execute(command: &[OsString], revision: i64, event: &Event) -> Outcome {
    let ([program, arguments @ ..], Some(kv)) = (command, &event.kv) else { return Ok(()) };
    let status = Command::new(program)
        .args(arguments)
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", quote(event.r#type().as_str_name().as_bytes()))
        .env("ETCD_WATCH_KEY", quote(&kv.key))
        .env("ETCD_WATCH_VALUE", quote(&kv.value))
        .stdin(Stdio::null())
        .status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::error(format!("the command {program:?} failed with {status}"))),
        Err(error) => Err(Failure::error(format!("cannot run {program:?}: {error}"))),
    }
}
