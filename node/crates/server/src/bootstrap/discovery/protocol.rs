//! The registration protocol that v2 and v3 discovery share.
//!
//! The operator stores the size N of the new cluster in advance. Each new member registers
//! `name=url,name=url` under its member id, and waits until there are N registrations. The first N
//! form the cluster, so all members compute the same list. A later member fails with
//! [`DiscoveryError::Full`].

use std::time::Duration;

use revd_net::backoff::Backoff;

use super::DiscoveryError;
use crate::bootstrap::member_id;
use crate::config::{Config, InitialCluster};

/// The minimum time between two reads of the registrations.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The backoff between retries of a failed request.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(256));

/// The store in which new members register. Its methods retry transient failures indefinitely.
pub(super) trait DiscoveryBackend {
    /// The size of the new cluster.
    async fn size(&self) -> Result<usize, DiscoveryError>;

    /// All registrations, oldest first.
    async fn members(&mut self) -> Result<Vec<Registration>, DiscoveryError>;

    /// Registers this member.
    /// did not return. Takes at least [`POLL_INTERVAL`].
    async fn register(&mut self, own: &Registration) -> Result<(), DiscoveryError>;

    /// Waits until there may be more entries than [`DiscoveryBackend::members`] has found last.
    /// This takes at least [`POLL_INTERVAL`].
    async fn changed(&self);
}

/// One member's registration.
/// members of the new cluster must pass the same `token`.
///
/// # Errors
/// [`DiscoveryError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registration {
    pub(super) id: String,
    pub(super) entry: String,
}

/// Registers this member at `backend`, and waits for the others. Returns the initial cluster.
/// `token` is what all members of the new cluster share.
///
/// # Errors
/// [`DiscoveryError`].
pub(super) async fn register_and_wait(
    mut backend: impl DiscoveryBackend,
    config: &Config,
    token: &str,
) -> Result<String, DiscoveryError> {
    let urls = &config.initial_advertise_peer_urls;
    let entry: Vec<String> = urls.iter().map(|url| format!("{}={url}", config.name)).collect();
    let own = Registration { id: format!("{:x}", member_id(urls, token)), entry: entry.join(",") };
    let size = backend.size().await?;
    check_not_full(&backend.members().await?, &own, size)?;
    backend.register(&own).await?;
    let mut logged = 0;
    loop {
        let members = backend.members().await?;
        check_not_full(&members, &own, size)?;
        if members.len() >= size {
            return cluster(&members[..size]);
        }
        if members.len() != logged {
            logged = members.len();
            tracing::info!(size, found = logged, "waiting for other members to be discovered");
        }
        backend.changed().await;
    }
}

/// Parses the cluster size that was read from `key`.
pub(super) fn size(key: String, found: Option<&str>) -> Result<usize, DiscoveryError> {
    let Some(found) = found else { return Err(DiscoveryError::NoSize(key)) };
    match found.trim().parse() {
        Ok(size) if size > 0 => Ok(size),
        _ => Err(DiscoveryError::BadSize { key, found: found.to_owned() }),
    }
}

/// Fails if the cluster is full without this member.
fn check_not_full(
    members: &[Registration],
    own: &Registration,
    size: usize,
) -> Result<(), DiscoveryError> {
    let found = members.iter().position(|member| member.id == own.id);
    // A member that registers now comes after all others.
    if found.unwrap_or(members.len()) >= size {
        return Err(DiscoveryError::Full);
    }
    Ok(())
}

/// Joins the registrations into a value for `--initial-cluster`.
fn cluster(members: &[Registration]) -> Result<String, DiscoveryError> {
    let entries: Vec<&str> = members.iter().map(|member| member.entry.as_str()).collect();
    let text = entries.join(",");
    let parsed = InitialCluster::parse(&text)
        .map_err(|error| DiscoveryError::Malformed(error.to_string()))?;
    if parsed.iter().count() != members.len() {
        return Err(DiscoveryError::DuplicateName(text));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registration(names: &[&str]) -> Vec<Registration> {
        let one = |name: &&str| Registration {
            id: (*name).to_owned(),
            entry: format!("{name}=http://{name}:1"),
        };
        names.iter().map(one).collect()
    }

    #[test]
    fn the_first_members_to_register_form_the_cluster() {
        let all = registration(&["a", "b", "c"]);
        let [_, b, c] = &all[..] else { panic!("three members") };
        assert_eq!(check_not_full(&all[..2], b, 2), Ok(()));
        assert_eq!(check_not_full(&all[..2], c, 3), Ok(()));
        assert_eq!(check_not_full(&all[..2], c, 2), Err(DiscoveryError::Full));
        assert_eq!(check_not_full(&all, c, 2), Err(DiscoveryError::Full));
        assert_eq!(cluster(&all[..2]).as_deref(), Ok("a=http://a:1,b=http://b:1"));
    }

    #[test]
    fn duplicate_names_and_malformed_entries_are_rejected() {
        let mut members = registration(&["a", "b"]);
        members[1].entry = "a=http://b:1".to_owned();
        let text = "a=http://a:1,a=http://b:1".to_owned();
        assert_eq!(cluster(&members), Err(DiscoveryError::DuplicateName(text)));
        members[1].entry = "b".to_owned();
        assert!(matches!(cluster(&members), Err(DiscoveryError::Malformed(_))));
    }
}
