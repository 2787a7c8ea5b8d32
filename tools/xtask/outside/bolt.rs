//! An example application that `cargo xtask package` builds against the packaged revd-bolt. It
//! writes a bbolt file that etcd can read, and reads the file back.

use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::path::Path;

use revd_bolt::{Database, Layout};

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::args_os().nth(1).ok_or("usage: DIRECTORY")?;
    std::fs::create_dir_all(&dir)?;
    let path = Path::new(&dir).join("fruit.db");
    let fruit: Vec<_> = (0..10_000).map(|n| (format!("{n:05}"), format!("pear {n}"))).collect();

    // The first pass needs the lengths, the second one writes.
    let mut layout = Layout::new();
    layout.bucket(b"fruit");
    fruit.iter().for_each(|(key, value)| layout.record(key.as_bytes(), value.len()));
    let (mut writer, mut file) = (layout.finish(), File::create(&path)?);
    writer.bucket(b"fruit");
    for (key, value) in &fruit {
        writer.record(key.as_bytes(), value.as_bytes());
        if writer.ready() > 1 << 20 {
            file.write_all(&writer.take())?;
        }
    }
    writer.finish();
    file.write_all(&writer.take())?;
    file.sync_all()?;
    assert_eq!(file.metadata()?.len(), writer.len());

    let database = Database::open_path(&path)?;
    database.verify()?;
    let bucket = database.bucket(b"fruit")?.ok_or("it was written")?;
    let mut read = 0;
    for (record, (key, value)) in bucket.records().zip(&fruit) {
        let record = record?;
        assert_eq!((&record.key[..], &record.value[..]), (key.as_bytes(), value.as_bytes()));
        read += 1;
    }
    println!("{read} records in {}", path.display());
    Ok(())
}
