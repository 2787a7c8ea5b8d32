//! The flags that choose a source, and a state in it.

use std::path::PathBuf;
use std::time::SystemTime;

use bytes::Bytes;
use revd_admin::history::{LiveSource, Source};
use revd_archive::{Archive, Location, Target};
use revd_client::Connection;

use super::command_line::CommandLine;
use super::read_on_thread;
use super::source::ArchiveSource;
use crate::commands::offline::KeyHistory;
use crate::context::Context;
use crate::failure::{Failure, Outcome};

// Users of etcdctl add `--prefix` out of habit. `--prefix=false` is rejected, because the command
// would cover more keys than the user expects.
#[derive(clap::Args)]
pub(super) struct PrefixFlag {
    /// Has no effect, because the argument is always a prefix
    #[arg(long = "prefix", hide = true, requires = "prefix", value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = ["true"])]
    _is_prefix: Option<String>,
}

#[derive(Clone, clap::Args)]
pub(super) struct ArchiveFlags {
    /// A timeline of the archive, by its name or the end of its name
    #[arg(long, value_name = "NAME", requires = "archive")]
    pub(super) timeline: Option<String>,
    /// File with the keys of an encrypted archive
    #[arg(long, value_name = "FILE", requires = "archive")]
    archive_key_file: Option<PathBuf>,
}

impl ArchiveFlags {
    pub(super) fn open(&self, url: &str) -> Outcome<Archive> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let location = Location::new(url, self.archive_key_file.clone(), variables);
        Ok(Archive::open_for_restore(&location, |why| {
            crate::output::terminal::note(format_args!(
                "Waiting for the archive, for up to 5 minutes: {why}"
            ));
        })?)
    }
}

#[derive(clap::Args)]
pub(super) struct SourceFlags {
    /// Read the history from a snapshot or a stopped data directory, instead of the cluster
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["archive", "timeline", "archive_key_file"])]
    snapshot: Option<PathBuf>,
    /// Read the history from the archive at the members' --archive-url. Times need it
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    #[command(flatten)]
    access: ArchiveFlags,
}

impl SourceFlags {
    pub(super) const fn is_live(&self) -> bool {
        self.snapshot.is_none() && self.archive.is_none()
    }

    /// Connects only if the cluster is the source and is not given as `live`. Records the chosen
    /// timeline, so that a printed command uses the same one.
    pub(super) async fn open(
        &mut self,
        context: &Context,
        key: &Bytes,
        live: Option<LiveSource<Connection>>,
    ) -> Outcome<Box<dyn Source + Send>> {
        if let Some(path) = &self.snapshot {
            return Ok(Box::new(KeyHistory::open(path).await?));
        }
        let Some(url) = self.archive.clone() else {
            let live = if let Some(live) = live { live } else { connect(context, key).await? };
            return Ok(Box::new(live));
        };
        let access = self.access.clone();
        let source = read_on_thread(context, move |_| {
            ArchiveSource::open(access.open(&url)?, access.timeline.as_deref(), live.as_ref())
        });
        let source = source.await?;
        self.access.timeline = Some(source.timeline.name().to_owned());
        Ok(Box::new(source))
    }

    pub(super) fn add_to(&self, line: CommandLine) -> CommandLine {
        line.option("snapshot", self.snapshot.as_ref())
            .option("archive", self.archive.as_ref())
            .option("timeline", self.access.timeline.as_ref())
            .option("archive-key-file", self.access.archive_key_file.as_ref())
    }
}

pub(super) async fn connect(context: &Context, key: &Bytes) -> Outcome<LiveSource<Connection>> {
    LiveSource::open(context.client().await?, context.globals.limits(), key.clone()).await
}

pub(super) fn target(flag: &str, text: &str) -> Outcome<Target> {
    Target::parse(text, SystemTime::now().into())
        .map_err(|error| Failure::bad_arguments(format!("{flag} {error}")))
}
