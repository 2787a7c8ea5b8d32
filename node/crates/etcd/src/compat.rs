//! Former names of public items, kept so that existing code compiles.

#![allow(deprecated)]

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;

use crate::{Directory, Error, ImportReport, Progress};

/// The former name of [`ImportReport`].
#[doc(hidden)]
#[deprecated(note = "renamed to `ImportReport`")]
pub type Taken = ImportReport;

/// The former name of [`import`](crate::import).
///
/// # Errors
/// As for that function.
#[doc(hidden)]
#[deprecated(note = "renamed to `import`")]
pub fn take_over(
    disk: &Arc<dyn Disk>,
    from: &Directory,
    dir: &Path,
    progress: &mut dyn FnMut(Progress),
) -> Result<ImportReport, Error> {
    crate::import(disk, from, dir, progress)
}

/// The former name of [`has_changed_since_import`](crate::has_changed_since_import).
///
/// # Errors
/// As for that function.
#[doc(hidden)]
#[deprecated(note = "renamed to `has_changed_since_import`")]
pub fn has_gone_on(disk: &Arc<dyn Disk>, from: &Directory, dir: &Path) -> Result<bool, Error> {
    crate::has_changed_since_import(disk, from, dir)
}

#[doc(hidden)]
#[deprecated(note = "use `visit_log`")]
pub fn read_log(
    disk: &Arc<dyn Disk>,
    from: &Directory,
    visit: &mut dyn FnMut(revd_raft::Position, Option<revd_replica::Command>),
) -> Result<(), Error> {
    crate::visit_log(disk, from, &mut |at, command| visit(at, command.map(Into::into)))
}

pub(crate) mod follow {
    #[deprecated(note = "renamed to `Replicator`")]
    pub type Follower = crate::follow::Replicator;
}
