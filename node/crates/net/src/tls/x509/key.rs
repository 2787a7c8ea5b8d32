//! Public keys and signature algorithms. aws-lc does all cryptography.

use aws_lc_rs::signature::{
    self as aws, ParsedPublicKey, UnparsedPublicKey, VerificationAlgorithm,
};

use super::der::{Der, INTEGER, NULL_VALUE, SEQUENCE, magnitude, nested};

/// The RSA key sizes that aws-lc supports. Go has the same upper limit for presented certificates.
const RSA_BITS_MIN: usize = 2_048;
const RSA_BITS_MAX: usize = 8_192;

/// The OID 1.2.840.113549.1.1, to which PKCS #1 appends one number.
const PKCS1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
/// The OID 1.2.840.10045.
const X9_62: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d];
/// The OID 2.16.840.1.101.3.4.2, the parent of the SHA-2 functions.
const SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
/// The OID 2.16.840.1.101.3.4.3, the parent of NIST's signature algorithms.
const NIST_SIGNATURES: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3];

/// The parameter sets of FIPS 204.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MlDsa {
    Set44,
    Set65,
    Set87,
}

impl MlDsa {
    /// Keys and signatures have the same identifier (RFC 9881).
    fn of(oid: &[u8], parameters: &[u8]) -> Option<Self> {
        match (oid.strip_prefix(NIST_SIGNATURES)?, parameters) {
            ([17], []) => Some(Self::Set44),
            ([18], []) => Some(Self::Set65),
            ([19], []) => Some(Self::Set87),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum KeyType {
    Rsa {
        bits: usize,
    },
    P224,
    P256,
    P384,
    P521,
    Ed25519,
    MlDsa(MlDsa),
    /// An unsupported key type. The certificate parses, but no signature verifies with its key.
    #[default]
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SignatureType {
    RsaPkcs1(Hash),
    RsaPss(Hash),
    Ecdsa(Hash),
    Ed25519,
    MlDsa(MlDsa),
    /// With the name of the broken hash function.
    Insecure(&'static str),
    #[default]
    Other,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PublicKey {
    pub(crate) kind: KeyType,
    bytes: Vec<u8>,
}

impl PublicKey {
    /// Reads a `SubjectPublicKeyInfo`.
    pub(crate) fn read(der: &mut Der<'_>) -> Result<Self, &'static str> {
        const MALFORMED: &str = "malformed public key";
        let mut fields = der.read(SEQUENCE).ok_or(MALFORMED)?;
        let (oid, parameters) = fields.algorithm().ok_or(MALFORMED)?;
        let (bytes, unused_bits) = fields.bits().ok_or(MALFORMED)?;
        let kind = if oid.strip_prefix(PKCS1) == Some(&[1]) {
            let bits = rsa_bits(bytes).filter(|_| parameters == NULL_VALUE);
            KeyType::Rsa { bits: bits.ok_or("malformed RSA public key")? }
        } else if oid.strip_prefix(X9_62) == Some(&[2, 1]) {
            curve(parameters, bytes)?
        } else if oid == ED25519 {
            (parameters.is_empty() && bytes.len() == 32)
                .then_some(KeyType::Ed25519)
                .ok_or(MALFORMED)?
        } else if let Some(set) = MlDsa::of(oid, parameters) {
            KeyType::MlDsa(set)
        } else {
            return Ok(Self { kind: KeyType::Other, bytes: bytes.to_vec() });
        };
        if unused_bits == 0 { Ok(Self { kind, bytes: bytes.to_vec() }) } else { Err(MALFORMED) }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) const fn is_too_large(&self) -> bool {
        matches!(self.kind, KeyType::Rsa { bits } if bits > RSA_BITS_MAX)
    }

    /// If this key is unusable, the reason and the remedy. The text completes "certificate X has".
    pub(crate) fn defect(&self) -> Option<String> {
        let property = match self.kind {
            KeyType::Rsa { bits } if bits < RSA_BITS_MIN => {
                format!("a {bits}-bit RSA key, which is too weak")
            }
            KeyType::Rsa { bits } if bits > RSA_BITS_MAX => {
                format!("a {bits}-bit RSA key, which is too large")
            }
            KeyType::P224 => "a P-224 key, which is too weak".to_owned(),
            KeyType::Other => "a key of an unsupported type".to_owned(),
            _ => return None,
        };
        Some(format!(
            "{property}; reissue it with an RSA key of {RSA_BITS_MIN} to {RSA_BITS_MAX} bits, or \
             a P-256, P-384, P-521, Ed25519 or ML-DSA key"
        ))
    }

    pub(crate) fn verifies(&self, kind: SignatureType, message: &[u8], signature: &[u8]) -> bool {
        algorithm(self.kind, kind).is_some_and(|algorithm| {
            UnparsedPublicKey::new(algorithm, &self.bytes).verify(message, signature).is_ok()
        })
    }
}

fn rsa_bits(key: &[u8]) -> Option<usize> {
    let mut fields = Der(key).read(SEQUENCE)?;
    let modulus = magnitude(fields.big_integer(INTEGER).filter(|digits| digits[0] < 0x80)?);
    let leading_zeros = usize::try_from(modulus.first()?.leading_zeros()).ok()?;
    (fields.integer(INTEGER)? > 0).then_some(modulus.len() * 8 - leading_zeros)
}

fn curve(parameters: &[u8], point: &[u8]) -> Result<KeyType, &'static str> {
    let explicit = "invalid ECDSA parameters: the key must name its curve";
    let (kind, coordinate_bytes) = match Der(parameters).oid().ok_or(explicit)? {
        [0x2b, 0x81, 4, 0, 33] => (KeyType::P224, 28),
        [0x2b, 0x81, 4, 0, 34] => (KeyType::P384, 48),
        [0x2b, 0x81, 4, 0, 35] => (KeyType::P521, 66),
        oid if oid.strip_prefix(X9_62) == Some(&[3, 1, 7]) => (KeyType::P256, 32),
        _ => return Err("unsupported elliptic curve: use P-256, P-384 or P-521"),
    };
    let is_on_curve = algorithm(kind, SignatureType::Ecdsa(Hash::Sha256))
        .is_none_or(|algorithm| ParsedPublicKey::new(algorithm, point).is_ok());
    let is_valid = point.len() == 1 + 2 * coordinate_bytes && point[0] == 4 && is_on_curve;
    if is_valid {
        Ok(kind)
    } else {
        Err("the public key is not an uncompressed point on its curve")
    }
}

fn algorithm(key: KeyType, signature: SignatureType) -> Option<&'static dyn VerificationAlgorithm> {
    use Hash::{Sha256, Sha384, Sha512};
    use KeyType::{P256, P384, P521, Rsa};
    use SignatureType::{Ecdsa, RsaPkcs1, RsaPss};
    Some(match (key, signature) {
        (Rsa { .. }, RsaPkcs1(Sha256)) => &aws::RSA_PKCS1_2048_8192_SHA256,
        (Rsa { .. }, RsaPkcs1(Sha384)) => &aws::RSA_PKCS1_2048_8192_SHA384,
        (Rsa { .. }, RsaPkcs1(Sha512)) => &aws::RSA_PKCS1_2048_8192_SHA512,
        (Rsa { .. }, RsaPss(Sha256)) => &aws::RSA_PSS_2048_8192_SHA256,
        (Rsa { .. }, RsaPss(Sha384)) => &aws::RSA_PSS_2048_8192_SHA384,
        (Rsa { .. }, RsaPss(Sha512)) => &aws::RSA_PSS_2048_8192_SHA512,
        (P256, Ecdsa(Sha256)) => &aws::ECDSA_P256_SHA256_ASN1,
        (P256, Ecdsa(Sha384)) => &aws::ECDSA_P256_SHA384_ASN1,
        (P256, Ecdsa(Sha512)) => &aws::ECDSA_P256_SHA512_ASN1,
        (P384, Ecdsa(Sha256)) => &aws::ECDSA_P384_SHA256_ASN1,
        (P384, Ecdsa(Sha384)) => &aws::ECDSA_P384_SHA384_ASN1,
        (P384, Ecdsa(Sha512)) => &aws::ECDSA_P384_SHA512_ASN1,
        (P521, Ecdsa(Sha256)) => &aws::ECDSA_P521_SHA256_ASN1,
        (P521, Ecdsa(Sha384)) => &aws::ECDSA_P521_SHA384_ASN1,
        (P521, Ecdsa(Sha512)) => &aws::ECDSA_P521_SHA512_ASN1,
        (KeyType::Ed25519, SignatureType::Ed25519) => &aws::ED25519,
        (KeyType::MlDsa(set), SignatureType::MlDsa(used)) if set == used => match set {
            MlDsa::Set44 => &aws::ML_DSA_44,
            MlDsa::Set65 => &aws::ML_DSA_65,
            MlDsa::Set87 => &aws::ML_DSA_87,
        },
        _ => return None,
    })
}

impl SignatureType {
    /// The type that an `AlgorithmIdentifier` names.
    pub(super) fn of((oid, parameters): (&[u8], &[u8])) -> Self {
        match (oid.strip_prefix(PKCS1), oid.strip_prefix(X9_62)) {
            (Some([4]), _) => Self::Insecure("MD5"),
            (Some([5]), _) | (_, Some([4, 1])) => Self::Insecure("SHA-1"),
            (Some([10]), _) => pss_hash(parameters).map_or(Self::Other, Self::RsaPss),
            (Some([11]), _) => Self::RsaPkcs1(Hash::Sha256),
            (Some([12]), _) => Self::RsaPkcs1(Hash::Sha384),
            (Some([13]), _) => Self::RsaPkcs1(Hash::Sha512),
            (_, Some([4, 3, 2])) => Self::Ecdsa(Hash::Sha256),
            (_, Some([4, 3, 3])) => Self::Ecdsa(Hash::Sha384),
            (_, Some([4, 3, 4])) => Self::Ecdsa(Hash::Sha512),
            _ if oid == ED25519 && parameters.is_empty() => Self::Ed25519,
            _ => MlDsa::of(oid, parameters).map_or(Self::Other, Self::MlDsa),
        }
    }
}

/// RSA-PSS is supported with one hash for the message and the mask, and a salt of its length.
fn pss_hash(parameters: &[u8]) -> Option<Hash> {
    let hash_of = |mut der: Der<'_>| {
        let (oid, _) = der.algorithm().filter(|(_, rest)| matches!(*rest, [] | NULL_VALUE))?;
        match oid.strip_prefix(SHA2)? {
            [1] => Some((Hash::Sha256, 32)),
            [2] => Some((Hash::Sha384, 48)),
            [3] => Some((Hash::Sha512, 64)),
            _ => None,
        }
    };
    let mut fields = Der(parameters).read(SEQUENCE)?;
    let (hash, length) = hash_of(fields.read(nested(0))?)?;
    let (mask, mask_hash) = fields.read(nested(1))?.algorithm()?;
    let salt = fields.read(nested(2))?.integer(INTEGER)?;
    let trailer = fields.optional(nested(3), |der, tag| der.read(tag)?.integer(INTEGER))?;
    let is_mgf1 = mask.strip_prefix(PKCS1) == Some(&[8]) && hash_of(Der(mask_hash))?.0 == hash;
    (is_mgf1 && salt == length && trailer.unwrap_or(1) == 1).then_some(hash)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::AsDer;
    use aws_lc_rs::signature::{KeyPair, PqdsaKeyPair};

    use super::*;

    #[test]
    fn an_ml_dsa_key_verifies_only_its_own_signatures() {
        let sets = [MlDsa::Set44, MlDsa::Set65, MlDsa::Set87];
        let algorithms =
            [&aws::ML_DSA_44_SIGNING, &aws::ML_DSA_65_SIGNING, &aws::ML_DSA_87_SIGNING];
        for (set, algorithm) in sets.into_iter().zip(algorithms) {
            let pair = PqdsaKeyPair::generate(algorithm).unwrap();
            let mut signature = vec![0; algorithm.signature_len()];
            pair.sign(b"message", &mut signature).unwrap();
            let encoded = pair.public_key().as_der().unwrap();
            let key = PublicKey::read(&mut Der(encoded.as_ref())).unwrap();
            let verifies =
                |set, message| key.verifies(SignatureType::MlDsa(set), message, &signature);
            assert_eq!(sets.map(|it| verifies(it, b"message")), sets.map(|it| it == set));
            assert!(!verifies(set, b"massage"));
            assert_eq!(key.defect(), None);
        }
    }
}
