//! The key file, and the keys that are derived from it.

use std::fmt;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::hmac;
use base64::Engine;
use zeroize::Zeroizing;

use crate::Error;

const KEY_BYTES: usize = 32;
const FILE_BYTES_MAX: usize = 64 << 10;

/// Encryption keys. The first encrypts new files, and all of them decrypt.
#[derive(Default)]
pub struct Keys(pub(super) Vec<Key>);

pub(super) struct Key(hmac::Key);

impl Key {
    /// Identifies the key without revealing it.
    pub(super) fn id(&self) -> [u8; 8] {
        *hmac::sign(&self.0, b"id").as_ref().first_chunk().expect("the tag has 32 bytes")
    }

    /// The key for the one file with this header, which contains a random salt.
    pub(super) fn for_file(&self, header: &[u8]) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.0, header).as_ref());
        LessSafeKey::new(key.expect("the tag has the length of a key"))
    }
}

impl Keys {
    /// Parses one key of 32 bytes per line, in hexadecimal or Base64. `#` starts a comment.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no key, or a line is not one.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let invalid =
            |why| Error::Invalid(format!("{why}; create one with `openssl rand -hex 32`"));
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.is_empty() {
                continue;
            }
            let Some(key) = decode(line).map(Zeroizing::new).filter(|key| key.len() == KEY_BYTES)
            else {
                let why =
                    format!("line {number} is not a key of 32 bytes in hexadecimal or Base64");
                return Err(invalid(why));
            };
            keys.push(Key(hmac::Key::new(hmac::HMAC_SHA256, &key)));
        }
        if keys.is_empty() { Err(invalid("it has no key".to_owned())) } else { Ok(Self(keys)) }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        let read = || -> Result<Self, Error> {
            Self::parse(&String::from_utf8_lossy(&revd_files::read_text(path, FILE_BYTES_MAX)?))
        };
        let path = path.display();
        read()
            .map_err(|why| Error::Invalid(format!("cannot use the archive key file {path}: {why}")))
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    if text.len() != 2 * KEY_BYTES {
        return base64::prelude::BASE64_STANDARD.decode(text).ok();
    }
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    text.as_bytes().chunks(2).map(|pair| Some(digit(pair[0])? << 4 | digit(pair[1])?)).collect()
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.0.len())
    }
}
