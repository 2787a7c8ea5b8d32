//! Determines the members of the cluster that a restore creates.

use revd_member::Bootstrap;

use super::RestoreError;
use crate::bootstrap;
use crate::config::{ClusterState, Config, SelfManaged};
use crate::self_managed::read_size;

/// Every member must be restored with the same list. Otherwise each is a cluster of its own.
pub(super) fn founders(config: &Config) -> Result<Bootstrap, RestoreError> {
    let restores = config.self_managed.as_ref().is_some_and(SelfManaged::restores);
    for (flag, is_set) in [
        (
            "--initial-cluster-state=existing",
            config.initial_cluster_state == ClusterState::Existing,
        ),
        ("--force-new-cluster", config.member.force_new_cluster),
        ("--cluster-restore-from and the flags that go with it", restores),
    ] {
        if is_set {
            tracing::warn!("ignoring {flag}: a restore creates a new cluster from its own backup");
        }
    }
    let mut config = config.clone();
    if let Some(settings) = config.self_managed.clone() {
        list_ordinals(&mut config, &settings).map_err(RestoreError::Members)?;
    } else if config.discovery.is_some() {
        let text = "a restore cannot use discovery; list all members in --initial-cluster";
        return Err(RestoreError::Members(text.to_owned()));
    }
    Ok(bootstrap::found(&bootstrap::with_listed_urls_blocking(config)?)?)
}

/// Replaces the initial cluster by the URLs of all ordinals.
fn list_ordinals(config: &mut Config, settings: &SelfManaged) -> Result<(), String> {
    let (size, name) = (read_size(settings)?, &config.name);
    let own = revd_replica::self_managed::ordinal(name).filter(|own| *own < size);
    let own = own.ok_or_else(|| {
        format!("{name} is not a member: ordinals start at 0, and the cluster size is {size}")
    })?;
    if size == 1 {
        return Ok(());
    }
    let url = settings.url_of(name).ok_or(
        "--cluster-peers is one DNS name, so the members' URLs are not known yet; instead of this \
         command, start all members with empty data directories and --cluster-restore-from",
    )?;
    let entry = |ordinal| {
        let name = if ordinal == own { name.clone() } else { format!("peer {ordinal}") };
        Some(format!("{name}={}", settings.url_at(ordinal)?))
    };
    config.initial_cluster = (0..size).filter_map(entry).collect::<Vec<_>>().join(",");
    config.initial_advertise_peer_urls = vec![url].into();
    Ok(())
}
