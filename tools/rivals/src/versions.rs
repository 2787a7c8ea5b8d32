//! The versions of the rivals that this binary is linked with.

use std::path::Path;

use crate::Result;
use crate::engines::rocksdb_version;

/// The version of a column's engine; `None` if it is not a rival. `scratch` is for temporary files.
///
/// # Errors
///
/// RocksDB fails.
pub(crate) fn of(engine: &str, scratch: &Path) -> Result<Option<String>> {
    Ok(match engine {
        "rocksdb" | "rocksdb-blob" => Some(rocksdb_version(scratch)?),
        "lmdb" | "lmdb-append" => {
            let heed::LmdbVersion { major, minor, patch, .. } = heed::lmdb_version();
            Some(format!("{major}.{minor}.{patch}"))
        }
        "raft-rs" => of_crate("raft"),
        name => of_crate(name),
    })
}

/// Cargo updates the lock file before it compiles this one.
fn of_crate(name: &str) -> Option<String> {
    let start = format!("\nname = \"{name}\"\nversion = \"");
    let (_, rest) = include_str!("../Cargo.lock").split_once(&start)?;
    Some(rest.split_once('"')?.0.to_owned())
}

#[cfg(test)]
mod tests {
    use crate::engines::{LOGS, MAPS, STORES};
    use crate::raft::CLUSTERS;

    #[test]
    fn each_rival_has_a_version() {
        let dir = tempfile::tempdir().unwrap();
        let names = (MAPS.iter().map(|it| it.0).chain(STORES.iter().map(|it| it.name)))
            .chain(LOGS.iter().map(|it| it.name).chain(CLUSTERS.iter().map(|it| it.name)));
        for name in names.filter(|name| !name.starts_with("floor") && !name.starts_with("revd")) {
            let version = super::of(name, dir.path()).unwrap().expect(name);
            assert!(version.split('.').take(2).all(|it| it.parse::<u32>().is_ok()), "{version}");
        }
    }
}
