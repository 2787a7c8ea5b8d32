//! The staging file that an import writes next to the store's file, and then renames over it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_btree::Tree;
use revd_disk::Disk;

use super::error::ImportError;
use crate::StoreOptions;
use crate::error::OpenError;

/// The tree that an import is writing.
#[derive(Debug)]
pub(super) struct StagingTree {
    disk: Arc<dyn Disk>,
    target: PathBuf,
    pub(super) tree: Tree,
    /// Bytes written since the last checkpoint, and their limit.
    unsaved: usize,
    unsaved_max: usize,
}

impl StagingTree {
    /// Creates an empty staging tree for a store at the absolute `path`.
    pub(super) fn create(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: &StoreOptions,
    ) -> Result<Self, ImportError> {
        clear(&*disk, path)?;
        let tree = Tree::create(Arc::clone(&disk), &staging_path(path), options.tree());
        Ok(Self::new(disk, path, tree.map_err(OpenError::from)?, options))
    }

    /// Opens the staging tree of an earlier import; `None` if there is nothing to resume.
    pub(super) fn reopen(
        disk: &Arc<dyn Disk>,
        path: &Path,
        options: &StoreOptions,
    ) -> Result<Option<Self>, ImportError> {
        let file = staging_path(path);
        if !disk.exists(&file)? {
            return Ok(None);
        }
        match Tree::open(Arc::clone(disk), &file, options.tree()) {
            Ok((tree, _)) => Ok(Some(Self::new(Arc::clone(disk), path, tree, options))),
            Err(error @ revd_btree::OpenError::Disk(_)) => Err(OpenError::from(error).into()),
            Err(_) => Ok(None),
        }
    }

    fn new(disk: Arc<dyn Disk>, path: &Path, tree: Tree, options: &StoreOptions) -> Self {
        let (target, unsaved_max) = (path.to_owned(), options.import_bytes);
        Self { disk, target, tree, unsaved: 0, unsaved_max }
    }

    /// Counts written bytes, and writes a checkpoint with `metadata` when they reach the limit.
    pub(super) fn record_write(
        &mut self,
        bytes: usize,
        metadata: impl FnOnce() -> Vec<u8>,
    ) -> Result<(), ImportError> {
        self.unsaved += bytes;
        if self.unsaved >= self.unsaved_max {
            self.save(&metadata())?;
            self.unsaved = 0;
        }
        Ok(())
    }

    /// Makes everything in the tree durable.
    pub(super) fn save(&mut self, metadata: &[u8]) -> Result<(), ImportError> {
        if let Some(checkpoint) = self.tree.checkpoint(metadata)? {
            let written = checkpoint.write()?;
            self.tree.finish_checkpoint(written);
        }
        Ok(())
    }

    /// Closes the tree, ready to be installed.
    pub(super) fn close(self) -> StagedFile {
        StagedFile { disk: self.disk, target: self.target }
    }
}

/// A complete and durable staging file.
#[derive(Debug)]
pub(super) struct StagedFile {
    disk: Arc<dyn Disk>,
    target: PathBuf,
}

impl StagedFile {
    /// Renames it over the store's file, atomically and durably.
    pub(super) fn install(self) -> Result<(), ImportError> {
        self.disk.rename(&staging_path(&self.target), &self.target)?;
        self.disk.sync_dir(self.target.parent().unwrap_or(Path::new("")))?;
        Ok(())
    }
}

/// Removes the staging files of an import for a store at `path`.
pub(super) fn clear(disk: &dyn Disk, path: &Path) -> Result<(), ImportError> {
    let file = staging_path(path);
    let mut temporary = file.clone().into_os_string();
    temporary.push(".new");
    for leftover in [file, PathBuf::from(temporary)] {
        if disk.exists(&leftover)? {
            disk.remove(&leftover)?;
        }
    }
    Ok(())
}

/// The path of the staging file for a store at `path`.
fn staging_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".import");
    PathBuf::from(name)
}
