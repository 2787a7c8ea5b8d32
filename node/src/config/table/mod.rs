//! The table of supported options: etcd's flags, and a few of revd's own.
//!
//! `revd --help` and `docs/reference/flags.md` are generated from it. After a change, update that
//! page with `UPDATE_DOCS=1 cargo test -p revd --lib flags_page`.

mod cluster;
mod member;
mod operations;
mod tls;

use super::options::{OptionSpec, option};
use super::value::Kind;

type Field = super::options::Field<revd_server::Config>;

/// All supported options, in the order of the `--check-config` report.
pub(crate) fn options() -> impl Iterator<Item = &'static OptionSpec> {
    [member::OPTIONS, cluster::OPTIONS, tls::OPTIONS, operations::OPTIONS].into_iter().flatten()
}

/// Whether a reload adopts the option with this name.
pub(crate) fn is_reloaded(name: &str) -> bool {
    options().any(|option| option.name == name && option.is_reloaded)
}
