//! Parses the extensions of a certificate (RFC 5280, section 4.2).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::certificate::Certificate;
use super::constraints::NameConstraints;
use super::der::{BOOLEAN, Der, INTEGER, OCTET_STRING, OID, SEQUENCE, dotted, field, nested};
use super::names::{DNS, EMAIL, IP, URI, ascii, uri_host};
use super::policies::Policies;

const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];

/// The parts of the extensions that path validation needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extensions {
    /// `None` without basic constraints.
    pub(super) is_ca: Option<bool>,
    pub(super) path_length_max: Option<usize>,
    /// Whether there are key usages, and `keyCertSign` is not among them.
    pub(super) forbids_signing: bool,
    pub(super) extended_key_usages: Vec<Vec<u8>>,
    /// The encoded subject alternative names.
    pub(super) alternative_names: Option<Vec<u8>>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<String>,
    pub(super) name_constraints: Option<NameConstraints>,
    pub(super) policies: Policies,
    pub(super) subject_key_id: Vec<u8>,
    pub(super) authority_key_id: Vec<u8>,
    /// The OID of a critical extension that is not fully understood.
    pub(super) unhandled_critical: Option<String>,
}

impl Certificate {
    pub(super) fn read_extensions(&mut self, list: Der<'_>) -> Result<(), String> {
        let list = list.all(|list| {
            let mut fields = list.read(SEQUENCE)?;
            let oid = fields.oid()?;
            let is_critical = fields.optional(BOOLEAN, Der::boolean)?.unwrap_or(false);
            Some((oid, is_critical, fields.read(OCTET_STRING)?))
        });
        let mut seen = BTreeSet::new();
        for (oid, is_critical, value) in list.ok_or("malformed extension")? {
            let failed =
                |why: &str| format!("extension {} {why}", dotted(&oid[..oid.len().min(64)]));
            if !seen.insert(oid) {
                return Err(failed("occurs twice"));
            }
            if is_critical && matches!(oid, [0x55, 0x1d, 14 | 35] | AUTHORITY_INFO_ACCESS) {
                return Err(failed("must not be marked critical"));
            }
            let is_handled =
                self.read_extension(oid, value).ok_or_else(|| failed("is malformed"))?;
            if is_critical && !is_handled {
                self.extensions.unhandled_critical = Some(dotted(&oid[..oid.len().min(64)]));
            }
        }
        Ok(())
    }

    /// Returns whether the extension is fully understood, or `None` if it is malformed.
    fn read_extension(&mut self, oid: &[u8], mut value: Der<'_>) -> Option<bool> {
        let found = &mut self.extensions;
        match oid {
            [0x55, 0x1d, 14] => found.subject_key_id = value.read(OCTET_STRING)?.0.to_vec(),
            [0x55, 0x1d, 15] => found.forbids_signing = forbids_signing(value.bits()?.0),
            [0x55, 0x1d, 17] => return self.read_alternative_names(value),
            [0x55, 0x1d, 19] => found.read_basic_constraints(value.read(SEQUENCE)?)?,
            [0x55, 0x1d, 30] => {
                let constraints = found.name_constraints.insert(NameConstraints::read(value)?);
                return Some(!constraints.has_other_types);
            }
            [0x55, 0x1d, 31] => drop(value.read(SEQUENCE)?.all(distribution_point)?),
            [0x55, 0x1d, 32] => found.policies.asserted = policies(value)?,
            [0x55, 0x1d, 33] => found.policies.mappings = value.read(SEQUENCE)?.all(mapping)?,
            [0x55, 0x1d, 35] => {
                let id = value.read(SEQUENCE)?.optional(field(0), Der::read)?;
                found.authority_key_id = id.map(|id| id.0.to_vec()).unwrap_or_default();
            }
            [0x55, 0x1d, 36] => {
                let mut fields = value.read(SEQUENCE)?;
                found.policies.require_explicit = fields.optional(field(0), Der::integer)?;
                found.policies.inhibit_mapping = fields.optional(field(1), Der::integer)?;
            }
            [0x55, 0x1d, 37] => {
                let usages = value.read(SEQUENCE)?;
                found.extended_key_usages = usages.all(|list| Some(list.oid()?.to_vec()))?;
            }
            [0x55, 0x1d, 54] => found.policies.inhibit_any = Some(value.integer(INTEGER)?),
            AUTHORITY_INFO_ACCESS => drop(value.read(SEQUENCE)?.all(access_description)?),
            _ => return Some(false),
        }
        Some(true)
    }

    /// The extension counts as understood if at least one name has a supported type.
    fn read_alternative_names(&mut self, mut value: Der<'_>) -> Option<bool> {
        self.extensions.alternative_names = Some(value.0.to_vec());
        let mut is_handled = false;
        for (tag, bytes) in value.read(SEQUENCE)?.all(Der::any)? {
            match tag {
                EMAIL => self.extensions.emails.push(ascii(bytes)?),
                DNS => self.names.push(ascii(bytes)?),
                URI => {
                    self.extensions.uris.push(ascii(bytes).filter(|uri| uri_host(uri).is_some())?)
                }
                IP => {
                    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                    self.addresses.push(address.ok()?);
                }
                _ => continue,
            }
            is_handled = true;
        }
        Some(is_handled)
    }
}

impl Extensions {
    fn read_basic_constraints(&mut self, mut fields: Der<'_>) -> Option<()> {
        self.is_ca = Some(fields.optional(BOOLEAN, Der::boolean)?.unwrap_or(false));
        let length = fields.optional(INTEGER, Der::integer)?;
        self.path_length_max = length.map(usize::try_from).transpose().ok()?;
        Some(())
    }
}

fn forbids_signing(usages: &[u8]) -> bool {
    const KEY_CERT_SIGN: u8 = 0x04;
    let byte = |at: usize| usages.get(at).copied().unwrap_or(0);
    // Nine usages are defined.
    (byte(0) != 0 || byte(1) >= 0x80) && byte(0) & KEY_CERT_SIGN == 0
}

fn policies(mut value: Der<'_>) -> Option<BTreeSet<Vec<u8>>> {
    let list = value.read(SEQUENCE)?.all(|list| Some(list.read(SEQUENCE)?.big_oid()?.to_vec()))?;
    let count = list.len();
    Some(BTreeSet::from_iter(list)).filter(|unique| unique.len() == count)
}

fn mapping(list: &mut Der<'_>) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut fields = list.read(SEQUENCE)?;
    Some((fields.read(OID)?.0.to_vec(), fields.read(OID)?.0.to_vec()))
}

/// Nothing is fetched from these URLs, but etcd rejects a certificate if they are malformed.
fn distribution_point(list: &mut Der<'_>) -> Option<()> {
    if let Some(mut name) = list.read(SEQUENCE)?.optional(nested(0), Der::read)? {
        let mut names = name.read(nested(0))?;
        while names.optional(URI, Der::read)?.is_some() {}
    }
    Some(())
}

fn access_description(list: &mut Der<'_>) -> Option<()> {
    let mut fields = list.read(SEQUENCE)?;
    fields.oid()?;
    fields.optional(URI, Der::read).map(drop)
}
