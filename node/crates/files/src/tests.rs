use std::io::{self, BufRead, Cursor, Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use crate::{Reader, Writer, is_plain_file, read_bytes, read_text, unsupported_compression};

const TEXT: &str = "a: é😀\r\nb\n";

fn text_of(bytes: Vec<u8>) -> io::Result<String> {
    io::read_to_string(Reader::new(Cursor::new(bytes))?.text()?)
}

fn save(path: &Path, bytes: &[u8]) -> Vec<u8> {
    let mut writer = Writer::create(path).unwrap();
    writer.write_all(bytes).unwrap();
    writer.finish().unwrap();
    std::fs::read(path).unwrap()
}

fn path_of(pipe: &impl AsRawFd) -> PathBuf {
    format!("/dev/fd/{}", pipe.as_raw_fd()).into()
}

#[test]
fn every_encoding_gives_the_same_text() {
    let marked = format!("\u{feff}{TEXT}");
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let utf16 = |text: &str| text_of(text.encode_utf16().flat_map(unit).collect());
        assert_eq!(utf16(&marked).unwrap(), TEXT);
        assert!(utf16(TEXT).unwrap_err().to_string().contains("UTF-16 without a byte order mark"));
    }
    assert_eq!(text_of(marked.into()).unwrap(), TEXT);
    for text in [TEXT, "", "1", "😀"] {
        assert_eq!(text_of(text.into()).unwrap(), text);
    }
}

#[test]
fn the_extension_selects_a_compression_that_the_reader_recognizes() {
    let dir = tempfile::tempdir().unwrap();
    for (name, signature) in [("a.gz", &b"\x1f\x8b"[..]), ("a.ZST", b"\x28\xb5"), ("a.xz", b"a:")] {
        let path = dir.path().join(name);
        let stored = save(&path, TEXT.as_bytes());
        assert!(stored.starts_with(signature), "{name}");
        assert_eq!(text_of(stored.repeat(2)).unwrap(), TEXT.repeat(2), "{name}");
        assert_eq!(*read_bytes(&path, 1024).unwrap(), stored);
        assert_eq!(is_plain_file(&path).unwrap(), unsupported_compression(&path).is_some());
    }
    let error = text_of(b"\xfd7zXZ\0rest".into()).unwrap_err();
    assert!(error.to_string().contains("not with gzip or zstd"));
    let skippable_frame = b"\x50\x2a\x4d\x18\x04\0\0\0size".to_vec();
    let frame = save(&dir.path().join("a.zst"), TEXT.as_bytes());
    assert_eq!(text_of([skippable_frame, frame].concat()).unwrap(), TEXT);
}

#[test]
fn every_truncation_of_a_compressed_file_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["a.gz", "a.zst"] {
        let stored = save(&dir.path().join(name), TEXT.repeat(50).as_bytes());
        for length in 4..stored.len() {
            let error = text_of(stored[..length].into()).unwrap_err().to_string();
            assert!(error.contains("truncated or corrupt"), "{name} at {length}: {error}");
        }
    }
}

#[test]
fn a_small_file_is_limited_and_not_decompressed() {
    let dir = tempfile::tempdir().unwrap();
    let error_of = |path: &Path| read_text(path, 1024).unwrap_err().to_string();
    save(&dir.path().join("a.gz"), TEXT.as_bytes());
    assert_eq!(error_of(&dir.path().join("a.gz")), "it is compressed; decompress it");
    assert_eq!(error_of(Path::new("/dev/zero")), "it is longer than 1 KiB");
}

#[test]
fn a_pipe_is_written_directly_and_can_be_read_repeatedly() {
    let (reader, writer) = io::pipe().unwrap();
    let mut output = Writer::create_new(&path_of(&writer)).unwrap();
    output.write_all(b"secret").unwrap();
    output.finish().unwrap();
    drop(writer);
    assert!(!is_plain_file(&path_of(&reader)).unwrap());
    for _ in 0..2 {
        assert_eq!(**read_text(&path_of(&reader), 1024).unwrap(), *b"secret");
    }
}

#[test]
fn a_line_is_returned_while_its_pipe_stays_open() {
    for line in [&b"\n"[..], b"\xff\xfe\n\0"] {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(line).unwrap();
        let mut lines = Reader::open_exact(&path_of(&reader)).unwrap().text().unwrap().lines();
        assert_eq!(lines.next().unwrap().unwrap(), "");
    }
}

#[test]
fn a_signature_may_arrive_in_pieces() {
    let pieces = Cursor::new(b"\xef").chain(&b"\xbb"[..]).chain(&b"\xbftext"[..]);
    assert_eq!(io::read_to_string(Reader::new(pieces).unwrap().text().unwrap()).unwrap(), "text");
}

#[test]
fn an_unfinished_output_leaves_the_directory_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    let mut late = Writer::create_new(&path).unwrap();
    late.write_all(b"late").unwrap();
    std::fs::write(&path, "old").unwrap();
    assert!(late.finish().is_err());
    assert!(Writer::create_new(&path).is_err() && Writer::create(dir.path()).is_err());
    Writer::create(&path).unwrap().write_all(b"new").unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), b"old");
    assert_eq!(dir.path().read_dir().unwrap().count(), 1);
}
