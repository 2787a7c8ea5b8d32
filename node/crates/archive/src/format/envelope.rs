//! Compresses, encrypts and checksums the content of one file.
//!
//! `file = magic:8 version:1 cipher:1 key_id:8 salt:16 length:4 body`

use std::io::Write;

use aws_lc_rs::aead::{Aad, Nonce};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Decompress, FlushDecompress, Status};

use super::keys::{Key, Keys};
use super::name::Id;
use crate::Error;
use crate::store::FILE_BYTES_MAX;

const MAGIC: &[u8] = b"revdarch";
const VERSION: u8 = 1;
const VERSION_AT: usize = MAGIC.len();
const CIPHER_AT: usize = VERSION_AT + 1;
const KEY_ID_AT: usize = CIPHER_AT + 1;
const SALT_AT: usize = KEY_ID_AT + 8;
const HEADER_BYTES: usize = SALT_AT + 16 + 4;

pub(super) fn id(file: &[u8]) -> Id {
    Id(*digest(&SHA256, file).as_ref().first_chunk().expect("the digest has 32 bytes"))
}

/// Each file has its own key.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Returns the file for the concatenation of `content`, and its id.
pub(super) fn seal(keys: &Keys, salt: [u8; 16], content: &[&[u8]]) -> (Bytes, Id) {
    let (key, len) = (keys.0.first(), content.iter().map(|piece| piece.len()).sum::<usize>());
    assert!(len < FILE_BYTES_MAX / 8 * 7, "{len} bytes do not fit into a file");
    let (flags, key_id) = ([VERSION, u8::from(key.is_some())], key.map_or([0; 8], Key::id));
    let header = [MAGIC, &flags, &key_id, &salt, &(len as u32).to_le_bytes()].concat();
    let mut encoder = DeflateEncoder::new(header, Compression::fast());
    let written = content.iter().try_for_each(|piece| encoder.write_all(piece));
    let mut file = written.and_then(|()| encoder.finish()).expect("writing to memory succeeds");
    if let Some(key) = key {
        let (header, body) = file.split_at_mut(HEADER_BYTES);
        let tag = key.for_file(header).seal_in_place_separate_tag(nonce(), Aad::empty(), body);
        file.extend_from_slice(tag.expect("the body is far below the cipher's limit").as_ref());
    }
    let id = id(&file);
    (file.into(), id)
}

/// Returns the content of the file `name`, whose id is verified.
pub(super) fn open(keys: &Keys, name: &str, file: Bytes) -> Result<Bytes, Error> {
    let unreadable = |why: String| Error::Unreadable { file: name.to_owned(), why };
    if file.len() < HEADER_BYTES || !file.starts_with(MAGIC) {
        return Err(Error::corrupt(name, "it has no valid header"));
    }
    let mut file = Vec::from(file);
    let (header, mut body) = file.split_at_mut(HEADER_BYTES);
    if let Some(key) = find_key(keys, header).map_err(unreadable)? {
        let opened = key.for_file(header).open_in_place(nonce(), Aad::empty(), body);
        body = opened.map_err(|_| Error::corrupt(name, "it fails authentication"))?;
    }
    let len = u32::from_le_bytes(*header.last_chunk().expect("the header is longer")) as usize;
    let mut content = Vec::with_capacity(len.min(FILE_BYTES_MAX));
    match Decompress::new(false).decompress_vec(body, &mut content, FlushDecompress::Finish) {
        Ok(Status::StreamEnd) if content.len() == len => Ok(content.into()),
        _ => Err(Error::corrupt(name, "it cannot be decompressed")),
    }
}

pub(super) fn is_encrypted(file: &[u8]) -> bool {
    file.get(CIPHER_AT) != Some(&0)
}

pub(super) fn is_encrypted_with(key: &Key, file: &[u8]) -> bool {
    file.get(KEY_ID_AT..SALT_AT) == Some(&key.id())
}

fn find_key<'k>(keys: &'k Keys, header: &[u8]) -> Result<Option<&'k Key>, String> {
    let key = keys.0.iter().find(|key| is_encrypted_with(key, header));
    let why = match (header[VERSION_AT], header[CIPHER_AT], keys.0.is_empty()) {
        (VERSION, 0, true) => return Ok(None),
        (VERSION, 1, false) if key.is_some() => return Ok(key),
        // Otherwise anyone who can write to the store could forge files.
        (VERSION, 0, false) => {
            "it is not encrypted; omit --archive-key-file, or use a new location to start \
             encrypting"
        }
        (VERSION, 1, true) => "it is encrypted; pass its key with --archive-key-file",
        (VERSION, 1, false) => "it is encrypted with another key; add that key to the key file",
        (version, cipher, _) => {
            return Err(format!("it has format {version} and cipher {cipher}; use a newer revd"));
        }
    };
    Err(why.to_owned())
}
