//! X.509 parsing and path validation that accept what etcd accepts.
//!
//! etcd uses Go's `crypto/x509`, and private PKIs were tested against that. webpki implements the
//! profile of the public web instead: it rejects version 1, `*.etcd`, URI name constraints and
//! more, and ignores the constraints of a root. No maintained crate follows Go, so the rules are
//! here. Signatures are verified by aws-lc.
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
pub(super) use key::{Hash, KeyType, PublicKey, SignatureType};
pub(super) use path::{PathError, TrustStore, Usage};
