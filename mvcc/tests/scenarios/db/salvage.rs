//! Salvages damaged stores.

use std::fs;

use revd_disk::BLOCK;
use revd_mvcc::Db;
use revd_mvcc::db::Error;

/// Key n is written at revision n.
const KEYS: std::ops::Range<i64> = 2..42;

fn value(n: i64) -> Vec<u8> {
    vec![n as u8; if n == 9 { 16_384 } else { 1_500 }]
}

#[test]
fn exactly_the_reported_keys_are_lost() {
    let dir = tempfile::tempdir().unwrap();
    let [from, to, tree] = ["from", "to", "from/tree"].map(|name| dir.path().join(name));
    let db = Db::open(dir.path().join("db")).unwrap();
    KEYS.for_each(|n| _ = db.put(n.to_string(), value(n)).unwrap());
    assert!(Db::salvage(dir.path().join("db"), &to).is_err(), "it is open");
    db.backup(&from).unwrap();
    let (intact, mut counts) = (fs::read(&tree).unwrap(), [0; 4]);
    for at in (0..intact.len()).step_by(BLOCK).filter(|at| intact[*at..][..BLOCK] != [0; BLOCK]) {
        let mut damaged = intact.clone();
        damaged[at..][..512].fill(0xee);
        fs::write(&tree, &damaged).unwrap();
        let salvaged = Db::salvage(&from, &to);
        assert!(fs::read(&tree).unwrap() == damaged, "the original has changed");
        let losses = match salvaged {
            Err(Error::Corrupt(_)) => {
                counts[3] += 1;
                damaged.clone_from(&intact);
                damaged[at + 40] ^= 1;
                fs::write(&tree, &damaged).unwrap();
                Db::salvage(&from, &to).expect("one wrong byte is corrected")
            }
            salvaged => salvaged.unwrap(),
        };
        let copy = Db::open(&to).unwrap();
        assert_eq!(copy.revision(), db.revision());
        // Of the revision before a lost last leaf, nothing says whether it had more records.
        let unknown = losses.revisions.first().filter(|it| *it.end() == KEYS.end - 1);
        for n in KEYS.filter(|n| unknown.is_none_or(|it| it.start() != n)) {
            let is_lost = losses.revisions.iter().any(|lost| lost.contains(&n))
                || losses.values.contains(&(n.to_string().into(), n));
            assert_eq!(
                copy.get(n.to_string()).unwrap(),
                (!is_lost).then(|| value(n).into()),
                "{n}: {losses}"
            );
        }
        counts[losses.revisions.len() + 2 * losses.values.len()] += 1;
        drop(copy);
        fs::remove_dir_all(&to).unwrap();
    }
    // Only the commit record is indispensable.
    assert!(matches!(counts, [(4..), (12..), 4, 1]), "{counts:?}");

    fs::write(&tree, &intact).unwrap();
    fs::remove_dir_all(from.join("wal")).unwrap();
    assert_eq!(Db::salvage(&from, &to).unwrap().after_revision, Some(KEYS.end - 1));
}

#[test]
fn each_error_advises_a_call_that_has_not_failed_yet() {
    let dir = tempfile::tempdir().unwrap();
    let [from, to, tree] = ["from", "to", "from/tree"].map(|name| dir.path().join(name));
    let errors = || {
        [Db::open(&from).err(), Db::repair(&from).err(), Db::salvage(&from, &to).err()]
            .map(|error| error.unwrap().to_string())
    };
    let db = Db::open(&from).unwrap();
    db.put("key", "value").unwrap();
    let [open, repair, salvage] = errors();
    assert!(open.contains("`Db::open_read_only`"), "{open}");
    // Without Linux's locks, a reader must wait for the writer too.
    let read = Db::open_read_only(&from).err().map(|error| error.to_string());
    for text in [repair, salvage].into_iter().chain(read) {
        assert!(text.ends_with("close the store first") && !text.contains("Db::"), "{text}");
    }
    db.close().unwrap();

    let truncate = || fs::File::options().write(true).open(&tree)?.set_len(3 * BLOCK as u64);
    for damage in [&truncate as &dyn Fn() -> _, &|| fs::remove_file(&tree)] {
        damage().unwrap();
        let texts = errors();
        let advised = |text| ["Db::repair", "Db::salvage"].map(|call| str::contains(text, call));
        let calls = texts.each_ref().map(|text| advised(text));
        assert_eq!(calls, [[true, true], [false, true], [false, false]], "{texts:#?}");
        assert!(texts.iter().all(|it| it.contains("from/tree") && it.contains("restore a backup")));
    }
}
