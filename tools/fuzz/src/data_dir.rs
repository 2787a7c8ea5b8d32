//! A simulated disk for the targets that import files.

use std::path::Path;
use std::sync::Arc;

use revd_bolt::Layout;
use revd_disk::{Access, Disk, File, Open, Sim};
use revd_raft::{Config, NodeId};
use revd_replica::{Identity, Member, Opened, Retention, Settings, recover};

/// The data directory of the imported member.
pub(crate) const DIR: &str = "data";

/// The buckets of a bbolt file with their records.
pub(crate) type Buckets = std::collections::BTreeMap<Vec<u8>, Records>;
pub(crate) type Records = std::collections::BTreeMap<Vec<u8>, Vec<u8>>;

pub(crate) fn new_disk() -> Arc<dyn Disk> {
    Arc::new(Sim::new(1))
}

/// Creates or replaces a file, and creates its directory.
pub(crate) fn write(disk: &Arc<dyn Disk>, path: &str, bytes: &[u8]) -> Arc<dyn File> {
    let path = Path::new(DIR).join(path);
    let written = || {
        disk.create_dir(path.parent().unwrap_or(&path))?;
        let file = disk.open(&path, Open::either(Access::Buffered))?;
        file.truncate(0)?;
        file.write_at(bytes, 0).map(|()| file)
    };
    written().expect("the simulated disk has no faults")
}

/// A bbolt file with a trailing hash, like an etcd snapshot.
pub(crate) fn bbolt_file(buckets: &Buckets) -> Vec<u8> {
    let mut layout = Layout::new();
    for (name, records) in buckets {
        layout.bucket(name);
        records.iter().for_each(|(key, value)| layout.record(key, value.len()));
    }
    let mut writer = layout.finish();
    for (name, records) in buckets {
        writer.bucket(name);
        records.iter().for_each(|(key, value)| writer.record(key, value));
    }
    writer.finish();
    writer.take()
}

/// Opens the imported member. The files are checksummed, but not yet trusted: this parses them
/// further, and may reject them.
pub(crate) fn open(disk: &Arc<dyn Disk>, identity: Identity) -> Option<Opened> {
    let settings = Settings {
        identity,
        founders: vec![Member { id: identity.member, ..Member::default() }],
        raft: Config::new(NodeId(identity.member)),
        log: revd_wal::Options::default(),
        store: revd_mvcc::Options::new(identity.owner()),
        retention: Retention::default(),
        seed: 1,
    };
    recover::open(Arc::clone(disk), Path::new(DIR), settings).ok()
}
