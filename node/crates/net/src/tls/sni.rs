//! Lets a handshake succeed although its server name (SNI) is not a DNS name.
//!
//! Older gRPC clients send `host:port`, which etcd ignores and rustls 0.23 rejects. revd does not
//! select anything by that name, so it hides the SNI extension from rustls: in the received
//! ClientHello, it changes the extension's type to one that rustls does not know. That alters the
//! handshake transcript, which client and server must hash identically for the handshake to
//! succeed. So such a connection uses a rustls crypto provider whose hash functions first restore
//! the original extension type. Other connections use the unchanged provider.
//!
//! `InvalidSniPolicy` of rustls 0.24 will replace this module.

use std::borrow::Cow;
use std::sync::LazyLock;

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, aws_lc_rs};
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use super::hello::{ClientHello, SERVER_NAME, extension};

/// An extension type from the range for private use.
const MASKED: u16 = 0xff7e;

/// Hides the server name. The connection must use [`provider`].
pub(super) fn mask(hello: &mut ClientHello) {
    if let Cow::Owned(masked) = replace_type(&hello.message, SERVER_NAME, MASKED) {
        hello.message = masked;
    }
}

/// Restores what the client sent, if `transcript` begins with a masked `ClientHello`.
pub(super) fn unmask(transcript: &[u8]) -> Cow<'_, [u8]> {
    replace_type(transcript, MASKED, SERVER_NAME)
}

fn replace_type(bytes: &[u8], from: u16, to: u16) -> Cow<'_, [u8]> {
    let mut result = Cow::Borrowed(bytes);
    if let Some(found) = extension(bytes, from) {
        result.to_mut()[found.offset..][..2].copy_from_slice(&to.to_be_bytes());
    }
    result
}

/// The provider with cipher suites whose transcript hashes call [`unmask`].
pub(super) fn provider(base: &CryptoProvider) -> CryptoProvider {
    // rustls takes suites by static reference.
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
        LazyLock::new(|| aws_lc_rs::ALL_CIPHER_SUITES.iter().map(unmasking_suite).collect());
    let counterpart = |plain: &SupportedCipherSuite| {
        SUITES.iter().find(|suite| suite.suite() == plain.suite()).copied()
    };
    let cipher_suites = base.cipher_suites.iter().filter_map(counterpart).collect();
    CryptoProvider { cipher_suites, ..base.clone() }
}

fn unmasking_suite(suite: &SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |plain: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(UnmaskingHash(plain.hash_provider))),
        ..*plain
    };
    match *suite {
        SupportedCipherSuite::Tls12(plain) => {
            let suite = Tls12CipherSuite { common: common(&plain.common), ..*plain };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(plain) => {
            let suite = Tls13CipherSuite { common: common(&plain.common), ..*plain };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

struct UnmaskingHash(&'static dyn Hash);

impl Hash for UnmaskingHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(UnmaskingContext(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

struct UnmaskingContext(Box<dyn Context>);

impl Context for UnmaskingContext {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    /// rustls passes whole handshake messages. If it did not, the handshake would fail.
    fn update(&mut self, data: &[u8]) {
        self.0.update(&unmask(data));
    }
}
