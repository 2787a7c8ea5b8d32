//! Loads the JWT key files, and detects changes to them.

use std::io;
use std::path::PathBuf;

use aws_lc_rs::digest::{Context, SHA256};
use zeroize::Zeroizing;

use super::JwtError;
use super::keys::{Keys, Method};

/// The maximum size of a key file. The largest supported keys take about 7,000 bytes.
const KEY_FILE_BYTES_MAX: usize = 64 << 10;

/// The paths of the key files, and the signing method that they are for.
pub(super) struct KeyFiles {
    method: &'static Method,
    public: Option<KeyFile>,
    private: Option<KeyFile>,
}

/// A file, and the option that names it.
struct KeyFile {
    option: &'static str,
    path: PathBuf,
}

/// The content of a key file. It is zeroed when dropped.
type Text = Zeroizing<Vec<u8>>;

/// The result of reading a key file.
type Content = io::Result<Text>;

/// The results of reading both key files.
pub(super) struct Contents {
    public: Option<Content>,
    private: Option<Content>,
}

/// A hash of both key files, for detecting changes.
#[derive(PartialEq, Eq)]
pub(super) struct Fingerprint([u8; 32]);

impl KeyFiles {
    pub(super) fn new(
        method: &'static Method,
        public: Option<PathBuf>,
        private: Option<PathBuf>,
    ) -> Self {
        // As in etcd, HMAC methods ignore `pub-key`.
        let public = public.filter(|_| !method.is_symmetric());
        Self {
            method,
            public: public.map(|path| KeyFile { option: "pub-key", path }),
            private: private.map(|path| KeyFile { option: "priv-key", path }),
        }
    }

    /// The name of the signing method, as in the `alg` header.
    pub(super) fn method_name(&self) -> &'static str {
        self.method.name()
    }

    /// Reads the files.
    pub(super) fn read(&self) -> Contents {
        let [public, private] = [&self.public, &self.private]
            .map(|file| file.as_ref().map(|file| file.read(self.method)));
        Contents { public, private }
    }

    /// Parses the keys, and checks that they form a pair.
    pub(super) fn keys(&self, contents: Contents) -> Result<Keys, JwtError> {
        let method = self.method;
        let none = || JwtError::NoKeys { method: method.name(), needed: method.required_key() };
        let private = readable(self.private.as_ref(), contents.private)?;
        if method.is_symmetric() {
            // The secret is the whole file, including a trailing newline.
            let secret = private.filter(|(_, secret)| !secret.is_empty());
            return secret.and_then(|(_, secret)| method.hmac_keys(&secret)).ok_or_else(none);
        }
        let public = readable(self.public.as_ref(), contents.public)?;
        let signing = match &private {
            Some((file, text)) => {
                Some(method.private_key(text).ok_or_else(|| file.unusable(method))?)
            }
            None => None,
        };
        let verifying = match (&public, &signing) {
            (Some((file, text)), _) => {
                method.public_key(text).ok_or_else(|| file.unusable(method))?
            }
            (None, Some(signing)) => method.derive_public_key(signing).ok_or_else(none)?,
            (None, None) => return Err(none()),
        };
        let keys = Keys { signing, verifying };
        if let (Some((public, _)), Some((private, _))) = (public, private)
            && !keys.are_a_pair()
        {
            let (public, private) = (public.path.clone(), private.path.clone());
            return Err(JwtError::Mismatch { public, private });
        }
        Ok(keys)
    }
}

/// Pairs a configured file with its content, or returns its read error.
fn readable(
    file: Option<&KeyFile>,
    content: Option<Content>,
) -> Result<Option<(&KeyFile, Text)>, JwtError> {
    let Some((file, content)) = file.zip(content) else { return Ok(None) };
    match content {
        Ok(content) => Ok(Some((file, content))),
        Err(source) => {
            Err(JwtError::Unreadable { option: file.option, path: file.path.clone(), source })
        }
    }
}

impl KeyFile {
    fn read(&self, method: &Method) -> Content {
        // As in etcd, every byte of the file is part of an HMAC secret.
        match method.name().starts_with("HS") {
            true => revd_files::read_bytes(&self.path, KEY_FILE_BYTES_MAX),
            false => revd_files::read_text(&self.path, KEY_FILE_BYTES_MAX),
        }
    }

    fn unusable(&self, method: &Method) -> JwtError {
        let (option, path) = (self.option, self.path.clone());
        JwtError::NoKey { option, path, method: method.name(), needed: method.required_key() }
    }
}

impl Contents {
    pub(super) fn fingerprint(&self) -> Fingerprint {
        let mut hash = Context::new(&SHA256);
        let mut add = |bytes: &[u8]| {
            hash.update(&bytes.len().to_le_bytes());
            hash.update(bytes);
        };
        for content in [&self.public, &self.private].into_iter().flatten() {
            match content {
                Ok(bytes) => add(bytes),
                Err(error) => add(error.to_string().as_bytes()),
            }
        }
        Fingerprint(hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}
