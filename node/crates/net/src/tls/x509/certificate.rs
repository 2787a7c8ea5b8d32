//! Parses certificates and revocation lists (RFC 5280, sections 4.1 and 5.1).

use std::net::IpAddr;

use super::der::{Der, INTEGER, SEQUENCE, SET, field, magnitude, nested};
use super::extensions::Extensions;
use super::key::{PublicKey, SignatureType};
use super::time;

/// The OID 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// A parsed certificate. Nothing about it is verified yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Certificate {
    pub(crate) der: Vec<u8>,
    /// From 1 to 3.
    pub(crate) version: i64,
    /// Without leading zeros.
    pub(crate) serial: Vec<u8>,
    /// The encoded names. They are compared as bytes.
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// The last common name of the issuer, and of the subject.
    pub(crate) issuer_common_name: Option<String>,
    pub(crate) common_name: Option<String>,
    /// The first and the last second of the validity period, in Unix time.
    pub(crate) valid: (i64, i64),
    pub(crate) key: PublicKey,
    /// The subject alternative names of the types DNS and IP.
    pub(crate) names: Vec<String>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) extensions: Extensions,
    /// The part that the issuer signed.
    pub(crate) signed: Vec<u8>,
    pub(crate) signature_type: SignatureType,
    pub(crate) signature: Vec<u8>,
}

impl Certificate {
    /// Parses a certificate. The error names the malformed part.
    pub(crate) fn parse(der: &[u8]) -> Result<Self, String> {
        let mut parsed = Self { der: der.to_vec(), ..Self::default() };
        parsed.read_all(Der(der)).map_err(|why| format!("x509: {why}"))?;
        Ok(parsed)
    }

    /// Names the certificate in an error message.
    pub(crate) fn label(&self) -> String {
        match &self.common_name {
            Some(name) => format!("{:?}", shortened(name)),
            None => format!("with serial number {}", self.serial_hex()),
        }
    }

    pub(crate) fn serial_hex(&self) -> String {
        let text: String = self.serial.iter().take(32).map(|byte| format!("{byte:02x}")).collect();
        text.strip_prefix('0').map(str::to_owned).unwrap_or(text)
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    fn read_all(&mut self, mut input: Der<'_>) -> Result<(), String> {
        const MALFORMED: &str = "malformed certificate";
        let mut outer = input.read(SEQUENCE).ok_or(MALFORMED)?;
        if !input.0.is_empty() {
            return Err("trailing data after the certificate".to_owned());
        }
        let signed = outer.encoded().ok_or(MALFORMED)?;
        let algorithm = outer.encoded().ok_or(MALFORMED)?;
        let (signature, unused_bits) = outer.bits().ok_or("malformed signature")?;
        let kind = Der(algorithm).algorithm().ok_or("malformed signature algorithm")?;
        if unused_bits == 0 {
            self.signature_type = SignatureType::of(kind);
        }
        (self.signed, self.signature) = (signed.to_vec(), signature.to_vec());
        self.read_signed(Der(signed).read(SEQUENCE).ok_or(MALFORMED)?, algorithm)
    }

    fn read_signed(&mut self, mut fields: Der<'_>, algorithm: &[u8]) -> Result<(), String> {
        let version = fields.optional(nested(0), |der, tag| der.read(tag)?.integer(INTEGER));
        let version = version.map(Option::unwrap_or_default).filter(|found| (0..3).contains(found));
        self.version = version.ok_or("invalid version")? + 1;
        let serial = fields.big_integer(INTEGER).ok_or("malformed serial number")?;
        if serial[0] >= 0x80 {
            return Err("negative serial number".to_owned());
        }
        self.serial = magnitude(serial).to_vec();
        if fields.encoded() != Some(algorithm) {
            return Err("inner and outer signature algorithm identifiers don't match".to_owned());
        }
        (self.issuer, self.issuer_common_name) = name(&mut fields).ok_or("malformed issuer")?;
        let period = |mut der| Some((time::read(&mut der)?, time::read(&mut der)?));
        self.valid = fields.read(SEQUENCE).and_then(period).ok_or("malformed validity")?;
        (self.subject, self.common_name) = name(&mut fields).ok_or("malformed subject")?;
        self.key = PublicKey::read(&mut fields)?;
        if self.version >= 2 {
            for tag in [field(1), field(2)] {
                fields.optional(tag, Der::read).ok_or("malformed unique identifier")?;
            }
        }
        if self.version == 3 {
            let list = fields.optional(nested(3), |der, tag| der.read(tag)?.read(SEQUENCE));
            if let Some(list) = list.ok_or("malformed extensions")? {
                self.read_extensions(list)?;
            }
        }
        Ok(())
    }
}

/// Truncates text from an unverified certificate, because it may be logged.
pub(super) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(256)]
}

/// Reads a distinguished name. Returns its encoding and its last common name.
fn name(der: &mut Der<'_>) -> Option<(Vec<u8>, Option<String>)> {
    let encoded = der.encoded()?;
    let mut common_name = None;
    let mut attribute = |set: &mut Der<'_>| {
        let mut fields = set.read(SEQUENCE)?;
        let (oid, value) = (fields.oid()?, string(fields.any()?)?);
        if oid == COMMON_NAME {
            common_name = Some(value);
        }
        Some(())
    };
    Der(encoded).read(SEQUENCE)?.all(|sets| sets.read(SET)?.all(&mut attribute))?;
    Some((encoded.to_vec(), common_name))
}

/// Decodes an attribute value. The common name is a user name, so the result must equal etcd's.
fn string((tag, bytes): (u8, &[u8])) -> Option<String> {
    let latin1 = |allowed: fn(&u8) -> bool| {
        bytes.iter().map(|byte| allowed(byte).then_some(char::from(*byte))).collect()
    };
    match tag {
        // UTF8String, NumericString, PrintableString, T61String, IA5String, BMPString
        0x0c => String::from_utf8(bytes.to_vec()).ok(),
        0x12 => latin1(|byte| byte.is_ascii_digit() || *byte == b' '),
        0x13 => latin1(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte)),
        0x14 => latin1(|_| true),
        0x16 => latin1(u8::is_ascii),
        0x1e if bytes.len() % 2 == 0 => {
            let units = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks().0.iter();
            let character = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                code => char::from_u32(code.into()),
            };
            units.map(character).collect()
        }
        _ => None,
    }
}

/// The serial numbers in a revocation list. As in etcd, its issuer, signature and dates are not
/// checked: the operator vouches for the file.
pub(crate) fn revoked_serials(list: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = Der(list).read(SEQUENCE)?.read(SEQUENCE)?;
    fields.optional(INTEGER, Der::integer)?;
    fields.algorithm()?;
    fields.read(SEQUENCE)?;
    time::read(&mut fields)?;
    if !(fields.0.is_empty() || fields.next_is(SEQUENCE) || fields.next_is(nested(0))) {
        time::read(&mut fields)?;
    }
    let entries = fields.optional(SEQUENCE, Der::read)?.unwrap_or(Der(&[]));
    entries.all(|entries| Some(magnitude(entries.read(SEQUENCE)?.read(INTEGER)?.0)))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType, SerialNumber};

    use super::*;

    fn example() -> Vec<u8> {
        let names = ["a.example", "*.b.example", "10.0.0.1", "::1"].map(str::to_owned);
        let mut params = CertificateParams::new(names).unwrap();
        params.subject_alt_names.push(SanType::Rfc822Name("a@b.example".try_into().unwrap()));
        params.distinguished_name.push(DnType::CommonName, "someone");
        params.serial_number = Some(SerialNumber::from_slice(&[0x8a, 1]));
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().to_vec()
    }

    #[test]
    fn names_addresses_and_serial_number_are_parsed() {
        let read = Certificate::parse(&example()).unwrap();
        assert_eq!(read.common_name.as_deref(), Some("someone"));
        assert_eq!(read.names, ["a.example", "*.b.example"]);
        assert_eq!(read.addresses, [IpAddr::from([10, 0, 0, 1]), "::1".parse().unwrap()]);
        // DER adds a leading zero if the first bit is set, and the parser removes it.
        assert_eq!(read.serial, [0x8a, 1]);
    }

    #[test]
    fn a_corrupt_certificate_is_malformed_or_fails_its_signature_check() {
        let whole = example();
        let key = Certificate::parse(&whole).unwrap().key;
        let is_signed = |der: &[u8]| {
            let parsed = Certificate::parse(der);
            parsed.is_ok_and(|one| key.verifies(one.signature_type, &one.signed, &one.signature))
        };
        assert!(is_signed(&whole));
        for at in 0..whole.len() {
            assert!(Certificate::parse(&whole[..at]).is_err());
            for bit in 0..8 {
                let mut corrupt = whole.clone();
                corrupt[at] ^= 1 << bit;
                assert!(!is_signed(&corrupt), "byte {at}, bit {bit}");
            }
        }
    }

    #[test]
    fn a_common_name_is_decoded_by_its_string_type() {
        assert_eq!(string((0x1e, b"\0r\0\xf6")).as_deref(), Some("rö"));
        assert_eq!(string((0x14, b"r\xf6")).as_deref(), Some("rö"));
        assert_eq!(string((0x0c, b"r\xf6")), None);
    }

    #[test]
    fn a_certificate_is_not_a_revocation_list() {
        assert_eq!(revoked_serials(&example()), None);
    }
}
