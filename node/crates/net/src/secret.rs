//! Reads files that hold a password or another short secret.

use std::io;
use std::path::Path;

use zeroize::Zeroizing;

/// Stops a mistaken path, such as that of a device, from exhausting the memory.
const FILE_BYTES_MAX: usize = 64 << 10;

/// Reads a secret, without the byte order mark and the final line breaks that editors add. Spaces
/// are part of it, and it may be empty. It may be random bytes, so it is not decoded.
///
/// # Errors
/// The file cannot be read, or is longer than 64 KiB.
pub fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let bytes = revd_files::read_bytes(path, FILE_BYTES_MAX)?;
    let secret = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    Ok(Zeroizing::new(without_line_breaks(secret).to_vec()))
}

/// Like [`read`], for a secret that must be text. The file may be UTF-16.
///
/// # Errors
/// As [`read`], or the file is not text.
pub fn read_password(path: &Path) -> io::Result<String> {
    let bytes = revd_files::read_text(path, FILE_BYTES_MAX)?;
    let text = str::from_utf8(without_line_breaks(&bytes));
    text.map(str::to_owned).map_err(|_| io::Error::other("it is not UTF-8"))
}

fn without_line_breaks(mut secret: &[u8]) -> &[u8] {
    while let [rest @ .., b'\r' | b'\n'] = secret {
        secret = rest;
    }
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_without_what_editors_add() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let saved = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            file.path()
        };
        assert_eq!(*read(saved(b"\xef\xbb\xbf a\xff \r\n\n")).unwrap(), b" a\xff ");
        assert_eq!(read(saved(&[7; FILE_BYTES_MAX])).unwrap().len(), FILE_BYTES_MAX);
        assert!(read(saved(&[7; FILE_BYTES_MAX + 1])).is_err());
        assert_eq!(read_password(saved(b"\n")).unwrap(), "");
        assert!(read_password(saved(b"\xff")).is_err());
    }
}
