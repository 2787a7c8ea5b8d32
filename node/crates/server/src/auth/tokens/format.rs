//! The two formats of simple tokens. A token is signed either with a member's Ed25519 key or with
//! the cluster's shared secret. Below, `|` joins fields, and the number after a field is its size
//! in bytes. Integers are little-endian. `issued` is the age of the signing key in milliseconds or,
//! with the secret, the Unix time in seconds. `password since` is the auth revision at which the
//! user's password was last set.
//!
//! ```text
//! claims      = issued, 8 | auth revision, 8 | password since, 8 | random, 4 | user name
//! with a key  = "k." base64url( key id, 8 | claims | Ed25519 signature, 64 )
//! with secret = base64url( claims | HMAC-SHA256, 32 )
//! ```

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use revd_replica::Auth;
use revd_replica::auth::{NAME_BYTES_MAX, Secret};

const KEY_PREFIX: &str = "k.";

/// A key's ID is this prefix of its public key.
const KEY_ID_BYTES: usize = 8;
const NUMBERS_BYTES: usize = 28;
const HMAC_BYTES: usize = 32;
const SIGNATURE_BYTES: usize = 64;

/// The maximum token length.
const TOKEN_BYTES_MAX: usize =
    (KEY_ID_BYTES + NUMBERS_BYTES + NAME_BYTES_MAX + SIGNATURE_BYTES) * 4 / 3 + 8;

/// The signed content of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claims {
    pub(super) user: String,
    /// With a key: the key's age in milliseconds. With the secret: Unix time in seconds.
    pub(super) issued: u64,
    pub(super) auth_revision: u64,
    pub(super) password_since: u64,
}

impl Claims {
    /// The claims for a user whose password was checked against `auth`.
    pub(super) fn new(auth: &Auth, user: &str, issued: u64) -> Self {
        let password_since = auth.user(user).map_or(0, |user| user.password_since());
        Self { user: user.to_owned(), issued, auth_revision: auth.revision(), password_since }
    }

    pub(super) fn sign_with_key(&self, key: &Ed25519KeyPair) -> String {
        let mut token = [&key.public_key().as_ref()[..KEY_ID_BYTES], &self.encode()].concat();
        token.extend_from_slice(key.sign(&token).as_ref());
        format!("{KEY_PREFIX}{}", URL_SAFE_NO_PAD.encode(token))
    }

    #[cfg(test)]
    pub(super) fn sign_with_secret(&self, secret: &Secret) -> String {
        let mut token = self.encode();
        token.extend_from_slice(hmac::sign(&hmac_key(secret), &token).as_ref());
        URL_SAFE_NO_PAD.encode(token)
    }

    fn encode(&self) -> Vec<u8> {
        let numbers = [self.issued, self.auth_revision, self.password_since].map(u64::to_le_bytes);
        [numbers.as_flattened(), &crate::auth::random_bytes::<4>(), self.user.as_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, user) = bytes.split_at_checked(NUMBERS_BYTES)?;
        let number = |at: usize| u64::from_le_bytes(numbers.as_chunks().0[at]);
        let user = std::str::from_utf8(user).ok()?.to_owned();
        Some(Self { user, issued: number(0), auth_revision: number(1), password_since: number(2) })
    }
}

/// A token whose signature has not been checked.
pub(super) struct Envelope {
    has_key: bool,
    signed: Vec<u8>,
    signature: Vec<u8>,
}

impl Envelope {
    pub(super) fn parse(text: &str) -> Option<Self> {
        if text.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let with_key = text.strip_prefix(KEY_PREFIX);
        let (id_bytes, signature_bytes) =
            if with_key.is_some() { (KEY_ID_BYTES, SIGNATURE_BYTES) } else { (0, HMAC_BYTES) };
        let mut signed = URL_SAFE_NO_PAD.decode(with_key.unwrap_or(text)).ok()?;
        if signed.len() < id_bytes + NUMBERS_BYTES + signature_bytes {
            return None;
        }
        let signature = signed.split_off(signed.len() - signature_bytes);
        Some(Self { has_key: with_key.is_some(), signed, signature })
    }

    /// The ID of the signing key; `None` for a token signed with the shared secret.
    pub(super) fn key_id(&self) -> Option<&[u8]> {
        self.has_key.then(|| &self.signed[..KEY_ID_BYTES])
    }

    pub(super) fn open_with_key(&self, public: &[u8; 32]) -> Option<Claims> {
        UnparsedPublicKey::new(&ED25519, public).verify(&self.signed, &self.signature).ok()?;
        Claims::decode(&self.signed[KEY_ID_BYTES..])
    }

    pub(super) fn open_with_secret(&self, secret: &Secret) -> Option<Claims> {
        hmac::verify(&hmac_key(secret), &self.signed, &self.signature).ok()?;
        Claims::decode(&self.signed)
    }
}

fn hmac_key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.0)
}
