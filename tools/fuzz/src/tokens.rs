//! The fuzz target for auth tokens and JWT settings. The first byte of the input selects the
//! parser. *Parts* are byte strings with a separator between them.
//!
//! | first byte | rest of the input |
//! | --- | --- |
//! | `j` | two parts: header and payload of a JWT, which the target signs |
//! | `h`, `k` | the claims of a simple token, signed by the target (shared secret or key) |
//! | `x` | a token as a client sends it. It must be rejected unless it is in the seed corpus |
//! | `o` | the options after `jwt,` in `--auth-token` |
//! | `p` | two parts: label and DER content of a PEM file |

use std::sync::{Arc, LazyLock};
use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64};
use revd_replica::auth::{Change, KeyChange, PasswordHash, ROOT, Secret, TokenKey};
use revd_replica::{Auth, Command};
use revd_server::fuzzing::{JwtVerifier, are_jwt_options, has_pem_key, simple_token_user};
use serde_json::Value;

use crate::data_dir;
use crate::input::{first_parts, join, tagged};

const NOW_SECONDS: u64 = 1_800_000_000;
const SECRET: Secret = Secret([7; 32]);
const JWT_SECRET: &[u8] =
    include_bytes!("../../../node/crates/server/src/auth/jwt/examples/secret.txt");
const CERTIFICATE: &str =
    include_str!("../../../node/crates/server/src/auth/jwt/examples/p256-certificate.pem");
const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;
const PAYLOAD: &str = r#"{"username":"root","revision":7.0,"nbf":1,"exp":4102444800,"aud":["a"]}"#;

static JWT: LazyLock<JwtVerifier> = LazyLock::new(|| {
    let key = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../node/crates/server/src/auth/jwt/examples/secret.txt"
    );
    JwtVerifier::open(&format!("sign-method=HS256,priv-key={key}")).expect("the key is readable")
});

static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[9; 32]).expect("any seed is valid"));

/// A cluster with the user root that accepts both kinds of simple token.
static AUTH: LazyLock<Arc<Auth>> = LazyLock::new(|| {
    let hash = PasswordHash("hash".to_owned());
    let changes = [
        Change::AddUser { name: ROOT.to_owned(), hash, no_password: false },
        Change::AddRole { name: ROOT.to_owned() },
        Change::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() },
        Change::Enable { secret: SECRET },
    ];
    let public = KEY.public_key().as_ref().try_into().expect("Ed25519 keys have 32 bytes");
    let register = KeyChange::Register(TokenKey::new(public, 1, NOW_SECONDS * 1_000, 600_000));
    let commands = changes.into_iter().map(Command::Auth).chain([Command::TokenKey(register)]);
    data_dir::member_after(commands).machine.permissions().auth()
});

static VALID_TOKENS: LazyLock<[String; 3]> = LazyLock::new(|| {
    let jwt = signed_jwt(HEADER.as_bytes(), PAYLOAD.as_bytes());
    [jwt, signed_with_secret(&claims(NOW_SECONDS)), signed_with_key(&claims(0))]
});

pub(crate) fn run(input: &[u8]) -> bool {
    let Some((parser, rest)) = input.split_first() else { return false };
    let (text, [first, second]) = (String::from_utf8_lossy(rest), first_parts(rest));
    match parser {
        b'j' => jwt(first, second),
        b'h' => simple(&signed_with_secret(rest), rest),
        b'k' => simple(&signed_with_key(rest), rest),
        b'x' => {
            let is_accepted = jwt_user(&text).or(simple_user(&text)).is_some();
            assert_eq!(is_accepted, VALID_TOKENS.iter().any(|token| *token == text), "{text}");
            is_accepted
        }
        b'o' => are_jwt_options(&text),
        b'p' => {
            let (label, der) = (String::from_utf8_lossy(first), BASE64_STANDARD.encode(second));
            has_pem_key(format!("-----BEGIN {label}-----\n{der}\n-----END {label}-----").as_bytes())
        }
        _ => false,
    }
}

fn jwt_user(token: &str) -> Option<String> {
    JWT.verify(token, UNIX_EPOCH + Duration::from_secs(NOW_SECONDS))
}

fn simple_user(token: &str) -> Option<String> {
    simple_token_user(&AUTH, token, NOW_SECONDS * 1_000)
}

fn jwt(header: &[u8], payload: &[u8]) -> bool {
    let Some(user) = jwt_user(&signed_jwt(header, payload)) else { return false };
    let parse = |json| serde_json::from_slice::<Value>(json).expect("a valid token has JSON");
    let (header, payload) = (parse(header), parse(payload));
    assert_eq!((&header["alg"], &payload["username"]), (&"HS256".into(), &user.into()));
    let has_expired = payload["exp"].as_f64().is_some_and(|expiry| expiry <= NOW_SECONDS as f64);
    assert!(!has_expired, "{payload}");
    true
}

fn simple(token: &str, signed: &[u8]) -> bool {
    let Some(user) = simple_user(token) else { return false };
    let valid = claims(0);
    assert_eq!((&*user, &signed[16..24], &signed[28..]), (ROOT, &valid[16..24], &valid[28..]));
    true
}

/// The claims of a simple token for root.
fn claims(issued: u64) -> Vec<u8> {
    let password_since = AUTH.user(ROOT).expect("root was added").password_since();
    let numbers = [issued, AUTH.revision(), password_since].map(u64::to_le_bytes);
    [numbers.as_flattened(), &[0; 4], ROOT.as_bytes()].concat()
}

fn mac(secret: &[u8], message: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message)
}

fn signed_jwt(header: &[u8], payload: &[u8]) -> String {
    let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(payload));
    format!("{signed}.{}", BASE64.encode(mac(JWT_SECRET, signed.as_bytes())))
}

fn signed_with_secret(claims: &[u8]) -> String {
    BASE64.encode([claims, mac(&SECRET.0, claims).as_ref()].concat())
}

fn signed_with_key(claims: &[u8]) -> String {
    let signed = [&KEY.public_key().as_ref()[..8], claims].concat();
    format!("k.{}", BASE64.encode([&signed, KEY.sign(&signed).as_ref()].concat()))
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let base64: String = CERTIFICATE.lines().filter(|line| !line.starts_with('-')).collect();
    let certificate = BASE64_STANDARD.decode(base64).expect("the example is valid");
    let mut seeds = vec![
        tagged(b'j', join([HEADER, PAYLOAD])),
        tagged(b'h', claims(NOW_SECONDS)),
        tagged(b'k', claims(0)),
        tagged(b'o', "sign-method=ES256,pub-key=a.pem,priv-key=b.pem,ttl=1h30.5m"),
        tagged(b'p', join([b"CERTIFICATE", &certificate[..]])),
        tagged(b'p', join(["EC PRIVATE KEY", "key"])),
    ];
    seeds.extend(VALID_TOKENS.iter().map(|token| tagged(b'x', token)));
    seeds
}
