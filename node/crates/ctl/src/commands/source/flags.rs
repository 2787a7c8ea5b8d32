//! The flags that choose a source, and a state in it.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use revd_admin::history::{LiveSource, Source};
use revd_admin::read::Scan;
use revd_archive::{Archive, Location, Target};
use revd_client::Connection;

use super::{ArchiveSource, read_on_thread};
use crate::command_line::CommandLine;
use crate::commands::offline::KeyHistory;
use crate::connect;
use crate::context::Context;
use crate::failure::{Failure, Outcome};

#[derive(Clone, clap::Args)]
pub(crate) struct ArchiveFlags {
    /// A timeline of the archive, by its name or the end of its name
    #[arg(long, value_name = "NAME", requires = "archive")]
    pub(crate) timeline: Option<String>,
    /// File with the keys of an encrypted archive
    #[arg(long, value_name = "FILE", requires = "archive")]
    archive_key_file: Option<PathBuf>,
}

impl ArchiveFlags {
    pub(crate) fn open(&self, url: &str) -> Outcome<Archive> {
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
pub(crate) struct SourceFlags {
    /// Read from a snapshot or a stopped data directory, instead of the cluster
    #[arg(long, visible_alias = "data-dir", value_name = "PATH")]
    #[arg(conflicts_with_all = ["archive", "timeline", "archive_key_file"])]
    snapshot: Option<PathBuf>,
    /// Read from the archive at the members' --archive-url. Times need it
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    #[command(flatten)]
    access: ArchiveFlags,
}

impl SourceFlags {
    pub(crate) const fn is_live(&self) -> bool {
        self.snapshot.is_none() && self.archive.is_none()
    }

    /// Whether this file is the snapshot that is read.
    pub(crate) fn reads(&self, file: &Path) -> bool {
        let snapshot = self.snapshot.as_ref().and_then(|path| path.canonicalize().ok());
        snapshot.is_some() && snapshot == file.canonicalize().ok()
    }

    pub(crate) const fn is_archive(&self) -> bool {
        self.archive.is_some()
    }

    /// Connects only if the cluster is the source and is not given as `live`. Records the chosen
    /// timeline, so that a printed command uses the same one.
    pub(crate) async fn open(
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

    /// Opens a snapshot or an archive, and returns the revision that `at` selects in it.
    pub(crate) async fn open_at(
        mut self,
        context: &Context,
        at: Option<&str>,
    ) -> Outcome<(Box<dyn Source + Send>, i64)> {
        let at = at.map_or(Ok(Target::Latest), |text| target("the revision or time", text))?;
        let mut source = self.open(context, &Bytes::new(), None).await?;
        read_on_thread(context, move |_| source.resolve(at).map(|revision| (source, revision)))
            .await
    }

    pub(crate) fn add_to(&self, line: CommandLine) -> CommandLine {
        line.option("snapshot", self.snapshot.as_ref())
            .option("archive", self.archive.as_ref())
            .option("timeline", self.access.timeline.as_ref())
            .option("archive-key-file", self.access.archive_key_file.as_ref())
    }
}

pub(crate) async fn connect(context: &Context, key: &Bytes) -> Outcome<LiveSource<Connection>> {
    LiveSource::open(context.client().await?, context.globals.limits(), key.clone()).await
}

pub(crate) fn target(flag: &str, text: &str) -> Outcome<Target> {
    Target::parse(text, SystemTime::now().into())
        .map_err(|error| Failure::bad_arguments(format!("{flag} {error}")))
}

/// Where `export` and `du` read the keys.
#[derive(clap::Args)]
pub(crate) struct StateFlags {
    /// Read at this revision instead of the newest, or with --archive at this time
    #[arg(long, visible_alias = "at", value_name = "REVISION|TIME")]
    pub(crate) rev: Option<String>,
    /// l for a linearizable read; s for a serializable one, which needs no quorum but may be stale
    #[arg(long, value_name = "l|s", default_value = "l", value_parser = ["l", "s"])]
    #[arg(hide_possible_values = true)]
    consistency: String,
    #[command(flatten)]
    pub(crate) source: SourceFlags,
}

impl StateFlags {
    /// Starts to read from the cluster.
    pub(crate) async fn scan(
        &self,
        context: &Context,
        prefix: Bytes,
    ) -> Outcome<(connect::Target, Scan<Connection>)> {
        let at = self.rev.as_deref().map(|text| target("--rev", text)).transpose()?;
        let mut limits = context.globals.limits();
        limits.serializable = self.consistency == "s";
        let cluster = context.target().await?.with_local_login(limits.serializable);
        let client = cluster.client().await?;
        let client = if limits.serializable { client.with_one_server() } else { client };
        let Some(at) = at else { return Ok((cluster, Scan::start(client, limits, prefix).await?)) };
        let revision =
            LiveSource::open(client.clone(), limits, prefix.clone()).await?.resolve(at)?;
        Ok((cluster, Scan::at(client, limits, prefix, revision).await?))
    }
}
