//! Generates certificate chains in which every field can be changed.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use rcgen::{KeyPair, PublicKeyData, SigningKey};

use super::der::{Der, NULL, TRUE, bits, cn, int, ip, oid, pem, seq, tlv};

pub(super) const KEY_USAGE: &str = "2.5.29.15";
pub(super) const ALTERNATIVE_NAMES: &str = "2.5.29.17";
pub(super) const BASIC_CONSTRAINTS: &str = "2.5.29.19";
pub(super) const NAME_CONSTRAINTS: &str = "2.5.29.30";
pub(super) const POLICIES: &str = "2.5.29.32";
pub(super) const EXTENDED_KEY_USAGE: &str = "2.5.29.37";

/// Runs openssl with `input` on its standard input, and returns its output.
pub(super) fn openssl(arguments: &str, input: &[u8]) -> Vec<u8> {
    let mut command = Command::new("openssl");
    command.args(arguments.split_whitespace()).stdin(Stdio::piped());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// A private key. openssl handles all types but the usual one, because aws-lc rejects weak keys.
#[derive(Debug)]
pub(super) struct Key {
    /// The arguments of `openssl genpkey -algorithm`.
    pub(super) kind: &'static str,
    pub(super) pem: String,
    public: Der,
    in_process: Option<KeyPair>,
}

impl Key {
    pub(super) fn p256() -> Arc<Self> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let (pem, public) = (key.serialize_pem(), key.subject_public_key_info());
        Arc::new(Self { kind: "EC P-256", pem, public, in_process: Some(key) })
    }

    /// One key per kind, because RSA keys take long to generate.
    pub(super) fn of(kind: &'static str) -> Arc<Self> {
        static KEYS: Mutex<BTreeMap<&str, Arc<Key>>> = Mutex::new(BTreeMap::new());
        let generate = || {
            let pem = openssl(&format!("genpkey -algorithm {kind}"), b"");
            let public = openssl("pkey -pubout -outform DER", &pem);
            Arc::new(Self { kind, pem: String::from_utf8(pem).unwrap(), public, in_process: None })
        };
        Arc::clone(KEYS.lock().entry(kind).or_insert_with(generate))
    }

    /// The public key with a compressed point.
    pub(super) fn compressed(&self) -> Der {
        openssl("ec -pubout -outform DER -conv_form compressed", self.pem.as_bytes())
    }

    /// `pss_salt` selects RSA-PSS.
    pub(super) fn sign(&self, hash: &str, pss_salt: Option<u8>, message: &[u8]) -> Vec<u8> {
        if let (Some(key), "sha256") = (&self.in_process, hash) {
            return key.sign(message).unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let [key, data] = [("key", self.pem.as_bytes()), ("data", message)].map(|(name, bytes)| {
            std::fs::write(dir.path().join(name), bytes).unwrap();
            dir.path().join(name).display().to_string()
        });
        let mut arguments = format!("pkeyutl -sign -rawin -inkey {key} -in {data}");
        if !self.kind.starts_with("ED") {
            arguments += &format!(" -digest {hash}");
        }
        if let Some(salt) = pss_salt {
            arguments += &format!(" -pkeyopt rsa_padding_mode:pss -pkeyopt rsa_pss_saltlen:{salt}");
        }
        openssl(&arguments, b"")
    }
}

/// The fields of a certificate, in encoded form.
#[derive(Clone)]
pub(super) struct Spec {
    /// Empty for version 1.
    pub(super) version: Der,
    pub(super) serial: Der,
    /// Replaces the subject of the issuer.
    pub(super) issuer: Option<Der>,
    pub(super) not_before: Der,
    pub(super) not_after: Der,
    pub(super) subject: Der,
    pub(super) key: Arc<Key>,
    /// Replaces the public key of `key`.
    pub(super) public_key: Option<Der>,
    pub(super) unique_ids: Der,
    /// Each with its OID.
    pub(super) extensions: Vec<(&'static str, Der)>,
    /// How the issuer signs. `signer` replaces the issuer's key.
    pub(super) hash: &'static str,
    pub(super) pss_salt: Option<u8>,
    pub(super) signer: Option<Arc<Key>>,
    /// Replace the signature algorithm inside and outside of the signed part.
    pub(super) algorithms: Option<[Der; 2]>,
}

impl Spec {
    fn new(name: &str) -> Self {
        Self {
            version: tlv(0xa0, int(2)),
            serial: int(1),
            issuer: None,
            not_before: tlv(0x17, "200101000000Z"),
            not_after: tlv(0x18, "21200101000000Z"),
            subject: cn(0x0c, name),
            key: Key::p256(),
            public_key: None,
            unique_ids: Vec::new(),
            extensions: Vec::new(),
            hash: "sha256",
            pss_salt: None,
            signer: None,
            algorithms: None,
        }
    }

    pub(super) fn ca(name: &str) -> Self {
        let mut spec = Self::new(name);
        spec.critical(BASIC_CONSTRAINTS, seq(&[TRUE.to_vec()]));
        spec
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.extensions.retain(|(other, _)| *other != id);
    }

    /// Sets or replaces an extension.
    pub(super) fn set(&mut self, id: &'static str, value: Der) {
        self.remove(id);
        self.extensions.push((id, seq(&[oid(id), tlv(4, value)])));
    }

    pub(super) fn critical(&mut self, id: &'static str, value: Der) {
        self.remove(id);
        self.extensions.push((id, seq(&[oid(id), TRUE.to_vec(), tlv(4, value)])));
    }

    /// Sets the alternative names to these and 127.0.0.1, so that no server needs a DNS lookup.
    pub(super) fn names(&mut self, names: &[Der]) {
        self.set(ALTERNATIVE_NAMES, seq(&[names, &[ip(&[127, 0, 0, 1])]].concat()));
    }

    pub(super) fn version_1(&mut self) {
        (self.version, self.extensions) = (Vec::new(), Vec::new());
    }

    fn algorithm(&self, key: &Key) -> Der {
        let hashes = ["sha256", "sha384", "sha512", "sha224"];
        let sha2 = hashes.iter().position(|hash| *hash == self.hash);
        let rsa = |number: usize| oid(&format!("1.2.840.113549.1.1.{number}"));
        match (key.kind.split(' ').next().unwrap(), sha2, self.pss_salt) {
            ("ED25519", ..) => seq(&[oid("1.3.101.112")]),
            ("ED448", ..) => seq(&[oid("1.3.101.113")]),
            ("EC", None, _) => seq(&[oid("1.2.840.10045.4.1")]),
            ("EC", Some(at), _) => seq(&[oid(&format!("1.2.840.10045.4.3.{}", (at + 1) % 4 + 1))]),
            (_, Some(at), Some(salt)) => {
                let hash = seq(&[oid(&format!("2.16.840.1.101.3.4.2.{}", at + 1)), NULL.to_vec()]);
                let mask = seq(&[rsa(8), hash.clone()]);
                seq(&[rsa(10), seq(&[tlv(0xa0, hash), tlv(0xa1, mask), tlv(0xa2, int(salt))])])
            }
            (_, Some(at), None) => seq(&[rsa(11 + at), NULL.to_vec()]),
            (_, None, _) => seq(&[rsa(if self.hash == "md5" { 4 } else { 5 }), NULL.to_vec()]),
        }
    }

    pub(super) fn signed_by(&self, issuer: &Self) -> Der {
        self.encode(issuer, None).expect("no bit is flipped")
    }

    /// `None` if the signed part is too short to have the bit `flipped`.
    fn encode(&self, issuer: &Self, flipped: Option<usize>) -> Option<Der> {
        let key = self.signer.as_ref().unwrap_or(&issuer.key);
        let [inner, outer] =
            self.algorithms.clone().unwrap_or_else(|| [self.algorithm(key), self.algorithm(key)]);
        let extensions: Vec<_> = self.extensions.iter().map(|(_, der)| der.clone()).collect();
        let mut signed = seq(&[
            self.version.clone(),
            self.serial.clone(),
            inner,
            self.issuer.as_ref().unwrap_or(&issuer.subject).clone(),
            seq(&[self.not_before.clone(), self.not_after.clone()]),
            self.subject.clone(),
            self.public_key.as_ref().unwrap_or(&self.key.public).clone(),
            self.unique_ids.clone(),
            if extensions.is_empty() { Vec::new() } else { tlv(0xa3, seq(&extensions)) },
        ]);
        if let Some(bit) = flipped {
            *signed.get_mut(bit / 8)? ^= 1 << (bit % 8);
        }
        let signature = key.sign(self.hash, self.pss_salt, &signed);
        Some(seq(&[signed, outer, bits(&signature)]))
    }
}

/// A root, an intermediate and a leaf for 127.0.0.1, until a case changes it.
#[derive(Clone)]
pub(super) struct Chain {
    pub(super) root: Spec,
    pub(super) mid: Spec,
    /// Further intermediates below `mid`, from top to bottom.
    pub(super) lower: Vec<Spec>,
    pub(super) leaf: Spec,
    /// Changes which certificates are presented and trusted.
    pub(super) arrange: fn(&Chain, &mut Issued),
}

#[derive(Clone, Debug)]
pub(super) struct Issued {
    /// The content of the CA file.
    pub(super) roots: Vec<Der>,
    /// The leaf first.
    pub(super) presented: Vec<Der>,
    pub(super) key: Arc<Key>,
}

impl Chain {
    /// The name of the root is unique, so that one CA file can hold the roots of all cases.
    pub(super) fn changed(name: &str, change: impl FnOnce(&mut Self)) -> Self {
        let mut leaf = Spec::new("leaf");
        leaf.names(&[]);
        let (root, mid) = (Spec::ca(&format!("root {name}")), Spec::ca("intermediate"));
        let mut chain = Self { root, mid, lower: Vec::new(), leaf, arrange: |_, _| {} };
        change(&mut chain);
        chain
    }

    pub(super) fn issue(&self) -> Issued {
        let all: Vec<_> =
            [&self.root, &self.mid].into_iter().chain(&self.lower).chain([&self.leaf]).collect();
        let presented = all.windows(2).rev().map(|pair| pair[1].signed_by(pair[0])).collect();
        let roots = vec![self.root.signed_by(&self.root)];
        let mut issued = Issued { roots, presented, key: Arc::clone(&self.leaf.key) };
        (self.arrange)(self, &mut issued);
        issued
    }

    /// Flips a bit of the leaf or of the intermediate. `None` if it has no such bit.
    pub(super) fn issue_with_flipped_bit(&self, is_leaf: bool, bit: usize) -> Option<Issued> {
        let leaf = self.leaf.encode(&self.mid, is_leaf.then_some(bit))?;
        let mid = self.mid.encode(&self.root, (!is_leaf).then_some(bit))?;
        Some(Issued {
            roots: Vec::new(),
            presented: vec![leaf, mid],
            key: Arc::clone(&self.leaf.key),
        })
    }
}

impl Issued {
    pub(super) fn roots_pem(&self) -> String {
        self.roots.iter().map(|der| pem("CERTIFICATE", der)).collect()
    }

    pub(super) fn presented_pem(&self) -> String {
        self.presented.iter().map(|der| pem("CERTIFICATE", der)).collect()
    }
}
