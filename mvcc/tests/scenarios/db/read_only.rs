//! A read-only handle follows the writer.

use revd_disk::Sim;
use revd_mvcc::{Options, ReadOnlyDb, Retention};
use revd_sim::Chance;

use super::{list, open};

#[test]
fn a_refresh_gives_the_state_and_the_history_of_the_writer() {
    let (disk, mut rng) = (Sim::new(1), Chance::new(1));
    let options = Options::default().retention(Retention::Manual).tests_images();
    let mut db = open(&disk, options.clone());
    let mut reader = ReadOnlyDb::open_with("/db", Options::default().disk(disk.clone())).unwrap();
    for step in 0..1_000_u32 {
        let key = [b'a' + rng.below(6) as u8];
        match rng.below(20) {
            0 => db.compact(db.revision() - rng.below(3) as i64).unwrap(),
            1 => db.maintain().unwrap(),
            2 => db = db.close().map(|()| open(&disk, options.clone())).unwrap(),
            3..8 => _ = db.delete(key).unwrap(),
            8..15 => _ = db.put(key, step.to_string()).unwrap(),
            _ => {
                let (before, listed) = (reader.snapshot(), list(reader.iter()));
                reader.refresh().unwrap();
                assert_eq!(
                    (reader.revision(), reader.key_count()),
                    (db.revision(), db.key_count())
                );
                for revision in db.oldest_revision()..=db.revision() {
                    let [found, expected] = [reader.at(revision), db.snapshot_at(revision)];
                    assert_eq!(
                        list(found.unwrap().iter()),
                        list(expected.unwrap().iter()),
                        "{step}"
                    );
                }
                assert!(reader.at(db.oldest_revision() - 1).is_err());
                assert_eq!(list(before.iter()), listed);
            }
        }
    }
}
