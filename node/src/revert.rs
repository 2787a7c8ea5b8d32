//! The texts of `revd revert-to-etcd`. This module belongs to the binary.

use std::path::Path;

/// The first word of the command line.
pub(crate) const NAME: &str = "revert-to-etcd";

/// What `revd revert-to-etcd --help` prints.
pub(crate) const HELP: &str = "\
Puts back the files that etcd had when revd converted its data directory.

Usage: revd revert-to-etcd --data-dir DIR [--wal-dir DIR]

All writes since the move to revd are dropped. To keep them, run `etcdctl snapshot save` against
revd and `etcdutl snapshot restore` instead.

Stop all members, run this on each, then start etcd on each. revd's files are kept in
member/revd-before-revert. The command reads the same flags, variables and file as the server.
";

/// What the command prints on success. `kept` is the directory with revd's state.
pub(crate) fn report(data_dir: &Path, kept: Option<&Path>) -> String {
    let data_dir = data_dir.display();
    let Some(kept) = kept else {
        return format!("etcd's files are already in place in {data_dir}.\n");
    };
    format!(
        "etcd's files are back in {data_dir}. All writes since the move to revd are dropped.\n\
         revd's files are kept in {}.\n",
        kept.display()
    )
}
