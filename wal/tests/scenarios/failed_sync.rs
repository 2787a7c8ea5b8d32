//! A batch whose sync has failed may be readable although it is not durable.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Effect, Fault, Operation, Sim};
use revd_wal::{Options, Wal};

#[test]
fn opening_makes_the_last_batch_durable_at_every_length_near_the_synchronous_limit() {
    let mut failed_syncs = 0;
    for kib in [54, 58, 62, 66] {
        for seed in 0..8 {
            let disk = Sim::new(seed);
            let mut options = Options::default();
            options.segment_bytes = 1 << 20;
            let open =
                || Wal::open(Arc::new(disk.clone()), Path::new("wal"), options.clone()).unwrap().0;
            open().append(1, &["first"]).unwrap();
            // With old bytes in the segment, each write ends with a block of zeros.
            disk.overwrite(Path::new("wal/0000000000000001.wal"), 200 << 10, b"old").unwrap();

            let (wal, entry) = (open(), vec![7; kib << 10]);
            disk.inject(Fault::new(Operation::Sync, Effect::Io));
            failed_syncs += u32::from(wal.append(2, &[&entry]).is_err());
            disk.heal();
            drop(wal);

            assert_eq!(open().bounds(), (1, 2));
            disk.crash(seed);
            assert_eq!(open().bounds(), (1, 2), "{kib} KiB, seed {seed}");
        }
    }
    assert_eq!(failed_syncs, 16, "the two longer batches need a sync");
}
