//! Writes the `revctl` commands of a remedy, so that they work where doctor has run.

use super::{Cluster, Member};
use revd_net::fields::shell::shell_word;

/// How the reader of a report reaches the cluster.
#[derive(Clone, Debug, Default)]
pub struct Invocation {
    /// The flags for TLS and the login, quoted for a shell, each after a space.
    pub flags: String,
    /// Whether `revctl` finds the cluster without `--endpoints`.
    pub knows_endpoints: bool,
    /// Whether `ETCDCTL_ENDPOINTS` is set. It is an error to add `--endpoints` then.
    pub has_endpoints_variable: bool,
}

impl Cluster {
    /// A command for the whole cluster, in backticks.
    pub(super) fn revctl(&self, arguments: &str) -> String {
        match self.invocation.knows_endpoints {
            true => format!("`revctl {arguments}{}`", self.invocation.flags),
            false => self.revctl_at(self.responding_voters(), arguments),
        }
    }

    /// A command for these members, which must not be empty.
    pub(super) fn revctl_at<'a>(
        &self,
        members: impl IntoIterator<Item = &'a Member>,
        arguments: &str,
    ) -> String {
        let urls = Vec::from_iter(members.into_iter().map(|member| member.url.as_str()));
        let (urls, flags) = (shell_word(urls.join(",").as_bytes()), &self.invocation.flags);
        match self.invocation.has_endpoints_variable {
            true => format!("`ETCDCTL_ENDPOINTS={urls} revctl {arguments}{flags}`"),
            false => format!("`revctl {arguments} --endpoints {urls}{flags}`"),
        }
    }

    /// The command that saves a member's data. The time in the name keeps other backups intact.
    pub(super) fn snapshot_command(&self, member: &Member) -> String {
        let name = format!("snapshot-{}-{:x}.db", self.now, member.id().unwrap_or(0));
        self.revctl_at([member], &format!("snapshot save {name}"))
    }

    pub(super) fn responding_voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.responds() && !member.is_learner())
    }
}
