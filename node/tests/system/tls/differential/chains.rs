//! The certificate chains that are presented to both revd and etcd. Each differs from an ordinary
//! valid chain in one property, which the name of the case states.

use self::Expected::*;
use super::der::{
    Der, NULL, TRUE, bits, cn, directory_name, dns, email, int, ip, name, oid, seq, tlv, uri,
};
use super::generate::{
    ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, Chain, EXTENDED_KEY_USAGE, KEY_USAGE, Key,
    NAME_CONSTRAINTS, POLICIES, Spec,
};

/// The roles in which a chain is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Accepted,
    Rejected,
    /// Rejected, because the CA file cannot be loaded.
    InvalidCaFile,
    Client,
    ClientAndPeer,
    Server,
    /// The exceptions in docs/guides/tls.md. revd rejects the chain, and etcd accepts it in all
    /// roles, from clients and peers, or from servers.
    Exception,
    ClientException,
    ServerException,
}

/// Each method returns whether revd and etcd accept the chain.
impl Expected {
    pub(super) fn as_client(self) -> [bool; 2] {
        let is_accepted = matches!(self, Accepted | Client | ClientAndPeer);
        [is_accepted, is_accepted || matches!(self, Exception | ClientException)]
    }

    pub(super) fn as_peer(self) -> [bool; 2] {
        if self == Client { [false; 2] } else { self.as_client() }
    }

    pub(super) fn as_server(self) -> [bool; 2] {
        let is_accepted = matches!(self, Accepted | Server);
        [is_accepted, is_accepted || matches!(self, Exception | ServerException)]
    }
}

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) expected: Expected,
    pub(super) change: fn(&mut Chain),
}

pub(super) fn cases() -> impl Iterator<Item = &'static Case> {
    [FIELDS, ALGORITHMS, USAGES, NAMES, CONSTRAINTS, POLICY, PATHS].into_iter().flatten()
}

macro_rules! cases {
    ($chain:ident; $($name:literal $expected:expr => $($change:expr),+;)*) => {
        &[$(Case { name: $name, expected: $expected, change: |$chain| { $($change;)+ } }),*]
    };
}

pub(super) const RSA: &str = "RSA -pkeyopt rsa_keygen_bits:2048";
pub(super) const RSA_1024: &str = "RSA -pkeyopt rsa_keygen_bits:1024";
const RSA_2056: &str = "RSA -pkeyopt rsa_keygen_bits:2056";
const RSA_3072: &str = "RSA -pkeyopt rsa_keygen_bits:3072";
pub(super) const RSA_E3: &str = "RSA -pkeyopt rsa_keygen_bits:2048 -pkeyopt rsa_keygen_pubexp:3";
const RSA_PSS: &str = "RSA-PSS -pkeyopt rsa_keygen_bits:2048";
pub(super) const P224: &str = "EC -pkeyopt ec_paramgen_curve:P-224";
pub(super) const P384: &str = "EC -pkeyopt ec_paramgen_curve:P-384";
pub(super) const P521: &str = "EC -pkeyopt ec_paramgen_curve:P-521";
const K256: &str = "EC -pkeyopt ec_paramgen_curve:secp256k1";
const EXPLICIT: &str = "EC -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:explicit";

const SERVER_AUTH: &str = "1.3.6.1.5.5.7.3.1";
const CLIENT_AUTH: &str = "1.3.6.1.5.5.7.3.2";
const ANY_USAGE: &str = "2.5.29.37.0";
const ANY_POLICY: &str = "2.5.29.32.0";
const UUID: &str = "2.25.329800735698586629295641978511506172918";
const AUTHORITY_INFO: &str = "1.3.6.1.5.5.7.1.1";

fn utc(text: &str) -> Der {
    tlv(0x17, text)
}

fn usages(spec: &mut Spec, ids: &[&str]) {
    spec.set(EXTENDED_KEY_USAGE, seq(&ids.iter().map(|id| oid(id)).collect::<Vec<_>>()));
}

fn path_length(spec: &mut Spec, max: u8) {
    spec.critical(BASIC_CONSTRAINTS, seq(&[TRUE.to_vec(), int(max)]));
}

fn subtrees(tag: u8, bases: &[Der]) -> Der {
    tlv(tag, bases.iter().flat_map(|base| tlv(0x30, base)).collect::<Vec<_>>())
}

fn permit(chain: &mut Chain, base: Der, name: Der) {
    chain.mid.critical(NAME_CONSTRAINTS, seq(&[subtrees(0xa0, &[base])]));
    chain.leaf.names(&[name]);
}

fn exclude(chain: &mut Chain, base: Der, name: Der) {
    chain.mid.critical(NAME_CONSTRAINTS, seq(&[subtrees(0xa1, &[base])]));
    chain.leaf.names(&[name]);
}

fn policies(spec: &mut Spec, ids: &[&str]) {
    spec.critical(POLICIES, seq(&ids.iter().map(|id| seq(&[oid(id)])).collect::<Vec<_>>()));
}

fn require_policy(spec: &mut Spec, after: u8) {
    spec.critical("2.5.29.36", seq(&[tlv(0x80, [after])]));
}

/// The intermediate requires an explicit policy. Both certificates assert one.
fn explicit(chain: &mut Chain, mid: &str, leaf: &str) {
    require_policy(&mut chain.mid, 0);
    policies(&mut chain.mid, &[mid]);
    policies(&mut chain.leaf, &[leaf]);
}

fn map_policy(spec: &mut Spec, from: &str, to: &str) {
    spec.critical("2.5.29.33", seq(&[seq(&[oid(from), oid(to)])]));
}

/// Adds an intermediate that maps 1.2.3 to 1.2.4, below one that allows `skip` more mappings.
fn map_below(chain: &mut Chain, skip: u8) {
    explicit(chain, "1.2.3", "1.2.4");
    chain.mid.critical("2.5.29.36", seq(&[tlv(0x80, [0]), tlv(0x81, [skip])]));
    let mut lower = Spec::ca("lower");
    policies(&mut lower, &["1.2.3"]);
    map_policy(&mut lower, "1.2.3", "1.2.4");
    chain.lower.push(lower);
}

fn distribution_points() -> Der {
    seq(&[seq(&[tlv(0xa0, tlv(0xa0, uri("http://ca.invalid/crl")))])])
}

fn authority_info() -> Der {
    seq(&[seq(&[oid("1.3.6.1.5.5.7.48.1"), uri("http://ca.invalid/ocsp")])])
}

/// An RSA public key without a known private key.
fn rsa_public(bytes: usize, parameters: &[u8]) -> Option<Der> {
    let key = seq(&[tlv(2, [&[0][..], &vec![0xcd; bytes]].concat()), tlv(2, [1, 0, 1])]);
    Some(seq(&[seq(&[oid("1.2.840.113549.1.1.1"), parameters.to_vec()]), bits(&key)]))
}

fn rsa_algorithms(inner: &[u8], outer: &[u8]) -> Option<[Der; 2]> {
    Some([inner, outer].map(|parameters| seq(&[oid("1.2.840.113549.1.1.11"), parameters.to_vec()])))
}

fn variant(spec: &Spec, change: impl FnOnce(&mut Spec)) -> Spec {
    let mut spec = spec.clone();
    change(&mut spec);
    spec
}

fn expire(spec: &mut Spec) {
    spec.not_after = utc("210101000000Z");
}

/// An unrelated certificate.
fn stranger(change: impl FnOnce(&mut Spec)) -> Der {
    let spec = variant(&Spec::ca("stranger"), change);
    spec.signed_by(&spec)
}

fn many_names(count: usize) -> Vec<Der> {
    (0..count).map(|number| dns(&format!("member-{number:05}.etcd.example"))).collect()
}

pub(super) fn with_every_extension(chain: &mut Chain) {
    let bases = [dns("etcd"), uri(".site"), email("a@b.site"), ip(&[127, 0, 0, 0, 255, 0, 0, 0])];
    let constraints = seq(&[subtrees(0xa0, &bases), subtrees(0xa1, &[dns("x.y.etcd")])]);
    chain.mid.critical(NAME_CONSTRAINTS, constraints);
    chain.mid.critical(KEY_USAGE, tlv(3, [1, 6]));
    chain.mid.set("2.5.29.14", tlv(4, [7]));
    chain.mid.set("2.5.29.54", int(1));
    path_length(&mut chain.mid, 0);
    explicit(chain, "1.2.3", "1.2.4");
    map_policy(&mut chain.mid, "1.2.3", "1.2.4");
    let leaf = &mut chain.leaf;
    leaf.subject = name(&[("2.5.4.10", tlv(0x13, "O 1")), ("2.5.4.3", tlv(0x1e, b"\0m"))]);
    leaf.names(&[dns("*.etcd"), uri("s://u@a.site:1/p%20?q#f"), email("a@b.site")]);
    leaf.set("2.5.29.35", seq(&[tlv(0x80, [7])]));
    leaf.set("2.5.29.31", distribution_points());
    leaf.set(AUTHORITY_INFO, authority_info());
    leaf.critical(BASIC_CONSTRAINTS, seq(&[]));
    usages(leaf, &[CLIENT_AUTH, SERVER_AUTH]);
}

const FIELDS: &[Case] = cases! { c;
    "plain" Accepted => c.leaf.serial = int(2);
    "leaf of version 1" ClientAndPeer => c.leaf.version_1();
    "intermediate of version 1" Rejected => c.mid.version_1();
    "root of version 1" Accepted => c.root.version_1();
    "version 1 with extensions" ClientAndPeer => c.leaf.version.clear();
    "version 2" ClientAndPeer => c.leaf.version = tlv(0xa0, int(1));
    "version 4" Rejected => c.leaf.version = tlv(0xa0, int(3));
    "serial 0" Accepted => c.leaf.serial = int(0);
    "serial of 40 bytes" Accepted => c.leaf.serial = tlv(2, [0x11; 40]);
    "negative serial" Rejected => c.leaf.serial = int(0x80);
    "negative serial of the root" InvalidCaFile => c.root.serial = int(0x80);
    "padded serial" Rejected => c.leaf.serial = tlv(2, [0, 1]);
    "unique identifiers" Accepted =>
        c.leaf.unique_ids = [tlv(0x81, [0, 1]), tlv(0x82, [0, 2])].concat();
    "expired leaf" Rejected => expire(&mut c.leaf);
    "expired intermediate" Rejected => expire(&mut c.mid);
    "expired root" Rejected => expire(&mut c.root);
    "future leaf" Rejected => c.leaf.not_before = tlv(0x18, "21100101000000Z");
    "future root" Rejected => c.root.not_before = tlv(0x18, "21100101000000Z");
    "never expires" Accepted => c.leaf.not_after = tlv(0x18, "99991231235959Z");
    "valid since 1950" Accepted => c.leaf.not_before = utc("500101000000Z");
    "valid since the year 1" Accepted => c.leaf.not_before = tlv(0x18, "00010101000000Z");
    "time without seconds" Accepted => c.leaf.not_before = utc("2001010000Z");
    "time with an offset" Accepted => c.leaf.not_before = utc("200101000000+0100");
    "time without a zone" Rejected => c.leaf.not_before = utc("200101000000");
    "time with a fraction" Rejected => c.leaf.not_before = tlv(0x18, "20200101000000.5Z");
    "February 30" Rejected => c.leaf.not_before = utc("200230000000Z");
    "leap second" Rejected => c.leaf.not_before = utc("161231235960Z");
    "empty subject" Accepted => c.leaf.subject = seq(&[]);
    "empty subject of the intermediate" Accepted => c.mid.subject = seq(&[]);
    "subject of the issuer" Accepted => c.leaf.subject = c.mid.subject.clone();
    "PrintableString with * and &" Accepted => c.leaf.subject = cn(0x13, "*&");
    "PrintableString with _" Rejected => c.leaf.subject = cn(0x13, "a_b");
    "T61String" Accepted => c.leaf.subject = cn(0x14, b"\xe4");
    "BMPString" Accepted => c.leaf.subject = cn(0x1e, b"\0a");
    "UniversalString" Rejected => c.leaf.subject = cn(0x1c, b"\0\0\0a");
    "invalid UTF-8" Rejected => c.leaf.subject = cn(0x0c, b"\xff");
    "attribute that is no string" Rejected => c.leaf.subject = name(&[("2.5.4.45", bits(&[1]))]);
    "issuer in another string type" Rejected => c.leaf.issuer = Some(cn(0x13, "intermediate"));
    "issuer in other case" Rejected => c.leaf.issuer = Some(cn(0x0c, "Intermediate"));
    "unknown extension" Accepted => c.leaf.set("1.2.3.4", vec![0xff]);
    "unknown critical extension" Rejected => c.leaf.critical("1.2.3.4", NULL.to_vec());
    "unknown critical extension of the intermediate" Rejected =>
        c.mid.critical("1.2.3.4", seq(&[]));
    "unknown critical extension of the root" Rejected => c.root.critical("1.2.3.4", seq(&[]));
    "extension named by a UUID" Rejected => c.leaf.set(UUID, NULL.to_vec());
    "repeated extension" Rejected => c.leaf.extensions.extend_from_within(..);
    "explicitly not critical" Accepted =>
        c.leaf.extensions.push(("", seq(&[oid("1.2.3"), tlv(1, [0]), tlv(4, [])])));
    "boolean 1" Rejected => c.mid.set(BASIC_CONSTRAINTS, seq(&[tlv(1, [1])]));
    "critical subject key id" Rejected => c.leaf.critical("2.5.29.14", tlv(4, [1]));
    "critical authority key id" Rejected => c.leaf.critical("2.5.29.35", seq(&[]));
    "mismatched key ids" Accepted =>
        c.mid.set("2.5.29.14", tlv(4, [1])), c.leaf.set("2.5.29.35", seq(&[tlv(0x80, [2])]));
    "critical distribution points" Accepted => c.leaf.critical("2.5.29.31", distribution_points());
    "malformed distribution points" Rejected => c.leaf.set("2.5.29.31", seq(&[int(1)]));
    "authority information" Accepted => c.leaf.set(AUTHORITY_INFO, authority_info());
    "critical authority information" Rejected => c.leaf.critical(AUTHORITY_INFO, authority_info());
    "every extension" Accepted => with_every_extension(c);
};

const ALGORITHMS: &[Case] = cases! { c;
    "RSA leaf" Accepted => c.leaf.key = Key::of(RSA);
    "RSA leaf of 2056 bits" Accepted => c.leaf.key = Key::of(RSA_2056);
    "RSA leaf with exponent 3" Accepted => c.leaf.key = Key::of(RSA_E3);
    "RSA leaf of 1024 bits" Exception => c.leaf.key = Key::of(RSA_1024);
    "RSA-PSS leaf" Rejected => c.leaf.key = Key::of(RSA_PSS);
    "P-224 leaf" ClientException => c.leaf.key = Key::of(P224);
    "P-384 leaf" Accepted => c.leaf.key = Key::of(P384);
    "P-521 leaf" Accepted => c.leaf.key = Key::of(P521);
    "secp256k1 leaf" Rejected => c.leaf.key = Key::of(K256);
    "leaf with explicit curve parameters" Rejected => c.leaf.key = Key::of(EXPLICIT);
    "leaf with a compressed point" Rejected => c.leaf.public_key = Some(c.leaf.key.compressed());
    "Ed25519 leaf" Accepted => c.leaf.key = Key::of("ED25519");
    "leaf with another's public key" Rejected => c.leaf.public_key = rsa_public(256, NULL);
    "RSA root" Accepted => c.root.key = Key::of(RSA);
    "RSA root of 3072 bits" Accepted => c.root.key = Key::of(RSA_3072);
    "RSA root with exponent 3" Accepted => c.root.key = Key::of(RSA_E3);
    "RSA root of 1024 bits" Exception => c.root.key = Key::of(RSA_1024);
    "RSA intermediate of 1024 bits" Exception => c.mid.key = Key::of(RSA_1024);
    "P-224 root" Exception => c.root.key = Key::of(P224);
    "P-384 root" Accepted => c.root.key = Key::of(P384);
    "P-521 root" Accepted => c.root.key = Key::of(P521);
    "secp256k1 root" InvalidCaFile => c.root.key = Key::of(K256);
    "Ed25519 root" Accepted => c.root.key = Key::of("ED25519");
    "Ed448 root" Rejected => c.root.key = Key::of("ED448");
    "ECDSA with SHA-1" Rejected => c.leaf.hash = "sha1";
    "ECDSA with SHA-224" Rejected => c.leaf.hash = "sha224";
    "ECDSA with SHA-384" Accepted => c.leaf.hash = "sha384";
    "ECDSA with SHA-512" Accepted => c.leaf.hash = "sha512";
    "root that signed itself with SHA-1" Accepted => c.root.hash = "sha1";
    "root with a wrong signature" Accepted => c.root.signer = Some(Key::p256());
    "intermediate with a wrong signature" Rejected => c.mid.signer = Some(Key::p256());
    "leaf with a wrong signature" Rejected => c.leaf.signer = Some(Key::p256());
    "RSA with MD5" Rejected => c.mid.key = Key::of(RSA), c.leaf.hash = "md5";
    "RSA with SHA-1" Rejected => c.mid.key = Key::of(RSA), c.leaf.hash = "sha1";
    "RSA with SHA-384" Accepted => c.mid.key = Key::of(RSA), c.leaf.hash = "sha384";
    "RSA with SHA-512" Accepted => c.mid.key = Key::of(RSA), c.leaf.hash = "sha512";
    "RSA-PSS" Accepted => c.mid.key = Key::of(RSA), c.leaf.pss_salt = Some(32);
    "RSA-PSS with SHA-512" Accepted =>
        c.mid.key = Key::of(RSA), c.leaf.hash = "sha512", c.leaf.pss_salt = Some(64);
    "RSA-PSS with a short salt" Rejected => c.mid.key = Key::of(RSA), c.leaf.pss_salt = Some(20);
    "RSA without parameters" Accepted =>
        c.mid.key = Key::of(RSA), c.leaf.algorithms = rsa_algorithms(&[], &[]);
    "two signature algorithms" Rejected =>
        c.mid.key = Key::of(RSA), c.leaf.algorithms = rsa_algorithms(NULL, &[]);
    "ECDSA signature declared as RSA" Rejected => c.leaf.algorithms = rsa_algorithms(NULL, NULL);
};

const USAGES: &[Case] = cases! { c;
    "clientAuth" ClientAndPeer => usages(&mut c.leaf, &[CLIENT_AUTH]);
    "serverAuth" Server => usages(&mut c.leaf, &[SERVER_AUTH]);
    "both usages" Accepted => usages(&mut c.leaf, &[SERVER_AUTH, CLIENT_AUTH]);
    "anyExtendedKeyUsage" Accepted => usages(&mut c.leaf, &[ANY_USAGE]);
    "code signing" Rejected => usages(&mut c.leaf, &["1.3.6.1.5.5.7.3.3"]);
    "unknown usage" Rejected => usages(&mut c.leaf, &["1.2.3"]);
    "server gated cryptography" Rejected => usages(&mut c.leaf, &["2.16.840.1.113730.4.1"]);
    "empty list of usages" Accepted => usages(&mut c.leaf, &[]);
    "critical usages" Accepted => c.leaf.critical(EXTENDED_KEY_USAGE, seq(&[oid(ANY_USAGE)]));
    "intermediate for clients" ClientAndPeer => usages(&mut c.mid, &[CLIENT_AUTH]);
    "intermediate for servers" Server => usages(&mut c.mid, &[SERVER_AUTH]);
    "intermediate for any usage" Accepted => usages(&mut c.mid, &[ANY_USAGE]);
    "root for servers" Server => usages(&mut c.root, &[SERVER_AUTH]);
    "leaf only for encipherment" Accepted => c.leaf.critical(KEY_USAGE, tlv(3, [5, 0x20]));
    "key usage with set padding" Rejected => c.leaf.set(KEY_USAGE, tlv(3, [7, 0x81]));
    "intermediate with keyCertSign" Accepted => c.mid.critical(KEY_USAGE, tlv(3, [2, 4]));
    "intermediate without keyCertSign" Rejected => c.mid.critical(KEY_USAGE, tlv(3, [7, 0x80]));
    "intermediate with no key usage set" Accepted => c.mid.critical(KEY_USAGE, bits(&[]));
    "root without keyCertSign" Rejected => c.root.critical(KEY_USAGE, tlv(3, [7, 0x80]));
    "leaf marked as CA" Accepted => c.leaf.critical(BASIC_CONSTRAINTS, seq(&[TRUE.to_vec()]));
    "leaf with a path length" Accepted => c.leaf.set(BASIC_CONSTRAINTS, seq(&[int(0)]));
    "intermediate with CA:FALSE" Rejected => c.mid.set(BASIC_CONSTRAINTS, seq(&[]));
    "intermediate without basic constraints" Rejected => c.mid.remove(BASIC_CONSTRAINTS);
    "basic constraints not critical" Accepted =>
        c.mid.set(BASIC_CONSTRAINTS, seq(&[TRUE.to_vec()]));
    "root with CA:FALSE" Rejected => c.root.set(BASIC_CONSTRAINTS, seq(&[]));
    "root without basic constraints" Rejected => c.root.remove(BASIC_CONSTRAINTS);
    "path length 0 of the root" Rejected => path_length(&mut c.root, 0);
    "path length 1 of the root" Accepted => path_length(&mut c.root, 1);
    "path length 0 of the intermediate" Accepted => path_length(&mut c.mid, 0);
    "negative path length" Rejected => path_length(&mut c.mid, 0xff);
    "self-issued CA counts for the path length" Rejected =>
        path_length(&mut c.mid, 0), c.lower.push(Spec::ca("intermediate"));
};

const NAMES: &[Case] = cases! { c;
    "no alternative names" ClientAndPeer => c.leaf.remove(ALTERNATIVE_NAMES);
    "address in the common name" ClientAndPeer =>
        c.leaf.remove(ALTERNATIVE_NAMES), c.leaf.subject = cn(0x0c, "127.0.0.1");
    "empty alternative names" ClientAndPeer => c.leaf.set(ALTERNATIVE_NAMES, seq(&[]));
    "another address" Client => c.leaf.set(ALTERNATIVE_NAMES, seq(&[ip(&[127, 0, 0, 2])]));
    "IPv4-mapped address" Accepted => c.leaf.set(
        ALTERNATIVE_NAMES, seq(&[ip(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 127, 0, 0, 1])]));
    "only localhost" ClientAndPeer => c.leaf.set(ALTERNATIVE_NAMES, seq(&[dns("localhost")]));
    "only a URI" ClientAndPeer => c.leaf.critical(ALTERNATIVE_NAMES, seq(&[uri("spiffe://a/b")]));
    "only a directory name" ClientAndPeer =>
        c.leaf.set(ALTERNATIVE_NAMES, seq(&[directory_name("a")]));
    "only a directory name, critical" Rejected =>
        c.leaf.critical(ALTERNATIVE_NAMES, seq(&[directory_name("a")]));
    "other name" Accepted => c.leaf.names(&[tlv(0xa0, [oid("1.2.3"), tlv(0xa0, NULL)].concat())]);
    "address of 5 bytes" Rejected => c.leaf.names(&[ip(&[1; 5])]);
    "short wildcard" Accepted => c.leaf.names(&[dns("*.etcd")]);
    "empty DNS name" Accepted => c.leaf.names(&[dns("")]);
    "DNS name with a space and a port" Accepted => c.leaf.names(&[dns("a b:2379")]);
    "DNS name with a final dot" Accepted => c.leaf.names(&[dns("etcd.")]);
    "DNS name that is not ASCII" Rejected => c.leaf.names(&[dns("ä.etcd")]);
    "malformed email address" Accepted => c.leaf.names(&[email("a")]);
    "URN" Accepted => c.leaf.names(&[uri("urn:uuid:1%")]);
    "relative URI" Accepted => c.leaf.names(&[uri("a/b:c")]);
    "URI with IPv6" Accepted => c.leaf.names(&[uri("https://[::1]:2379/")]);
    "URI without a scheme" Rejected => c.leaf.names(&[uri("127.0.0.1:2379")]);
    "URI with a space in its host" Rejected => c.leaf.names(&[uri("https://a b/")]);
    "URI with a bad port" Rejected => c.leaf.names(&[uri("https://a:b/")]);
    "URI with a bad escape" Rejected => c.leaf.names(&[uri("https://a/%zz")]);
    "URI with an empty label" Rejected => c.leaf.names(&[uri("https://a..b/")]);
    "1,000 names" Accepted => c.leaf.names(&many_names(1_000));
    "3,000 names, more than 64 KiB" ServerException => c.leaf.names(&many_names(3_000));
};

const CONSTRAINTS: &[Case] = cases! { c;
    "permitted domain" Accepted => permit(c, dns("etcd"), dns("etcd"));
    "permitted subdomain" Accepted => permit(c, dns("ETCD"), dns("a.b.Etcd"));
    "permitted wildcard" Accepted => permit(c, dns("etcd"), dns("*.etcd"));
    "other domain" Rejected => permit(c, dns("etcd"), dns("other"));
    "suffix within a label" Rejected => permit(c, dns("etcd"), dns("myetcd"));
    "below a leading dot" Accepted => permit(c, dns(".etcd"), dns("a.etcd"));
    "at a leading dot" Rejected => permit(c, dns(".etcd"), dns("etcd"));
    "all domains permitted" Accepted => permit(c, dns(""), dns("a"));
    "constraint with a final dot" Rejected => permit(c, dns("etcd."), dns("a.etcd"));
    "constrained name with a final dot" Rejected => permit(c, dns(""), dns("a."));
    "excluded domain" Rejected => exclude(c, dns("etcd"), dns("a.etcd"));
    "domain that is not excluded" Accepted => exclude(c, dns("etcd"), dns("a.other"));
    "all domains excluded" Rejected => exclude(c, dns(""), dns("a"));
    "wildcard over an excluded name" Rejected => exclude(c, dns("a.etcd"), dns("*.etcd"));
    "wildcard above an excluded name" Accepted => exclude(c, dns("a.b.etcd"), dns("*.etcd"));
    "common name is not constrained" Accepted =>
        permit(c, dns("etcd"), dns("etcd")), c.leaf.subject = cn(0x0c, "other.example");
    "permitted network" Accepted => permit(c, ip(&[127, 0, 0, 0, 255, 128, 0, 0]), dns("a"));
    "other network" Rejected => permit(c, ip(&[10, 0, 0, 0, 255, 0, 0, 0]), dns("a"));
    "only IPv6 permitted" Rejected => permit(c, ip(&[0; 32]), dns("a"));
    "IPv6 excluded" Accepted => exclude(c, ip(&[0; 32]), dns("a"));
    "IPv4 excluded" Rejected => exclude(c, ip(&[0; 8]), dns("a"));
    "mask with a gap" Rejected => permit(c, ip(&[127, 0, 0, 0, 255, 0, 255, 0]), dns("a"));
    "permitted URI" Accepted => permit(c, uri(".site"), uri("spiffe://a.site/b"));
    "permitted URI with a port" Accepted => permit(c, uri("site"), uri("https://u@a.site:1"));
    "other URI" Rejected => permit(c, uri(".site"), uri("spiffe://a.other/b.site"));
    "excluded URI" Rejected => exclude(c, uri("a.site"), uri("spiffe://A.site/b"));
    "constrained URI without a host" Rejected => permit(c, dns("a"), uri("urn:a:b"));
    "constrained URI with an address" Rejected => exclude(c, uri("a"), uri("https://10.0.0.1/"));
    "URI constraint that is an address" Rejected => permit(c, uri("10.0.0.1"), dns("a"));
    "permitted mailbox" Accepted => permit(c, email("a@site"), email("\"a\"@SITE"));
    "mailbox in other case" Rejected => permit(c, email("a@site"), email("A@site"));
    "permitted mail domain" Accepted => permit(c, email("site"), email("a@b.site"));
    "excluded mail domain" Rejected => exclude(c, email("site"), email("a@site"));
    "constrained malformed mailbox" Rejected => permit(c, dns("a"), email("a..b@site"));
    "critical directory constraint" Rejected => permit(c, directory_name("leaf"), dns("a"));
    "directory constraint, not critical" Accepted =>
        c.mid.set(NAME_CONSTRAINTS, seq(&[subtrees(0xa0, &[directory_name("other")])]));
    "empty constraints" Rejected => c.mid.set(NAME_CONSTRAINTS, seq(&[]));
    "constraint of the root" Rejected =>
        c.root.set(NAME_CONSTRAINTS, seq(&[subtrees(0xa1, &[ip(&[0; 8])])]));
    "constraint on an intermediate's name" Rejected =>
        c.root.set(NAME_CONSTRAINTS, seq(&[subtrees(0xa0, &[dns("a")])])), c.mid.names(&[dns("b")]);
    "constraint on the CA's own name" Accepted =>
        permit(c, dns("a"), dns("a")), c.mid.names(&[dns("b")]);
    "constraint of the leaf" Accepted =>
        c.leaf.critical(NAME_CONSTRAINTS, seq(&[subtrees(0xa1, &[ip(&[0; 8])])]));
    "constrained leaf without names" ClientAndPeer =>
        permit(c, dns("a"), dns("a")), c.leaf.remove(ALTERNATIVE_NAMES);
};

const POLICY: &[Case] = cases! { c;
    "critical policy" Accepted => policies(&mut c.leaf, &["1.2.3"]);
    "critical policy of the root" Accepted => policies(&mut c.root, &["1.2.3"]);
    "policy named by a UUID" Accepted => policies(&mut c.leaf, &[UUID]);
    "repeated policy" Rejected => policies(&mut c.leaf, &["1.2.3", "1.2.3"]);
    "different policies" Accepted =>
        policies(&mut c.mid, &["1.2.3"]), policies(&mut c.leaf, &["1.2.4"]);
    "required policy is missing" Rejected => require_policy(&mut c.mid, 0);
    "policy required after 1" Rejected => require_policy(&mut c.mid, 1);
    "policy required after 2" Accepted => require_policy(&mut c.mid, 2);
    "policy required by the root" Accepted => require_policy(&mut c.root, 0);
    "policy required by the leaf" Rejected => require_policy(&mut c.leaf, 0);
    "policy required below the leaf" Accepted => require_policy(&mut c.leaf, 1);
    "required policy is there" Accepted => explicit(c, "1.2.3", "1.2.3");
    "required policy differs" Rejected => explicit(c, "1.2.3", "1.2.4");
    "anyPolicy of the intermediate" Accepted => explicit(c, ANY_POLICY, "1.2.3");
    "anyPolicy of the leaf" Accepted => explicit(c, "1.2.3", ANY_POLICY);
    "inhibited anyPolicy" Rejected =>
        explicit(c, "1.2.3", ANY_POLICY), c.mid.critical("2.5.29.54", int(0));
    "anyPolicy inhibited later" Accepted =>
        explicit(c, "1.2.3", ANY_POLICY), c.mid.critical("2.5.29.54", int(1));
    "mapped policy" Accepted =>
        explicit(c, "1.2.3", "1.2.4"), map_policy(&mut c.mid, "1.2.3", "1.2.4");
    "policy that was mapped away" Rejected =>
        explicit(c, "1.2.3", "1.2.3"), map_policy(&mut c.mid, "1.2.3", "1.2.4");
    "mapping to anyPolicy" Rejected =>
        policies(&mut c.mid, &["1.2.3"]), map_policy(&mut c.mid, "1.2.3", ANY_POLICY);
    "inhibited mapping" Rejected => map_below(c, 0);
    "mapping inhibited later" Accepted => map_below(c, 1);
};

const PATHS: &[Case] = cases! { c;
    "missing intermediate" Rejected => c.arrange = |_, i| i.presented.truncate(1);
    "presented root" Accepted => c.arrange = |_, i| i.presented.push(i.roots[0].clone());
    "presented root that is not trusted" Rejected =>
        c.arrange = |_, i| i.presented.push(std::mem::replace(&mut i.roots[0], stranger(|_| {})));
    "repeated intermediate" Accepted => c.arrange = |_, i| i.presented.extend_from_within(1..);
    "intermediate before the leaf" Rejected => c.arrange = |_, i| i.presented.reverse();
    "intermediates in reverse order" Accepted =>
        c.lower.push(Spec::ca("lower")), c.arrange = |_, i| i.presented.swap(1, 2);
    "20 intermediates" Accepted => c.lower.extend((1..20).map(|n| Spec::ca(&n.to_string())));
    "101 intermediates" Rejected => c.lower.extend((1..101).map(|n| Spec::ca(&n.to_string())));
    "unrelated certificate" Accepted => c.arrange = |_, i| i.presented.insert(1, stranger(expire));
    "unrelated weak certificate" Accepted =>
        c.arrange = |_, i| i.presented.push(stranger(|s| s.public_key = rsa_public(64, NULL)));
    "unrelated RSA key of 8200 bits" Rejected =>
        c.arrange = |_, i| i.presented.push(stranger(|s| s.public_key = rsa_public(1_025, NULL)));
    "unrelated RSA key without parameters" Rejected =>
        c.arrange = |_, i| i.presented.push(stranger(|s| s.public_key = rsa_public(256, &[])));
    "unrelated garbage" Rejected => c.arrange = |_, i| i.presented.push(seq(&[]));
    "data after the leaf" Rejected => c.arrange = |_, i| i.presented[0].push(0);
    "trusted intermediate" Accepted =>
        c.mid.subject = cn(0x0c, "trusted"), c.arrange = |_, i| i.roots = i.presented.split_off(1);
    "trusted leaf" Accepted => c.arrange = |_, i| i.roots = vec![i.presented[0].clone()];
    "trusted expired leaf" Rejected =>
        expire(&mut c.leaf), c.arrange = |_, i| i.roots = vec![i.presented[0].clone()];
    "trusted leaf signed with SHA-1" Accepted =>
        c.leaf.hash = "sha1", c.arrange = |_, i| i.roots = vec![i.presented[0].clone()];
    "self-signed leaf" Rejected => c.arrange = |c, i| i.presented = vec![c.leaf.signed_by(&c.leaf)];
    "expired and renewed root" Accepted =>
        c.arrange = |c, i| i.roots.insert(0, variant(&c.root, expire).signed_by(&c.root));
    "expired and renewed intermediate" Accepted =>
        c.arrange = |c, i| i.presented.insert(1, variant(&c.mid, expire).signed_by(&c.root));
    "two roots of one name" Accepted =>
        c.arrange = |c, i| i.roots.insert(0, stranger(|s| s.subject = c.root.subject.clone()));
    "cross-signed intermediate" Accepted =>
        c.arrange = |c, i| i.presented.insert(1, c.mid.signed_by(&Spec::ca("unknown")));
    "intermediates that sign each other" Rejected => c.arrange = |c, i| {
        let other = Spec::ca("other");
        i.presented.splice(1.., [c.mid.signed_by(&other), other.signed_by(&c.mid)]);
    };
    "one of two paths violates a constraint" Accepted => c.arrange = |c, i| {
        let limited = variant(&c.mid, |mid| usages(mid, &["1.2.3"]));
        i.presented.insert(1, limited.signed_by(&c.root));
    };
};

/// A DNS name in a certificate, and whether it matches `m0.etcd`, `m_1.a.1`, `Fqdn.Example.`,
/// `odd+name` or `::2`.
pub(super) const HOST_CASES: &[(&str, bool)] = &[
    ("m0.etcd", true),
    ("M0.ETCD", true),
    ("*.etcd", true),
    ("m1.etcd", false),
    ("etcd", false),
    ("m0.etcd.", false),
    ("*", false),
    ("*.*", false),
    ("m*.etcd", false),
    ("m0.*", false),
    ("*.m0.etcd", false),
    ("*.1", false),
    ("*.a.1", true),
    ("m_1.a.1", true),
    ("fqdn.example", true),
    ("fqdn.example.", true),
    ("*.example", true),
    ("*.example.", false),
    ("Odd+Name", true),
    ("::2", false),
];
