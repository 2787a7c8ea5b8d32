//! Compresses the files in `assets`, and writes the table that embeds them.

use std::io::{self, Write};
use std::path::PathBuf;
use std::{env, fs};

use flate2::Compression;
use flate2::write::GzEncoder;

const TYPES: [(&str, &str); 5] = [
    ("html", "text/html; charset=utf-8"),
    ("css", "text/css; charset=utf-8"),
    ("js", "text/javascript; charset=utf-8"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=assets");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let files = fs::read_dir("assets")?.map(|entry| Ok(entry?.path()));
    let (mut files, mut rows) = (files.collect::<io::Result<Vec<_>>>()?, String::new());
    files.sort();
    for (number, file) in files.iter().enumerate() {
        let extension = file.extension().unwrap_or_default();
        let Some((_, kind)) = TYPES.iter().find(|it| it.0 == extension) else { continue };
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&fs::read(file)?)?;
        fs::write(out.join(format!("{number}.gz")), encoder.finish()?)?;
        let path = &file.to_string_lossy()["assets".len()..];
        rows += &format!("({path:?}, {kind:?}, include_bytes!(\"{number}.gz\")),\n");
    }
    fs::write(out.join("assets.rs"), format!("&[{rows}]"))
}
