//! Tests that revd and etcd accept the same `ClientHello` variants.

use revd_requires::requires;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{ALL_KX_GROUPS, default_provider, kx_group};
use rustls::version::TLS13;

use super::generate::Chain;
use super::probe::responds;
use super::{Findings, Target};
use crate::support::certificates::openssl;

const BOTH: [bool; 2] = [true; 2];
const NEITHER: [bool; 2] = [false; 2];
/// A documented exception.
const ONLY_ETCD: [bool; 2] = [false, true];

/// The arguments of `openssl s_client`, and whether revd and etcd respond.
const HELLOS: &[(&str, [bool; 2])] = &[
    ("-noservername", BOTH),
    ("-servername localhost", BOTH),
    ("-servername 127.0.0.1", BOTH),
    ("-servername ::1", BOTH),
    ("-servername [::1]", BOTH),
    ("-servername localhost:2379", BOTH),
    ("-servername 127.0.0.1:2379 -tls1_2", BOTH),
    ("-servername 127.0.0.1:2379 -ciphersuites TLS_AES_128_GCM_SHA256", BOTH),
    // The server has no X448, so it sends a HelloRetryRequest.
    ("-servername localhost -groups X448:X25519", BOTH),
    ("-servername localhost:2379 -groups X448:X25519", BOTH),
    ("-servername localhost:2379 -groups X448:X25519 -no_middlebox", BOTH),
    ("-servername a..b/ä", BOTH),
    ("-servername etcd.1", BOTH),
    ("-servername localhost.", NEITHER),
    ("-groups P-256", BOTH),
    ("-groups P-384", BOTH),
    ("-groups P-521", BOTH),
    ("-groups P-521:P-384:P-256 -tls1_2", BOTH),
    ("-groups X448", NEITHER),
    ("-groups ffdhe2048 -tls1_3", NEITHER),
    ("-alpn http/1.1", BOTH),
    ("-alpn other,http/1.1", BOTH),
    ("-alpn other", NEITHER),
    ("-nextprotoneg http/1.1 -tls1_2", BOTH),
    ("-status -no_ticket -enable_pha", BOTH),
    ("-maxfraglen 512", BOTH),
    ("-tls1_2 -no_etm -cipher ECDHE-ECDSA-CHACHA20-POLY1305", BOTH),
    ("-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA", ONLY_ETCD),
    ("-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256", NEITHER),
    ("-tls1_3 -ciphersuites TLS_AES_128_CCM_SHA256", NEITHER),
    ("-tls1_2 -fallback_scsv", NEITHER),
    ("-tls1_1 -cipher ALL:@SECLEVEL=0", NEITHER),
    ("-sigalgs RSA-PSS+SHA256", NEITHER),
    ("-tls1_2 -sigalgs ECDSA+SHA384", BOTH),
    // The server's key is on P-384, with which aws-lc signs only SHA-384.
    ("-tls1_2 -sigalgs ECDSA+SHA256", ONLY_ETCD),
    ("-tls1_2 -client_sigalgs ECDSA+SHA512", BOTH),
    ("-tls1_2 -client_sigalgs ECDSA+SHA1 -cipher ALL:@SECLEVEL=0", NEITHER),
];

#[requires(newest_etcd, openssl)]
#[tokio::test]
async fn both_accept_the_same_hellos() {
    let issued = Chain::changed("client", |_| {}).issue();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, issued.presented_pem() + &issued.key.pem).unwrap();
    let file = file.path().to_str().unwrap();
    let mut targets = Target::both(&issued.roots_pem(), &[]).await;
    let mut findings = Findings::default();
    // This hello takes several records.
    let long =
        format!("-max_send_frag 512 -servername a:1 -alpn {}http/1.1", "padding,".repeat(200));
    for (flags, expected) in HELLOS.iter().copied().chain([(long.as_str(), BOTH)]) {
        let arguments: Vec<_> =
            flags.split(' ').chain(["-cert", file, "-cert_chain", file]).collect();
        let outputs =
            targets.each_ref().map(|target| openssl(target.client_port, &arguments, "/version"));
        assert!(outputs[0].contains("CONNECTED"), "{flags}: {}", outputs[0]);
        findings.compare(flags, outputs.map(|output| output.contains("etcdserver")), expected);
    }
    // Debian's openssl has no post-quantum groups.
    for group in ALL_KX_GROUPS {
        let mut found = [false; 2];
        for (found, target) in found.iter_mut().zip(&targets) {
            let provider = CryptoProvider { kx_groups: vec![*group], ..default_provider() };
            *found = responds(target.client_port, &issued, provider, &TLS13).await;
        }
        let is_pure = [kx_group::MLKEM768, kx_group::MLKEM1024]
            .iter()
            .any(|pure| pure.name() == group.name());
        findings.compare(&format!("{group:?}"), found, [!is_pure; 2]);
    }
    findings.assert_none();
    targets[0].server.logs("CBC, RC4, 3DES and RSA key exchange are too weak, so enable").await;
}
