//! `revd snapshot`: saves a snapshot of a running cluster. The file gets its final name only once
//! it is complete and durable.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tonic::Status;

use super::connection::ConnectionFlags;
use super::{Failure, status_error};

pub(super) const NAME: &str = "snapshot";

#[derive(clap::Parser)]
pub(super) struct Arguments {
    /// The snapshot file to write, or - for standard output. .gz and .zst select compression
    file: PathBuf,
    /// Use revd's own snapshot format. It is smaller, faster to save and includes the v2 keys, but
    /// etcd cannot read it
    #[arg(long)]
    own_form: bool,
    #[command(flatten)]
    cluster: ConnectionFlags,
}

pub(crate) fn command() -> Command {
    Arguments::command()
        .name(NAME)
        .about("Save a snapshot of a running cluster")
        .after_help("Restore the file with 'revd restore' or 'etcdutl snapshot restore'.")
}

pub(super) async fn run(
    Arguments { file: path, own_form, cluster }: Arguments,
) -> Result<String, Failure> {
    // A write to a pipe can block this thread, and a signal leaves nothing to remove there.
    let listen = |kind| (!revd_files::is_stream(&path)).then(|| signal(kind)).transpose();
    let received = async |signal: Option<Signal>| match signal {
        Some(mut signal) => signal.recv().await,
        None => std::future::pending().await,
    };
    let (interrupt, terminate) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let error: Failure = tokio::select! {
        saved = download(&path, own_form, &cluster) => match saved {
            Ok(()) if revd_files::is_standard_output(&path) => return Ok(String::new()),
            Ok(()) => return Ok(format!("Snapshot saved at {}\n", path.display())),
            Err(error) => error,
        },
        _ = received(interrupt) => "interrupted".into(),
        _ = received(terminate) => "terminated".into(),
    };
    Err(format!("no snapshot was saved at {}: {error}", path.display()).into())
}

async fn download(path: &Path, own_form: bool, cluster: &ConnectionFlags) -> Result<(), Failure> {
    let connection = cluster.connect_locally().await?;
    let save = |own_form| revd_ctl::download_snapshot(connection.clone(), path, own_form, |_| {});
    let is_unsupported = |error: &Failure| {
        error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::Unsupported)
    };
    let saved = match save(own_form).await {
        // Earlier releases succeeded here, and backup jobs may rely on that.
        Err(error) if own_form && is_unsupported(&error) => {
            eprintln!("Warning: the endpoint cannot send revd's own format; saving etcd's format");
            save(false).await
        }
        saved => saved,
    };
    saved.map(drop).map_err(|error| match error.downcast::<Status>() {
        Ok(status) => status_error(*status),
        Err(other) => other,
    })
}
