//! Tests that revd and etcd load the same certificate, key and CA files, in the formats that tools
//! and people produce.

use std::path::Path;
use std::time::{Duration, Instant};

use revd_requires::requires;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::version::TLS12;

use super::chains::{P224, P384, P521, RSA, RSA_1024, RSA_E3};
use super::der::{NULL, int, oid, pem, seq, tlv};
use super::generate::{Chain, Issued, Key, openssl};
use super::probe::{accepts_client, responds};
use super::{Findings, REVD, Target};
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::etcds::Release;

/// The contents of a server's files.
struct Files {
    cert: String,
    key: String,
    ca: String,
}

impl Files {
    /// Replaces the certificate and the key.
    fn key_type(&mut self, kind: &'static str) {
        let issued = Chain::changed("own", |chain| chain.leaf.key = Key::of(kind)).issue();
        (self.cert, self.key) = (issued.presented_pem(), issued.key.pem.clone());
    }

    fn convert_key(&mut self, arguments: &str) {
        self.key = String::from_utf8(openssl(arguments, self.key.as_bytes())).unwrap();
    }

    fn all(&mut self, change: fn(&str) -> String) {
        for file in [&mut self.cert, &mut self.key, &mut self.ca] {
            *file = change(file);
        }
    }
}

/// What revd does. etcd does the same, except in the case of `Exception`.
#[derive(Clone, Copy)]
enum Expected {
    Works,
    /// With a part of revd's error.
    Fails(&'static str),
    Exception(&'static str),
    /// Only revd accepts it.
    Addition,
}

use Expected::{Addition, Exception, Fails, Works};

type Case = (&'static str, Expected, fn(&mut Files));

const TRUNCATED: &str = "-----BEGIN CERTIFICATE-----\nMIIB\n";
const SEC1: &str = "ec";
const PKCS1: &str = "rsa -traditional";

const KEYS: &[Case] = &[
    ("SEC 1", Works, |f| f.convert_key(SEC1)),
    ("SEC 1 without the public key", Works, |f| f.convert_key("ec -no_public")),
    ("SEC 1 with a compressed point", Works, |f| f.convert_key("ec -conv_form compressed")),
    ("explicit curve", Fails("named curve"), |f| f.convert_key("ec -param_enc explicit")),
    ("parameters before the key", Works, |f| {
        f.convert_key(SEC1);
        f.key.insert_str(0, &pem("EC PARAMETERS", &oid("1.2.840.10045.3.1.7")));
    }),
    ("PKCS #8 labelled EC", Works, |f| f.key = f.key.replace("PRIVATE", "EC PRIVATE")),
    ("PKCS #8 with any label", Works, |f| f.key = f.key.replace("PRIVATE", "MY PRIVATE")),
    ("SEC 1 labelled PKCS #8", Works, |f| {
        f.convert_key(SEC1);
        f.key = f.key.replace("EC PRIVATE", "PRIVATE");
    }),
    ("PKCS #1 labelled PKCS #8", Works, |f| {
        f.key_type(RSA);
        f.convert_key(PKCS1);
        f.key = f.key.replace("RSA PRIVATE", "PRIVATE");
    }),
    ("PKCS #8 labelled RSA", Works, |f| {
        f.key_type(RSA);
        f.key = f.key.replace("PRIVATE", "RSA PRIVATE");
    }),
    ("RSA with exponent 3", Works, |f| f.key_type(RSA_E3)),
    ("RSA with three primes", Exception("two primes"), |f| {
        f.key_type("RSA -pkeyopt rsa_keygen_primes:3")
    }),
    ("RSA of 1024 bits", Exception("1024-bit RSA key, which is too weak; reissue"), |f| {
        f.key_type(RSA_1024)
    }),
    ("P-224", Exception("P-224 key, which is too weak; reissue"), |f| f.key_type(P224)),
    ("P-384", Works, |f| f.key_type(P384)),
    ("P-521", Works, |f| f.key_type(P521)),
    ("Ed25519", Works, |f| f.key_type("ED25519")),
    ("Ed448", Fails("unsupported type"), |f| f.key_type("ED448")),
    ("encrypted PKCS #8", Fails("encrypted"), |f| f.convert_key("pkey -aes128 -passout pass:test")),
    ("encrypted SEC 1", Fails("encrypted"), |f| f.convert_key("ec -aes128 -passout pass:test")),
    ("another key", Fails("does not match"), |f| f.key = Key::p256().pem.clone()),
    ("another key first", Fails("does not match"), |f| f.key.insert_str(0, &Key::p256().pem)),
    ("another key last", Works, |f| f.key += &Key::p256().pem),
    ("only a public key", Fails("found no private key"), |f| f.convert_key("pkey -pubout")),
    ("swapped files", Fails("swapped"), |f| std::mem::swap(&mut f.cert, &mut f.key)),
    ("one file for both", Works, |f| {
        f.key += &f.cert;
        f.cert = f.key.clone();
    }),
];

const PEM: &[Case] = &[
    ("CRLF", Works, |f| f.all(|text| text.replace('\n', "\r\n"))),
    ("no final newline", Works, |f| f.all(|text| text.trim_end().to_owned())),
    ("trailing spaces", Works, |f| f.all(|text| text.replace('\n', " \t\n"))),
    ("blank lines", Works, |f| f.all(|text| text.replace('\n', "\n\n"))),
    ("text around the blocks", Works, |f| f.all(|text| format!("Bag Attributes: ä\n{text}end"))),
    ("headers", Works, |f| f.all(|text| text.replace("-----\nM", "-----\nA: b\n\nM"))),
    ("truncated last block", Works, |f| f.all(|text| format!("{text}{TRUNCATED}"))),
    ("truncated first block", Works, |f| f.all(|text| format!("{TRUNCATED}{text}"))),
    ("block that is not base64", Works, |f| {
        f.all(|text| format!("{TRUNCATED}!\n-----END CERTIFICATE-----\n{text}"));
    }),
    ("indented", Fails("indented"), |f| f.all(|text| format!(" {}", text.replace('\n', "\n ")))),
    ("on one line", Fails("malformed"), |f| f.all(|text| text.replace('\n', " "))),
    ("byte order mark", Addition, |f| f.ca.insert(0, '\u{feff}')),
    ("joined without a newline", Fails("line 1"), |f| f.ca = f.ca.trim_end().repeat(2)),
    ("empty certificate file", Fails("empty"), |f| f.cert.clear()),
    ("garbage after the certificate", Works, |f| f.cert += &pem("CERTIFICATE", NULL)),
    ("old label of the certificate", Fails("found no certificate"), |f| {
        f.cert = f.cert.replace("CERTIFICATE", "X509 CERTIFICATE");
    }),
    ("certificate of version 1", Works, |f| {
        let issued = Chain::changed("own", |chain| chain.leaf.version_1()).issue();
        (f.cert, f.key) = (issued.presented_pem(), issued.key.pem.clone());
    }),
    ("any label of the CA", Works, |f| f.ca = f.ca.replace("CERTIFICATE", "X509 CERTIFICATE")),
    ("repeated CA", Works, |f| f.ca = f.ca.repeat(2)),
    ("empty CA file", Fails("empty"), |f| f.ca.clear()),
    ("key in the CA file", Fails("remove it"), |f| f.ca += &f.key),
    ("garbage in the CA file", Fails("malformed"), |f| f.ca += &pem("CERTIFICATE", NULL)),
    ("CA with trust settings", Fails("TRUSTED CERTIFICATE"), |f| {
        f.ca = String::from_utf8(openssl("x509 -addtrust clientAuth", f.ca.as_bytes())).unwrap();
    }),
    ("CA file of 2 MiB", Works, |f| f.ca.insert_str(0, &"# a comment\n".repeat(180_000))),
];

/// Whether a server starts and accepts the client, and its log.
async fn works(program: &Path, files: &Files, client: &Issued) -> (bool, String) {
    let contents = [&files.cert, &files.key, &files.ca].map(String::as_bytes);
    let (mut target, start) = (Target::spawn(program, contents, &[]), Instant::now());
    loop {
        let is_alive = target.server.is_alive();
        let log = std::fs::read_to_string(&target.server.log).unwrap();
        if !is_alive || log.contains("serving client traffic") {
            let response = responds(target.client_port, client, default_provider(), &TLS12);
            return (is_alive && response.await, log);
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "{log}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn compare(cases: &[Case]) {
    let client = Chain::changed("client", |_| {}).issue();
    let (etcd, mut findings) = (Release::Newest.program("etcd"), Findings::default());
    for (name, expected, change) in cases {
        let (cert, key) = (client.presented_pem(), client.key.pem.clone());
        let mut files = Files { cert, key, ca: client.roots_pem() };
        change(&mut files);
        let ((revd, log), (etcd, _)) =
            tokio::join!(works(Path::new(REVD), &files, &client), works(&etcd, &files, &client));
        let both = [matches!(expected, Works | Addition), matches!(expected, Works | Exception(_))];
        findings.compare(name, [revd, etcd], both);
        if let Fails(text) | Exception(text) = expected
            && !log.lines().any(|line| line.contains(text) && line.contains("-file /"))
        {
            findings.0.push(format!("{name}: no line has a file and {text:?}:\n{log}"));
        }
    }
    findings.assert_none();
}

#[requires(newest_etcd, openssl)]
#[tokio::test]
async fn both_load_the_same_keys() {
    compare(KEYS).await;
}

#[requires(newest_etcd, openssl)]
#[tokio::test]
async fn both_load_the_same_pem_files() {
    compare(PEM).await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn both_apply_a_revocation_list_of_100_000_entries() {
    let serial = |number: u32| tlv(2, [&[0x40; 16][..], &number.to_be_bytes()].concat());
    let time = tlv(0x17, "240101000000Z");
    let entries: Vec<_> = (0..100_000).map(|number| seq(&[serial(number), time.clone()])).collect();
    let chain = Chain::changed("revoking", |_| {});
    let algorithm = seq(&[oid("1.2.840.10045.4.3.2")]);
    let signed = seq(&[int(1), algorithm.clone(), chain.mid.subject.clone(), time, seq(&entries)]);
    let signature = super::der::bits(&chain.mid.key.sign("sha256", None, &signed));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, seq(&[signed, algorithm, signature])).unwrap();
    let flag = format!("--client-crl-file={}", file.path().display());
    for target in Target::both(&chain.issue().roots_pem(), &[&flag]).await {
        for (leaf, mid, expected) in
            [(100_000, 100_001, true), (99_999, 100_001, false), (100_000, 0, false)]
        {
            let mut chain = chain.clone();
            (chain.leaf.serial, chain.mid.serial) = (serial(leaf), serial(mid));
            assert_eq!(accepts_client(target.client_port, &chain.issue()).await, expected);
        }
    }
}
