//! X.509 parsing and path validation that accept what etcd accepts.
//!
//! etcd uses Go's `crypto/x509`, so the certificates of existing etcd clusters may rely on whatever
//! Go accepts. webpki, the verifier that rustls uses, implements the profile of the public web
//! instead: it rejects X.509 version 1 certificates, wildcard names like `*.etcd`, URI name
//! constraints and more, and ignores the constraints of a root certificate. No maintained crate
//! follows Go, so this module implements Go's rules. Signatures are verified by aws-lc.
//!
//! The specification is the differential test in `node/tests/system/tls/differential`, which
//! presents generated chains to revd and to etcd.

mod certificate;
mod constraints;
pub(super) mod der;
mod extensions;
mod key;
mod names;
mod path;
mod policies;
mod time;

pub(super) use certificate::{Certificate, revoked_serials};
pub(super) use key::{Hash, KeyType, MlDsa, PublicKey, SignatureType};
pub(super) use path::{PathError, TrustStore, Usage};
