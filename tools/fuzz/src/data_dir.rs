//! Data directories on a simulated disk, for the fuzz targets that restore or import a member.

use std::path::Path;
use std::sync::Arc;

use revd_bolt::Layout;
use revd_disk::{Access, Disk, File, Open, Sim};
use revd_raft::{Config, NodeId, RaftInput};
use revd_replica::{
    Author, Caller, Command, DecodedEntry, Identity, Member, Opened, RequestId, Retention,
    Settings, recover,
};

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
        store: revd_mvcc::store::StoreOptions::new(identity.owner()),
        retention: Retention::default(),
        seed: 1,
        unix_ms: None,
    };
    recover::open(Arc::clone(disk), Path::new(DIR), settings).ok()
}

/// A new single-member cluster that has applied the commands.
pub(crate) fn member_after(commands: impl Iterator<Item = Command>) -> Opened {
    let identity = Identity { cluster: 1, member: 1 };
    let mut member = open(&new_disk(), identity).expect("an empty disk gives a new member");
    member.consensus.handle(RaftInput::Campaign).expect("the only voter may campaign");
    run_until_idle(&mut member).expect("the simulated disk has no faults");
    for command in commands {
        let (request, author) = (RequestId(0), Author::from(&Caller::Internal));
        let data = command.encode(request, &author);
        member.consensus.submit(data, DecodedEntry { request, author, command }).expect("it leads");
        run_until_idle(&mut member).expect("the simulated disk has no faults");
    }
    member
}

fn run_until_idle(member: &mut Opened) -> Result<(), Box<dyn std::error::Error>> {
    let Opened { consensus, machine, .. } = member;
    loop {
        let output = consensus.take_output();
        if output.persist.is_none() && output.committed.is_empty() {
            return Ok(());
        }
        if let Some(persist) = output.persist {
            consensus.done(persist.run()?)?;
        }
        if !output.committed.is_empty() {
            let application = machine.apply_entries(output.committed, &|_| true)?;
            consensus.applied(machine.applied().index, application.reconfigured)?;
        }
    }
}
