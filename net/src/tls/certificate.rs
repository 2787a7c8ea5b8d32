//! What a certificate says about its owner.

use std::net::IpAddr;

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The parts of a certificate that decide beyond its chain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Certificate {
    /// The last common name of its subject.
    pub(super) common_name: Option<String>,
    /// The host names and addresses for which it was made.
    pub(super) names: Vec<String>,
    pub(super) addresses: Vec<IpAddr>,
    /// Without leading zeros.
    pub(super) serial: Vec<u8>,
    /// The first and the last second in which it is valid, since 1970.
    pub(super) valid: (i64, i64),
}

impl Certificate {
    /// Reads a certificate; `None` if a part that decides is malformed.
    pub(super) fn read(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let common_name = parsed.subject().iter_common_name().last();
        let validity = parsed.validity();
        let mut read = Self {
            common_name: common_name
                .map(|name| String::from_utf8_lossy(name.as_slice()).into_owned()),
            serial: significant(parsed.raw_serial()).to_vec(),
            valid: (validity.not_before.timestamp(), validity.not_after.timestamp()),
            ..Self::default()
        };
        if let Some(found) = parsed.subject_alternative_name().ok()? {
            found.value.general_names.iter().try_for_each(|name| read.add(name))?;
        }
        Some(read)
    }

    fn add(&mut self, name: &GeneralName<'_>) -> Option<()> {
        match name {
            GeneralName::DNSName(name) => self.names.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                self.addresses.push(address.ok()?);
            }
            GeneralName::Invalid(..) => return None,
            _ => {}
        }
        Some(())
    }
}

/// A serial number without leading zeros. Two encodings of one number may differ in them.
pub(super) fn significant(serial: &[u8]) -> &[u8] {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    &serial[zeros..]
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType, SerialNumber};

    use super::*;

    /// A certificate with all that is read.
    fn example() -> Vec<u8> {
        let names = ["a.example", "*.b.example", "10.0.0.1", "::1"].map(str::to_owned);
        let mut about = CertificateParams::new(names).unwrap();
        about.subject_alt_names.push(SanType::Rfc822Name("a@b.example".try_into().unwrap()));
        about.distinguished_name.push(DnType::CommonName, "someone");
        about.serial_number = Some(SerialNumber::from_slice(&[0x8a, 1]));
        let key = KeyPair::generate().unwrap();
        about.self_signed(&key).unwrap().der().to_vec()
    }

    #[test]
    fn the_owner_of_a_certificate_is_read() {
        let read = Certificate::read(&example()).unwrap();
        assert_eq!(read.common_name.as_deref(), Some("someone"));
        assert_eq!(read.names, ["a.example", "*.b.example"]);
        assert_eq!(read.addresses, [IpAddr::from([10, 0, 0, 1]), "::1".parse().unwrap()]);
        // The encoding puts a zero before a first bit that is set.
        assert_eq!(read.serial, [0x8a, 1]);
    }

    #[test]
    fn no_damage_to_a_certificate_leads_to_a_panic() {
        let whole = example();
        for at in 0..whole.len() {
            assert_eq!(Certificate::read(&whole[..at]), None);
            for bit in 0..8 {
                let mut damaged = whole.clone();
                damaged[at] ^= 1 << bit;
                // Most damage is in the key or the signature, which is not looked at here.
                let _ = Certificate::read(&damaged);
            }
        }
    }
}
