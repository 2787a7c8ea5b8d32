//! `undo`: plans, asks for confirmation, writes, and prints the commands that can follow.

use std::ffi::OsString;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use revd_admin::history::{LiveSource, Source};
use revd_admin::undo::{Action, Goal, Plan, Request, Revisions, apply};
use revd_archive::Target;
use revd_client::{Client, Connection};

use super::flags::{ObjectFlags, PrefixFlag};
use super::{print, undo_output};
use crate::command_line::CommandLine;
use crate::commands::source::{SourceFlags, connect, read_on_thread, target};
use crate::commands::transfer::counted;
use crate::context::{Context, interruption};
use crate::failure::{Failure, Outcome};
use crate::globals::Globals;
use crate::output::terminal::{Unit, note, progress};
use crate::output::{Format, Output};
use crate::syntax;

/// A longer list of revisions is saved to a file, to keep the printed command short.
const INLINE_REVISIONS_BYTES_MAX: usize = 200;
/// How much of the change to a Kubernetes object the plan shows.
const OBJECT_LINES_MAX: usize = 20;
const REVISIONS_FILE_BYTES_MAX: usize = 256 << 20;
const SNAPSHOT_FILE: &str = "before-compaction.db";
const REPLY_BYTES_MAX: u64 = 1024;

#[derive(clap::Args)]
pub(crate) struct Undo {
    /// Change only keys that start with this. With --revisions, the default is all keys
    #[arg(required_unless_present = "revisions")]
    prefix: Option<OsString>,
    #[command(flatten)]
    _prefix_flag: PrefixFlag,
    /// Change only the key that equals PREFIX, such as one Kubernetes object
    #[arg(long, requires = "prefix")]
    exact: bool,
    /// Take back all changes after this state
    #[arg(long, value_name = "TIME|REVISION", required_unless_present = "revisions")]
    to: Option<String>,
    /// Take back only these revisions: A, or A..B with both ends, a list of those with commas, or
    /// @FILE with such a list. Keys that have changed again are conflicts
    #[arg(long, value_name = "A..B", conflicts_with_all = ["to", "unchanged_since"])]
    revisions: Option<String>,
    /// With --to, treat keys that have changed after this revision as conflicts
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    unchanged_since: Option<i64>,
    /// Also delete the keys that did not exist in the earlier state
    #[arg(long)]
    delete_created: bool,
    /// Also change keys that had or have a lease. A lease that has ended is replaced by a new one
    #[arg(long)]
    include_leased: bool,
    /// Also change events, leases, masterleases and ranges under /registry/
    #[arg(long)]
    include_ephemeral: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Write without asking for confirmation
    #[arg(short, long)]
    yes: bool,
    /// How many keys the plan lists for each action; 0 for all
    #[arg(long, value_name = "N", default_value_t = 10)]
    show: u64,
    #[command(flatten)]
    objects: ObjectFlags,
    #[command(flatten)]
    source: SourceFlags,
    /// Use a snapshot or an archive even if it contradicts the cluster's history
    #[arg(long)]
    skip_source_check: bool,
}

impl Undo {
    pub(super) async fn run(mut self, context: &mut Context) -> Outcome {
        self.objects.apply(&mut context.out);
        let revisions = self.revisions.as_deref().map(read_revisions).transpose()?;
        let target = match &revisions {
            Some(revisions) => Target::Revision(revisions.before()),
            None => target("--to", self.to.as_deref().unwrap_or_default())?,
        };
        let prefix = self.prefix();
        let live = connect(context, &prefix).await?;
        let mut source = self.source.open(context, &prefix, Some(live.clone())).await?;
        let (client, globals) = (live.client.clone(), context.globals.clone());
        let is_cancelled = cancellation()?;
        let planned = read_on_thread(context, move |out| {
            let revision = source.resolve(target)?;
            let goal = match revisions {
                Some(revisions) => {
                    source.resolve(Target::Revision(revisions.last()))?;
                    Goal::Without(revisions)
                }
                None => Goal::State { revision, unchanged_since: self.unchanged_since },
            };
            let plan = self.plan(out, &mut *source, live.reopen()?, goal)?;
            let resume = self.resume_command(&globals, revision, plan.summary.revision);
            undo_output::plan(out, &plan.summary, self.show, &source.name(), revision)?;
            if !self.dry_run && !self.yes && plan.summary.writes() > 0 {
                confirm(plan.summary.writes())?;
            }
            Ok((self, plan, resume))
        });
        match planned.await? {
            (undo, ..) if undo.dry_run => Ok(()),
            (undo, plan, resume) => {
                undo.write(context, &client, plan, &resume, &is_cancelled).await
            }
        }
    }

    fn prefix(&self) -> Bytes {
        self.prefix.as_deref().map(syntax::bytes).unwrap_or_default()
    }

    fn plan(
        &self,
        out: &mut Output,
        source: &mut dyn Source,
        mut live: LiveSource<Connection>,
        goal: Goal,
    ) -> Outcome<Plan> {
        if out.format == Format::Simple {
            let prefix = print::quote(out, &self.prefix());
            let revisions = self.revisions.as_deref().unwrap_or_default();
            let what = match &goal {
                Goal::State { revision, .. } => format!("return {prefix} to revision {revision}"),
                _ => format!("take back revisions {revisions} in {prefix}"),
            };
            out.line(format_args!("Plan to {what}, from {}:", source.name()))?;
            out.flush()?;
        }
        let mut request = Request::new(self.prefix(), goal);
        request.is_one_key = self.exact;
        request.deletes_created = self.delete_created;
        request.includes_leased = self.include_leased;
        request.includes_ephemeral = self.include_ephemeral;
        request.checks_source = !self.source.is_live() && !self.skip_source_check;
        let lines_max = if self.show == 0 { usize::MAX } else { OBJECT_LINES_MAX };
        Plan::with_versions(source, &mut live, &request, |action, key, number, change| {
            if self.show != 0 && number > self.show {
                return Ok(());
            }
            undo_output::planned_key(out, action, key)?;
            if action.writes() { print::object_change(out, key, change, lines_max) } else { Ok(()) }
        })
    }

    async fn write(
        &self,
        context: &mut Context,
        client: &Client<Connection>,
        plan: Plan,
        resume: &str,
        is_cancelled: &AtomicBool,
    ) -> Outcome {
        let total = plan.summary.writes();
        let omitted =
            plan.summary.count(Action::Conflict) + plan.summary.count(Action::SkipExpired);
        if total > 0 {
            // It is printed first, because the process may be killed.
            note(format_args!("If this run stops, continue with: {resume}"));
        }
        let bar = progress("Writing", Unit::Items, Some(total));
        let (report, outcome) = apply(client, plan, is_cancelled, |keys| bar.inc(keys)).await;
        drop(bar);
        let has_written = !report.revisions.is_empty();
        let reverse =
            has_written.then(|| self.reverse_command(&context.globals, &report.revisions));
        let printed =
            undo_output::report(&mut context.out, &report, total, reverse.as_deref(), resume);
        match (outcome, omitted + total - report.done) {
            (Ok(()), 0) => printed,
            (Ok(()), left) => Err(Failure::error(format!(
                "{} could not be undone; to list them all, add --dry-run --show 0 to: {resume}",
                counted(left, "key")
            ))),
            // The usual remedy, a compaction, would discard the versions that remain to be written.
            (Err(why), _) if self.source.is_live() && why.is_out_of_space() => {
                let resume =
                    resume.replacen("undo", &format!("undo --snapshot {SNAPSHOT_FILE}"), 1);
                Err(Failure::error(format!(
                    "the undo stopped: etcdserver: mvcc: database space exceeded. Do not compact \
                     yet, because that discards the versions to restore. First run 'snapshot save \
                     {SNAPSHOT_FILE}', then 'compaction', 'defrag' and 'alarm disarm', and then \
                     finish with: {resume}"
                )))
            }
            (Err(why), _) => Err(Failure::new(
                why.code,
                format!("the undo stopped: {why}; continue with: {resume}"),
            )),
        }
    }

    /// Unlike the original command, it has no relative time, and leaves alone what other clients
    /// have changed since the first plan.
    fn resume_command(&self, globals: &Globals, target: i64, planned_at: i64) -> String {
        let limit = self.unchanged_since.unwrap_or(planned_at);
        let line = CommandLine::default()
            .option("revisions", self.revisions.as_ref())
            .option("to", self.to.is_some().then(|| target.to_string()))
            .option("unchanged-since", self.to.is_some().then(|| limit.to_string()))
            .switch("delete-created", self.delete_created)
            .switch("skip-source-check", self.skip_source_check);
        self.finish_command(self.source.add_to(line), globals)
    }

    /// Names exactly the undo's revisions, because other clients may have written between them.
    fn reverse_command(&self, globals: &Globals, revisions: &Revisions) -> String {
        let mut list = revisions.to_string();
        if list.len() > INLINE_REVISIONS_BYTES_MAX {
            list = save_revisions(&list).unwrap_or(list);
        }
        let line = CommandLine::default().option("revisions", Some(list));
        self.finish_command(line.switch("delete-created", true), globals)
    }

    fn finish_command(&self, line: CommandLine, globals: &Globals) -> String {
        line.switch("exact", self.exact)
            .switch("include-leased", self.include_leased)
            .switch("include-ephemeral", self.include_ephemeral)
            .finish("undo", &self.prefix(), globals)
    }
}

/// A flag that SIGINT and SIGTERM set.
fn cancellation() -> Outcome<Arc<AtomicBool>> {
    let (interrupted, flag) = (interruption()?, Arc::new(AtomicBool::new(false)));
    let shared = Arc::clone(&flag);
    tokio::spawn(async move {
        interrupted.await;
        shared.store(true, Ordering::Relaxed);
    });
    Ok(flag)
}

fn confirm(keys: u64) -> Outcome {
    if !io::stdin().is_terminal() {
        return Err(Failure::error("nothing was changed; to carry out the plan, add --yes"));
    }
    let mut reply = String::new();
    write!(io::stderr(), "Change {}? [y/N] ", counted(keys, "key"))
        .and_then(|()| io::stdin().lock().take(REPLY_BYTES_MAX).read_line(&mut reply))
        .map_err(|error| Failure::error(format!("cannot ask for confirmation: {error}")))?;
    match reply.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::error("the plan was not confirmed; nothing was changed")),
    }
}

fn read_revisions(argument: &str) -> Outcome<Revisions> {
    let text = match argument.strip_prefix('@') {
        None => argument.to_owned(),
        Some(path) => revd_files::read_text(path.as_ref(), REVISIONS_FILE_BYTES_MAX)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .map_err(|error| Failure::error(format!("cannot read {path}: {error}")))?,
    };
    Revisions::parse(&text).ok_or_else(|| {
        let forms = "write them as 7, 7..9 or 7..9,12";
        Failure::bad_arguments(format!(
            "--revisions {argument:?} is not a list of revisions; {forms}"
        ))
    })
}

/// Returns the argument for `--revisions`.
fn save_revisions(list: &str) -> io::Result<String> {
    let mut file = tempfile::NamedTempFile::with_prefix("revctl-undo-")?;
    writeln!(file, "{list}")?;
    Ok(format!("@{}", file.keep()?.1.display()))
}
