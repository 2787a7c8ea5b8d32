//! The three programs that the binary acts as, and their command trees.

use std::ffi::OsString;
use std::path::Path;

use clap::{Command, CommandFactory};

use super::{Cli, builtin};
use crate::commands::offline;

/// The commands of etcdctl 3.7.
const ETCDCTL_COMMANDS: &str = "alarm auth check compaction completion defrag del downgrade elect \
    endpoint get help lease lock make-mirror member move-leader options put role snapshot txn user \
    version watch";

/// The commands of etcdutl 3.7.
const ETCDUTL_COMMANDS: &str = "completion defrag hashkv help migrate snapshot version";

const ABOUT: &str = "A command line for revd and etcd, compatible with etcdctl and etcdutl";

const EXAMPLES: &str = "\
Examples:
  revctl put greeting hello
  revctl --endpoints https://10.0.0.1:2379 --cacert ca.crt --user ada get greeting
  revctl help member add

A command can be shortened to a unique prefix. Each global option can also be set with a variable, \
such as ETCDCTL_DIAL_TIMEOUT for --dial-timeout.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tool {
    Revctl,
    Etcdctl,
    Etcdutl,
}

impl Tool {
    /// The tool that the program's file name selects.
    pub(super) fn named(program: Option<&OsString>) -> Self {
        let is_named = |tool: &Self| program.is_some_and(|it| Path::new(it).ends_with(tool.name()));
        [Self::Etcdctl, Self::Etcdutl].into_iter().find(is_named).unwrap_or(Self::Revctl)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Revctl => "revctl",
            Self::Etcdctl => "etcdctl",
            Self::Etcdutl => "etcdutl",
        }
    }

    /// All commands and flags, in clap's syntax for flags.
    pub(super) fn tree(self) -> Command {
        let online = || Cli::command().about(ABOUT).long_about(None).after_help(EXAMPLES);
        let tree = if self == Self::Etcdutl { offline::etcdutl_tree() } else { online() };
        self.configure(tree).subcommands(builtin::commands(self))
    }

    /// The global flags of `tree` with only this one of its commands. clap copies the global flags
    /// to every command, which would take a quarter of the time of a `get`.
    pub(super) fn narrow(self, tree: Command, name: Option<&String>) -> Command {
        let Some(command) = name.and_then(|name| tree.find_subcommand(name)) else { return tree };
        let root = Command::new(self.name()).args(tree.get_arguments());
        self.configure(root).subcommand(command.clone())
    }

    fn configure(self, root: Command) -> Command {
        let root =
            if self == Self::Revctl { root.version(env!("CARGO_PKG_VERSION")) } else { root };
        let root = root.name(self.name()).bin_name(self.name()).disable_help_subcommand(true);
        root.max_term_width(100)
    }

    /// Whether etcd's own tool has the command at this path, which must exist in the tree.
    pub(super) fn is_original(self, path: &[impl AsRef<str>]) -> bool {
        let (commands, snapshot_commands) = match self {
            Self::Revctl | Self::Etcdctl => (ETCDCTL_COMMANDS, "save"),
            Self::Etcdutl => (ETCDUTL_COMMANDS, "restore status"),
        };
        let has = |list: &str, name: &str| list.split(' ').any(|known| known == name);
        match path {
            [] => true,
            // No other group has additional subcommands.
            [group, name] if group.as_ref() == "snapshot" => has(snapshot_commands, name.as_ref()),
            [first, ..] => has(commands, first.as_ref()),
        }
    }
}
