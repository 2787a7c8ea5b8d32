//! The JWT signing methods (HMAC, RSA, ECDSA and EdDSA) and their keys.

use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED,
    ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING,
    ED25519, EcdsaKeyPair, EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, Ed25519KeyPair,
    KeyPair, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512,
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RSA_PSS_SHA256,
    RSA_PSS_SHA384, RSA_PSS_SHA512, RsaKeyPair, RsaParameters, RsaSignatureEncoding,
    RsaSubjectPublicKey,
};
use revd_net::tls::keys;

use super::SignError;

/// The accepted RSA modulus sizes: 2,048 to 8,192 bits.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// A signing method, named as in the `sign-method` option and the `alg` header.
pub(super) struct Method {
    name: &'static str,
    family: Family,
}

/// The algorithm family, with the aws-lc parameters for verifying and signing.
enum Family {
    Hmac(hmac::Algorithm),
    Rsa(&'static RsaParameters, &'static RsaSignatureEncoding),
    Ecdsa(&'static EcdsaVerificationAlgorithm, &'static EcdsaSigningAlgorithm),
    Ed25519,
}

const fn method(name: &'static str, family: Family) -> Method {
    Method { name, family }
}

static METHODS: [Method; 13] = [
    method("HS256", Family::Hmac(hmac::HMAC_SHA256)),
    method("HS384", Family::Hmac(hmac::HMAC_SHA384)),
    method("HS512", Family::Hmac(hmac::HMAC_SHA512)),
    method("RS256", Family::Rsa(&RSA_PKCS1_2048_8192_SHA256, &RSA_PKCS1_SHA256)),
    method("RS384", Family::Rsa(&RSA_PKCS1_2048_8192_SHA384, &RSA_PKCS1_SHA384)),
    method("RS512", Family::Rsa(&RSA_PKCS1_2048_8192_SHA512, &RSA_PKCS1_SHA512)),
    method("PS256", Family::Rsa(&RSA_PSS_2048_8192_SHA256, &RSA_PSS_SHA256)),
    method("PS384", Family::Rsa(&RSA_PSS_2048_8192_SHA384, &RSA_PSS_SHA384)),
    method("PS512", Family::Rsa(&RSA_PSS_2048_8192_SHA512, &RSA_PSS_SHA512)),
    method("ES256", Family::Ecdsa(&ECDSA_P256_SHA256_FIXED, &ECDSA_P256_SHA256_FIXED_SIGNING)),
    method("ES384", Family::Ecdsa(&ECDSA_P384_SHA384_FIXED, &ECDSA_P384_SHA384_FIXED_SIGNING)),
    method("ES512", Family::Ecdsa(&ECDSA_P521_SHA512_FIXED, &ECDSA_P521_SHA512_FIXED_SIGNING)),
    method("EdDSA", Family::Ed25519),
];

impl Method {
    pub(super) fn named(name: &str) -> Option<&'static Self> {
        METHODS.iter().find(|method| method.name == name)
    }

    /// The name in the `alg` header.
    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// Whether one secret both signs and verifies.
    pub(super) fn is_symmetric(&self) -> bool {
        matches!(self.family, Family::Hmac(_))
    }

    /// Describes the key that this method needs, for error messages.
    pub(super) fn required_key(&self) -> &'static str {
        match (&self.family, self.name) {
            (Family::Hmac(_), _) => "a secret in the priv-key file",
            (Family::Rsa(..), _) => "an RSA key of 2048 to 8192 bits",
            (Family::Ecdsa(..), "ES256") => "a key on the curve P-256",
            (Family::Ecdsa(..), "ES384") => "a key on the curve P-384",
            (Family::Ecdsa(..), _) => "a key on the curve P-521",
            (Family::Ed25519, _) => "an Ed25519 key",
        }
    }

    /// Creates the keys from an HMAC secret; `None` for other methods.
    pub(super) fn hmac_keys(&self, secret: &[u8]) -> Option<Keys> {
        let Family::Hmac(algorithm) = self.family else { return None };
        let key = hmac::Key::new(algorithm, secret);
        let verifying = VerifyingKey::Hmac(key.clone());
        Some(Keys { signing: Some(SigningKey::Hmac(key)), verifying })
    }

    /// Parses a PEM private key in PKCS#8, PKCS#1 or SEC1 format.
    pub(super) fn private_key(&self, text: &[u8]) -> Option<SigningKey> {
        let der = keys::private_key(text)?;
        match self.family {
            Family::Hmac(_) => None,
            Family::Rsa(_, encoding) => {
                let pair = RsaKeyPair::from_pkcs8(&der).or_else(|_| RsaKeyPair::from_der(&der));
                pair.ok().map(|pair| SigningKey::Rsa(pair, encoding))
            }
            Family::Ecdsa(_, algorithm) => {
                EcdsaKeyPair::from_private_key_der(algorithm, &der).ok().map(SigningKey::Ecdsa)
            }
            Family::Ed25519 => Ed25519KeyPair::from_pkcs8(&der).ok().map(SigningKey::Ed25519),
        }
    }

    /// Parses a PEM public key or certificate.
    pub(super) fn public_key(&self, text: &[u8]) -> Option<VerifyingKey> {
        self.public_key_in(&keys::public_key(text)?)
    }

    pub(super) fn derive_public_key(&self, private: &SigningKey) -> Option<VerifyingKey> {
        self.public_key_in(private.public_key())
    }

    /// Parses a DER public key, with or without its `SubjectPublicKeyInfo` wrapper.
    fn public_key_in(&self, der: &[u8]) -> Option<VerifyingKey> {
        let key = match self.family {
            Family::Hmac(_) => return None,
            Family::Rsa(parameters, _) => {
                // aws-lc checks the key size only when it verifies a signature, so check it early.
                let size = RsaSubjectPublicKey::from_der(der).ok()?.modulus_len();
                if !RSA_BYTES.contains(&size) {
                    return None;
                }
                ParsedPublicKey::new(parameters, der)
            }
            Family::Ecdsa(algorithm, _) => ParsedPublicKey::new(algorithm, der),
            Family::Ed25519 => ParsedPublicKey::new(&ED25519, der),
        };
        key.ok().map(VerifyingKey::Public)
    }
}

/// The keys for signing and verifying tokens.
pub(super) struct Keys {
    /// `None` if the server has only the public key.
    pub(super) signing: Option<SigningKey>,
    pub(super) verifying: VerifyingKey,
}

/// A key to sign with.
pub(super) enum SigningKey {
    Hmac(hmac::Key),
    Rsa(RsaKeyPair, &'static RsaSignatureEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// A key to verify signatures with.
pub(super) enum VerifyingKey {
    Hmac(hmac::Key),
    Public(ParsedPublicKey),
}

impl Keys {
    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SignError> {
        let signing = self.signing.as_ref().ok_or(SignError::VerifyOnly)?;
        signing.sign(message).map_err(|Unspecified| SignError::Failed)
    }

    /// Whether `signature` is valid for `message`.
    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.verifying {
            VerifyingKey::Hmac(key) => hmac::verify(key, message, signature).is_ok(),
            VerifyingKey::Public(key) => key.verify_sig(message, signature).is_ok(),
        }
    }

    /// Whether the verifying key accepts a signature from the signing key.
    pub(super) fn are_a_pair(&self) -> bool {
        let message = b"Do these keys belong together?";
        self.sign(message).is_ok_and(|signature| self.verify(message, &signature))
    }
}

impl SigningKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let random = SystemRandom::new();
        Ok(match self {
            Self::Hmac(key) => hmac::sign(key, message).as_ref().to_vec(),
            Self::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*encoding, &random, message, &mut signature)?;
                signature
            }
            Self::Ecdsa(pair) => pair.sign(&random, message)?.as_ref().to_vec(),
            Self::Ed25519(pair) => pair.try_sign(message)?.as_ref().to_vec(),
        })
    }

    /// The public key; empty for HMAC.
    fn public_key(&self) -> &[u8] {
        match self {
            Self::Hmac(_) => &[],
            Self::Rsa(pair, _) => pair.public_key().as_ref(),
            Self::Ecdsa(pair) => pair.public_key().as_ref(),
            Self::Ed25519(pair) => pair.public_key().as_ref(),
        }
    }
}
