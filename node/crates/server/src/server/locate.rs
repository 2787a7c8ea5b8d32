//! The startup step that finds the member's files, or determines how to create them.

use std::path::PathBuf;
use std::sync::Arc;

use revd_member::peer::Origin;
use revd_member::{Bootstrap, Handle, names};
use revd_net::fields::causes;

use super::instance::Startup;
use super::{StartError, blocking, import};
use crate::archive::Seed;
use crate::bootstrap::{self, Contents, Layout};
use crate::config::{ClusterState, Config, InitialCluster};
use crate::restore::{self, RestoreHandle, Snapshot};
use crate::self_managed::{ArchiveLookup, NewMember, Participant, Restart, RestoreSource};

/// The directory with the member's files, and what a new member is created from.
pub(super) type Located = (PathBuf, Bootstrap);

/// Locates a member whose cluster an operator configures.
pub(super) async fn configured(startup: &Startup<'_>) -> Result<Located, StartError> {
    let Startup { config, dialler, directory, ports, .. } = *startup;
    record_initial_names(config);
    if let Some(files) = import::convert(config, directory, ports).await? {
        return Ok((files, Bootstrap::default()));
    }
    if config.member.force_new_cluster {
        return Err(StartError::Empty(format!(
            "--force-new-cluster keeps a member's data, but {} has none. Set --data-dir to the \
             surviving member's directory; or, to start empty, remove the flag",
            directory.path().display()
        )));
    }
    let mut config = config.clone();
    bootstrap::discover(&mut config).await?;
    record_initial_names(&config);
    let config = bootstrap::with_listed_urls(config).await?;
    let initial = if config.initial_cluster_state == ClusterState::Existing {
        bootstrap::join(&config, dialler).await?
    } else {
        let initial = bootstrap::found(&config)?;
        // A running peer may have written the archive.
        if !bootstrap::check_unknown(&initial, dialler).await? {
            let checked = ArchiveLookup::default().check_seed(Seed::Empty, &config).await;
            checked.map_err(StartError::Empty)?;
        }
        initial
    };
    Ok(create(directory.layout(), initial)?)
}

/// Locates a self-managed member. `restart` is why the previous instance has stopped.
pub(super) async fn self_managed(
    startup: &Startup<'_>,
    participant: &Participant,
    restart: Option<Restart>,
) -> Result<Located, StartError> {
    let Startup { config, dialler, directory, ports, .. } = *startup;
    let settings = config.self_managed.as_ref().expect("a participant has its settings");
    participant.reject_force("the member has just started; run the command again");
    // A member with data starts even if these files are broken, and reports them.
    let checked_files = participant.check_files().await;
    let must_set_aside = match &restart {
        Some(Restart::Removed(view)) => participant.wait_after_removal(dialler, view).await,
        Some(Restart::Abandoned(member)) => member.is_log_unused(),
        Some(Restart::Held(_) | Restart::Forced) | None => false,
    };
    let layout = directory.layout().clone();
    // Without a snapshot to restore, an unfinished restore is an operator's, and is reported.
    let is_own_restore = directory.contents() == Contents::Restoring && settings.restores();
    if must_set_aside {
        let is_unused = matches!(restart, Some(Restart::Abandoned(_)));
        let path = blocking::run_to_completion(move || layout.set_aside(is_unused)).await??;
        tracing::warn!(
            path = %path.display(),
            "set the data of the former member aside, and will start over"
        );
    } else if directory.contents() == Contents::Empty || is_own_restore {
        checked_files.map_err(StartError::File)?;
        blocking::run_to_completion(move || layout.clear_leftovers()).await??;
    } else if let Some(files) = import::convert(config, directory, ports).await? {
        let held = match restart {
            Some(Restart::Held(view)) => Some(view),
            Some(Restart::Forced) => None,
            _ => participant.view_if_new(&**layout.disk(), &files),
        };
        if let Some(view) = held
            && !participant.wait_before_opening(dialler, view).await
        {
            return Err(StartError::Lost);
        }
        return Ok((files, Bootstrap::default()));
    }
    let NewMember { bootstrap, snapshot } = participant.find_cluster(dialler).await;
    let layout = directory.layout().clone();
    let Some(source) = snapshot else {
        let is_founder = !bootstrap.founders.is_empty();
        if let Some(dir) = settings.restore_from.as_ref().filter(|_| is_founder) {
            tracing::warn!(path = %dir.display(), "found no snapshot; the new cluster is empty");
        } else if is_founder && settings.restores() {
            tracing::warn!("found nothing in the archive; the new cluster is empty");
        }
        return Ok(create(&layout, bootstrap)?);
    };
    ports.set_startup_step(match source {
        RestoreSource::File(_) => "restoring a snapshot",
        RestoreSource::Archive(_) => "restoring from the archive",
    });
    let bump_revision = settings.restore_bump_revision;
    let restore = move || restore_founder(&layout, bootstrap, source, bump_revision);
    blocking::run_to_completion(restore).await?.map_err(StartError::File)?;
    Ok((directory.layout().state(), Bootstrap::default()))
}

fn restore_founder(
    layout: &Layout,
    bootstrap: Bootstrap,
    source: RestoreSource,
    bump_revision: Option<u64>,
) -> Result<(), String> {
    match source {
        RestoreSource::File(file) => {
            let snapshot = Snapshot { file: file.clone(), bump_revision, skip_hash_check: false };
            let handle = RestoreHandle::default();
            restore::restore_into(layout, bootstrap, snapshot, &handle).map_err(|error| {
                let (file, error) = (file.display(), causes(&error));
                format!(
                    "cannot found the cluster from {file}: {error}. To use another snapshot, move \
                     this file away or change --cluster-restore-from"
                )
            })
        }
        RestoreSource::Archive(plan) => {
            let restored = restore::restore_plan(layout, &bootstrap, Arc::unwrap_or_clone(plan));
            restored.map(drop).map_err(|error| {
                format!("cannot found the cluster from the archive: {}", causes(&error))
            })
        }
    }
}

/// Rejects the data of another self-managed member. If it is a copy, two processes would vote with
/// one id. A name that no member has is accepted, so that members can be renamed.
#[expect(clippy::result_large_err, reason = "`StartError` is public, and a start fails once")]
pub(super) fn check_owner(config: &Config, member: &Handle) -> Result<(), StartError> {
    let (members, id) = (member.members(), member.status().member_id);
    let is_taken = members.iter().any(|other| other.name == config.name);
    match members.iter().find(|own| own.id == id && !own.name.is_empty()) {
        Some(own) if is_taken && own.name != config.name => Err(StartError::File(format!(
            "data directory {} belongs to the member {}, and this one is {}; mount the right \
             volume or correct --name, or empty the directory if it is a copy",
            config.data_dir.display(),
            own.name,
            config.name
        ))),
        _ => Ok(()),
    }
}

fn create(layout: &Layout, initial: Bootstrap) -> Result<Located, bootstrap::DirectoryError> {
    layout.create((!initial.founders.is_empty()).then_some(Origin::Empty))?;
    Ok((layout.state(), initial))
}

/// Lets log lines name the initial members, even those that have not started yet.
fn record_initial_names(config: &Config) {
    // A member with data does not need a valid initial cluster.
    let Ok(cluster) = InitialCluster::parse(&config.initial_cluster) else { return };
    for (name, urls) in cluster.iter() {
        names::record(bootstrap::member_id(urls, &config.initial_cluster_token), name);
    }
}
