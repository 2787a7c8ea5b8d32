//! Name constraints (RFC 5280, section 4.2.1.10).

use std::net::IpAddr;

use super::certificate::{Certificate, shortened};
use super::der::{Der, SEQUENCE, nested};
use super::names::{DNS, EMAIL, IP, URI, ascii, is_domain, mailbox, uri_host};

/// The names that a CA may issue certificates for. Only alternative names are constrained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NameConstraints {
    /// The tag of the name type, and the subtree.
    permitted: Vec<(u8, Subtree)>,
    excluded: Vec<(u8, Subtree)>,
    /// Whether there are constraints that are not enforced, such as those for directory names.
    pub(super) has_other_types: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Subtree {
    /// Lowercase. With a leading dot, it contains only the names below it.
    Domain(String),
    Mailbox(String, String),
    Network {
        address: Vec<u8>,
        mask: Vec<u8>,
    },
}

/// An alternative name in the form in which it is compared.
enum Name {
    Domain(String),
    Mailbox(String, String),
    Address(IpAddr),
}

impl NameConstraints {
    pub(super) fn read(mut value: Der<'_>) -> Option<Self> {
        let mut fields = value.read(SEQUENCE)?;
        let mut has_other_types = false;
        let mut subtrees = |number| {
            let list = fields.optional(nested(number), Der::read)?.unwrap_or(Der(&[]));
            let mut list = list.all(|list| list.read(SEQUENCE)?.any())?;
            let count = list.len();
            list.retain(|(tag, _)| [DNS, EMAIL, IP, URI].contains(tag));
            has_other_types |= list.len() < count;
            let parsed =
                list.into_iter().map(|(tag, base)| Some((tag, Subtree::parse(tag, base)?)));
            parsed.collect::<Option<Vec<_>>>()
        };
        let (permitted, excluded) = (subtrees(0)?, subtrees(1)?);
        let is_empty = permitted.is_empty() && excluded.is_empty() && !has_other_types;
        let is_valid = !is_empty && value.0.is_empty() && fields.0.is_empty();
        is_valid.then_some(Self { permitted, excluded, has_other_types })
    }

    /// Checks all alternative names of a certificate below the constrained CA.
    pub(super) fn check(&self, certificate: &Certificate) -> Result<(), String> {
        for address in &certificate.addresses {
            self.check_name(IP, "IP address", &address.to_string(), Some(Name::Address(*address)))?;
        }
        let domain = |name: &str| is_domain(name).then(|| Name::Domain(name.to_ascii_lowercase()));
        for name in &certificate.names {
            self.check_name(DNS, "DNS name", name, domain(name))?;
        }
        for uri in &certificate.extensions.uris {
            let is_named = |host: &&str| {
                !host.is_empty() && !host.contains(':') && host.parse::<IpAddr>().is_err()
            };
            self.check_name(URI, "URI", uri, uri_host(uri).filter(is_named).and_then(domain))?;
        }
        for email in &certificate.extensions.emails {
            let name = mailbox(email).map(|(local, domain)| Name::Mailbox(local, domain));
            self.check_name(EMAIL, "email address", email, name)?;
        }
        Ok(())
    }

    fn check_name(
        &self,
        tag: u8,
        kind: &str,
        text: &str,
        name: Option<Name>,
    ) -> Result<(), String> {
        let failed = |why| Err(format!("{kind} {:?} {why}", shortened(text)));
        let Some(name) = name else { return failed("cannot be matched against constraints") };
        let of_type = |(other, _): &&(u8, Subtree)| *other == tag;
        let mut permitted = self.permitted.iter().filter(of_type).peekable();
        if permitted.peek().is_some() && !permitted.any(|(_, subtree)| subtree.contains(&name)) {
            return failed("is not permitted by any constraint");
        }
        if self.excluded.iter().filter(of_type).any(|(_, subtree)| subtree.overlaps(&name)) {
            return failed("is excluded by a constraint");
        }
        Ok(())
    }
}

impl Subtree {
    fn parse(tag: u8, base: &[u8]) -> Option<Self> {
        if tag == IP {
            let (address, mask) =
                matches!(base.len(), 8 | 32).then(|| base.split_at(base.len() / 2))?;
            let bits = mask.iter().flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1));
            let is_prefix = bits.is_sorted_by(|left, right| left >= right);
            return is_prefix
                .then(|| Self::Network { address: address.to_vec(), mask: mask.to_vec() });
        }
        let text = ascii(base)?;
        if tag == EMAIL && text.contains('@') {
            return mailbox(&text).map(|(local, domain)| Self::Mailbox(local, domain));
        }
        let is_address = tag == URI && text.parse::<IpAddr>().is_ok();
        let is_valid = text != "." && is_domain(text.strip_prefix('.').unwrap_or(&text));
        (is_valid && !is_address).then(|| Self::Domain(text.to_ascii_lowercase()))
    }

    fn contains(&self, name: &Name) -> bool {
        match (self, name) {
            (Self::Domain(base), Name::Domain(name) | Name::Mailbox(_, name)) => {
                let is_whole = base.is_empty() || base.starts_with('.');
                let above = name.strip_suffix(base.as_str());
                above.is_some_and(|above| is_whole || above.is_empty() || above.ends_with('.'))
            }
            (Self::Mailbox(local, domain), Name::Mailbox(other_local, other_domain)) => {
                local == other_local && domain == other_domain
            }
            (Self::Network { address, mask }, Name::Address(other)) => {
                let other = match other {
                    IpAddr::V4(other) => other.octets().to_vec(),
                    IpAddr::V6(other) => other.octets().to_vec(),
                };
                let is_equal = |at: usize| (address[at] ^ other[at]) & mask[at] == 0;
                other.len() == address.len() && (0..other.len()).all(is_equal)
            }
            _ => false,
        }
    }

    /// Also true if the name is a wildcard that would match the base of this subtree.
    fn overlaps(&self, name: &Name) -> bool {
        if let (Self::Domain(base), Name::Domain(name)) = (self, name)
            && name.starts_with('*')
            && let Some(((_, left), (_, right))) = base.split_once('.').zip(name.split_once('.'))
            && left == right
        {
            return true;
        }
        self.contains(name)
    }
}
