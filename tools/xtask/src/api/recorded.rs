//! The public API of each release, as compressed JSON in `tools/xtask/api`.
//!
//! Signatures contain the definition paths of the standard library, so a file is valid only for the
//! toolchain that wrote it.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use super::Result;
use super::surface::{Entry, Surface};
use crate::release;

pub(super) fn save(root: &Path, version: &str, api: Surface) -> Result<()> {
    let entries = Vec::from_iter(api.entries.into_iter().map(|(key, entry)| {
        let Entry { parent, signature, properties, bounds, members } = entry;
        (key, parent, signature, properties, bounds, members)
    }));
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(&serde_json::to_vec(&(toolchain()?, api.definitions, entries))?)?;
    Ok(fs::write(path(root, version), encoder.finish()?)?)
}

/// `None` if the release is not recorded for this toolchain.
pub(super) fn load(root: &Path, version: &str) -> Result<Option<Surface>> {
    let path = path(root, version);
    if !path.exists() {
        return Ok(None);
    }
    let json = File::open(&path).and_then(|file| std::io::read_to_string(GzDecoder::new(file)));
    let (written_by, definitions, entries): (String, _, Vec<_>) = json
        .and_then(|json| Ok(serde_json::from_str(&json)?))
        .map_err(|error| format!("cannot read {}: {error}; restore it from Git", path.display()))?;
    let entries =
        entries.into_iter().map(|(key, parent, signature, properties, bounds, members)| {
            (key, Entry { parent, signature, properties, bounds, members })
        });
    let api = Surface { entries: entries.collect(), definitions, ..Surface::default() };
    Ok((written_by == toolchain()?).then_some(api))
}

fn path(root: &Path, version: &str) -> PathBuf {
    root.join(format!("tools/xtask/api/{version}.json.gz"))
}

fn toolchain() -> Result<String> {
    release::output(Command::new("rustc").arg("--version"))
}
