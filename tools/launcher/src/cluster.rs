//! The members of one cluster.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Member, Process, ServerHandle, command};

/// The value of `--initial-cluster` that lists these members.
pub fn initial_cluster<'a, S: ServerHandle + 'a>(
    members: impl IntoIterator<Item = &'a Member<S>>,
) -> String {
    let entries = members.into_iter().map(|it| format!("{}={}", it.name, it.peer_url()));
    entries.collect::<Vec<_>>().join(",")
}

/// The members of a cluster, whether they run or not. They are addressed by index.
pub struct Cluster<S = Process> {
    /// The server that members run, unless they are started with another command.
    pub program: PathBuf,
    /// Flags for all members. They override those of a member.
    pub flags: Vec<String>,
    /// The initial members, and then those that were added.
    pub members: Vec<Member<S>>,
    /// The parent of the members' directories.
    base: PathBuf,
}

impl<S: ServerHandle> Cluster<S> {
    /// Configures the members `m0`, `m1` and so on, with temporary directories in `base`.
    ///
    /// # Errors
    /// As [`Member::temporary`].
    pub fn new(program: &Path, base: &Path, size: usize) -> Result<Self, String> {
        let members = (0..size).map(|n| Member::temporary(&format!("m{n}"), base));
        Ok(Self::with_members(program, base, members.collect::<Result<_, _>>()?))
    }

    /// A cluster with these initial members. `base` is for the directories of later members.
    pub fn with_members(program: &Path, base: &Path, members: Vec<Member<S>>) -> Self {
        let (program, base) = (program.to_owned(), base.to_owned());
        let mut cluster = Self { program, flags: Vec::new(), members, base };
        cluster.update_initial_cluster();
        cluster
    }

    /// Lists all members in each member's `--initial-cluster`, after a change of names or URLs.
    pub fn update_initial_cluster(&mut self) {
        let all = initial_cluster(&self.members);
        self.members.iter_mut().for_each(|member| member.initial_cluster.clone_from(&all));
    }

    /// Configures a member that joins the running cluster. The caller adds it through the API, and
    /// then to `members`.
    ///
    /// # Errors
    /// As [`Member::temporary`].
    pub fn next_member(&self) -> Result<Member<S>, String> {
        let mut member = Member::temporary(&format!("m{}", self.members.len()), &self.base)?;
        member.initial_cluster = initial_cluster(self.members.iter().chain([&member]));
        member.flags.push("--initial-cluster-state=existing".to_owned());
        Ok(member)
    }

    /// Starts the members that are down.
    ///
    /// # Errors
    /// As [`Member::start`].
    pub fn start_rest(&mut self) -> Result<(), String> {
        for n in 0..self.members.len() {
            if self.members[n].server.is_none() {
                self.start(n, &[])?;
            }
        }
        Ok(())
    }

    /// Starts a member. `more` overrides all other flags for this run.
    ///
    /// # Errors
    /// As [`Member::start`].
    pub fn start(&mut self, n: usize, more: &[&str]) -> Result<&mut S, String> {
        self.start_command(n, command(&self.program), more)
    }

    /// As [`Cluster::start`], with another program or a wrapper command.
    ///
    /// # Errors
    /// As [`Member::start`].
    pub fn start_command(
        &mut self,
        n: usize,
        command: Command,
        more: &[&str],
    ) -> Result<&mut S, String> {
        let flags = self.flags.iter().map(String::as_str).chain(more.iter().copied());
        self.members[n].start(command, &flags.collect::<Vec<_>>())
    }
}
