//! Copies a snapshot into a second store on the same disk, one step at a time, interleaved with the
//! simulation's other operations.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_mvcc::Store;
use revd_mvcc::store::{Export, Import, StoreOptions};

use crate::model::world;
use crate::support::model::{Mark, Model};
use crate::support::verify;

const COPY: &str = "copy";
const METADATA: &[u8] = b"of the model";

/// A copy in progress.
pub(crate) struct SnapshotCopy {
    disk: Arc<Sim>,
    export: Export,
    /// `None` only while the import is restarted.
    import: Option<Import>,
    /// The exported state.
    mark: Mark,
}

fn options() -> StoreOptions {
    // Save often, so that an interrupted import can resume.
    let mut options = world::options();
    options.import_bytes = 2_000;
    options
}

fn begin(disk: &Arc<Sim>) -> Option<Import> {
    Some(Import::begin(disk.clone(), Path::new(COPY), options()).unwrap())
}

impl SnapshotCopy {
    /// Starts a copy of the last published state, which is `mark`. Removes the files of an import
    /// that a power cut has interrupted.
    pub(crate) fn begin(store: &mut Store, disk: Sim, mark: Mark) -> Self {
        let disk = Arc::new(disk);
        Import::clear(&*disk, Path::new(COPY)).unwrap();
        // Two states may differ only in their table rows. The metadata distinguishes them.
        let export = store.export(METADATA).unwrap();
        assert_eq!((export.revision().0, export.compacted()), (mark.revision, mark.floor));
        Self { import: begin(&disk), disk, export, mark }
    }

    /// Copies the next chunk, of about `bytes` bytes. Returns false after the last one.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let chunk = self.export.next_chunk(bytes).unwrap();
        let import = self.import.as_mut().unwrap();
        if let Some(chunk) = &chunk {
            import.push(chunk).unwrap();
        }
        chunk.is_some()
    }

    /// Drops the unfinished import, and resumes from its saved position. Returns `None` if it has
    /// saved nothing, in which case the stream would have to restart.
    pub(crate) fn interrupt(mut self) -> Option<Self> {
        self.import = None;
        self.import = begin(&self.disk);
        let position = self.import.as_ref()?.position()?;
        self.export.resume(&position).unwrap();
        Some(self)
    }

    /// Installs the copy, and compares it with the exported state.
    pub(crate) fn compare(self, model: &Model, revisions: Vec<i64>) {
        let Self { disk, import, mark, .. } = self;
        import.unwrap().finish(METADATA).unwrap().install().unwrap();
        let (copy, _) = Store::open(disk.clone(), Path::new(COPY), options()).unwrap();
        assert_eq!(copy.checkpoint_metadata(), METADATA);
        verify::compare(&copy, model, &mark, revisions);
        drop(copy);
        disk.remove(Path::new(COPY)).unwrap();
    }
}
