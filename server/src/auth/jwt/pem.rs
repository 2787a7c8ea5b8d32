//! Extracts DER-encoded keys from PEM files and X.509 certificates.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use zeroize::Zeroizing;

/// DER tags.
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;

/// The first private key, in DER. Its format may be PKCS#8, PKCS#1 or SEC1.
pub(super) fn private_key(text: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let is_private =
        |label: &str| matches!(label, "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY");
    block(text, is_private).map(|(_, der)| der)
}

/// The first public key, in DER, from a key block or a certificate. The certificate is not
/// validated.
pub(super) fn public_key(text: &[u8]) -> Option<Vec<u8>> {
    let is_public = |label: &str| matches!(label, "PUBLIC KEY" | "RSA PUBLIC KEY" | "CERTIFICATE");
    let (label, der) = block(text, is_public)?;
    if label == "CERTIFICATE" {
        subject_public_key(&der).map(<[u8]>::to_vec)
    } else {
        Some(der.to_vec())
    }
}

/// Decodes the first PEM block with a matching label. Other blocks, such as EC parameters, are
/// skipped.
fn block(text: &[u8], is_wanted: impl Fn(&str) -> bool) -> Option<(&str, Zeroizing<Vec<u8>>)> {
    let mut rest = std::str::from_utf8(text).ok()?;
    loop {
        let (label, after) = rest.split_once("-----BEGIN ")?.1.split_once("-----")?;
        let (body, after) = after.split_once("-----END ")?;
        if is_wanted(label) {
            let body = Zeroizing::new(body.split_ascii_whitespace().collect::<String>());
            return BASE64_STANDARD.decode(&*body).ok().map(|der| (label, Zeroizing::new(der)));
        }
        rest = after;
    }
}

/// The `SubjectPublicKeyInfo` of an X.509 certificate.
fn subject_public_key(certificate: &[u8]) -> Option<&[u8]> {
    let certificate = Element::first(certificate, SEQUENCE)?;
    let mut rest = Element::first(certificate.content, SEQUENCE)?.content;
    if let Some(version) = Element::first(rest, VERSION) {
        rest = version.after;
    }
    // Skip the serial number, algorithm, issuer, validity and subject.
    for _ in 0..5 {
        rest = Element::first(rest, *rest.first()?)?.after;
    }
    Element::first(rest, SEQUENCE).map(|key| key.whole)
}

/// One DER tag-length-value element.
struct Element<'a> {
    content: &'a [u8],
    /// The content with its tag and length.
    whole: &'a [u8],
    after: &'a [u8],
}

impl<'a> Element<'a> {
    /// Parses the element at the start of `bytes`, if it has this tag.
    fn first(bytes: &'a [u8], tag: u8) -> Option<Self> {
        let [found, length, rest @ ..] = bytes else { return None };
        // Up to 127, this byte is the length. Otherwise it gives the number of length bytes.
        let (length, rest) = match *length {
            length @ ..=0x7f => (usize::from(length), rest),
            digits @ 0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(digits - 0x80))?;
                (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, after) = rest.split_at_checked(length)?;
        let whole = &bytes[..bytes.len() - after.len()];
        (*found == tag).then_some(Self { content, whole, after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_certificate_is_rejected_and_a_corrupt_one_does_not_panic() {
        let text = include_bytes!("examples/rsa-certificate.pem");
        let (_, der) = block(text, |label| label == "CERTIFICATE").unwrap();
        let key = subject_public_key(&der).unwrap();
        assert_eq!(key, public_key(include_bytes!("examples/rsa-public.pem")).unwrap());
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
