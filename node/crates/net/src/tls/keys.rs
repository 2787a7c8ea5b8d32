//! Extracts keys from PEM files, for other uses than TLS, such as signing tokens.

use zeroize::Zeroizing;

use super::pem::{self, Block};
use super::x509::der::{Der, SEQUENCE, nested};

/// The first private key, in DER. Its format may be PKCS #8, PKCS #1 or SEC 1.
#[must_use]
pub fn private_key(file: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    Some(block(file, &["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"])?.der)
}

/// The first public key, in DER, from a key block or a certificate. The certificate is not
/// validated.
#[must_use]
pub fn public_key(file: &[u8]) -> Option<Vec<u8>> {
    let Block { label, der, .. } = block(file, &["PUBLIC KEY", "RSA PUBLIC KEY", "CERTIFICATE"])?;
    Some(if label == "CERTIFICATE" { subject_public_key(&der)?.to_vec() } else { der.to_vec() })
}

/// The first block with one of these labels. A template may have indented the key or joined its
/// lines, so each boundary first gets a line of its own.
fn block(file: &[u8], labels: &[&str]) -> Option<Block> {
    let mut text = Zeroizing::new(String::with_capacity(2 * file.len()));
    for part in str::from_utf8(file).ok()?.split("-----") {
        match part.starts_with("BEGIN ") || part.starts_with("END ") {
            true => text.extend(["\n-----", part, "-----\n"]),
            false => text.push_str(part),
        }
    }
    pem::parse(text.as_bytes()).blocks.into_iter().find(|block| labels.contains(&&*block.label))
}

/// The `SubjectPublicKeyInfo` of an X.509 certificate.
fn subject_public_key(certificate: &[u8]) -> Option<&[u8]> {
    let mut fields = Der(certificate).read(SEQUENCE)?.read(SEQUENCE)?;
    fields.optional(nested(0), Der::read)?;
    // Skip the serial number, algorithm, issuer, validity and subject.
    for _ in 0..5 {
        fields.any()?;
    }
    fields.encoded().filter(|key| Der(key).next_is(SEQUENCE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_certificate_is_rejected_and_a_corrupt_one_does_not_panic() {
        let pair = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&pair).unwrap();
        let key = public_key(certificate.pem().as_bytes()).unwrap();
        assert_eq!(key, public_key(pair.public_key_pem().as_bytes()).unwrap());
        let der = certificate.der();
        for end in 0..der.len() {
            assert!(subject_public_key(&der[..end]).is_none(), "cut at {end}");
            // A corrupt byte at this position must not cause a panic.
            for byte in [0, 0x7f, 0x80, 0x84, 0xff] {
                let mut changed = der.to_vec();
                changed[end] = byte;
                let _ = subject_public_key(&changed);
            }
        }
    }

    #[test]
    fn a_key_may_be_indented_or_on_one_line() {
        let pair = rcgen::KeyPair::generate().unwrap();
        for line_break in ["\n", "\r\n", "\n    ", " ", ""] {
            let text = format!("\u{feff}{}", pair.serialize_pem().replace('\n', line_break));
            assert_eq!(*private_key(text.as_bytes()).unwrap(), pair.serialize_der());
        }
    }

    #[test]
    fn input_without_a_valid_pem_block_has_no_key() {
        for text in [
            "",
            "-----BEGIN ",
            "-----BEGIN PUBLIC KEY-----\nAAAA\n",
            "-----BEGIN PUBLIC KEY-----\n*\n-----END PUBLIC KEY-----\n",
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        ] {
            assert!(public_key(text.as_bytes()).is_none(), "{text}");
            assert!(private_key(text.as_bytes()).is_none(), "{text}");
        }
    }
}
