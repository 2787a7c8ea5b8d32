//! Tests for JWT signing, verification and key loading.
//!
//! The keys in `examples/` were generated for these tests with openssl, and the tokens with PyJWT.
//! The tokens are for the user alice at auth revision 7, and expire in 2100.

use std::fs;

use serde_json::json;

use super::*;

const TTL: Duration = Duration::from_secs(300);

/// A Unix time in 2027.
const NOW: u64 = 1_800_000_000;

/// Each signing method, with its private and public key files.
const METHODS: [(&str, &str, &str); 13] = [
    ("HS256", "secret.txt", ""),
    ("HS384", "secret.txt", ""),
    ("HS512", "secret.txt", ""),
    ("RS256", "rsa.pem", "rsa-public.pem"),
    ("RS384", "rsa.pem", "rsa-public.pem"),
    ("RS512", "rsa.pem", "rsa-public.pem"),
    ("PS256", "rsa.pem", "rsa-public.pem"),
    ("PS384", "rsa.pem", "rsa-public.pem"),
    ("PS512", "rsa.pem", "rsa-public.pem"),
    ("ES256", "p256.pem", "p256-public.pem"),
    ("ES384", "p384.pem", "p384-public.pem"),
    ("ES512", "p521.pem", "p521-public.pem"),
    ("EdDSA", "ed25519.pem", "ed25519-public.pem"),
];

fn at(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds)
}

fn example(name: &str) -> String {
    format!("{}/src/auth/jwt/examples/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn open(method: &str, private: &str, public: &str) -> Result<Jwt, JwtError> {
    let [private, public] =
        [private, public].map(|name| if name.is_empty() { String::new() } else { example(name) });
    Jwt::open(&format!("sign-method={method},priv-key={private},pub-key={public}"), TTL)
}

fn alice(revision: u64) -> Option<Claims> {
    Some(Claims { user: "alice".to_owned(), revision })
}

/// The PyJWT tokens, each with its signing method.
fn tokens() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("examples/tokens.txt").lines().map(|line| line.split_once(' ').unwrap())
}

/// A token with this header and payload, signed with the keys of `jwt`.
fn signed(jwt: &Jwt, header: &[u8], payload: &[u8]) -> String {
    let [header, payload] = [header, payload].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
    let token = format!("{header}.{payload}");
    let signature = jwt.current.read().keys.sign(token.as_bytes()).unwrap();
    format!("{token}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

#[test]
fn every_method_verifies_its_own_tokens_with_either_key() {
    for (method, private, public) in METHODS {
        let jwt = open(method, private, public).unwrap();
        let token = jwt.sign("alice", 3, at(NOW)).unwrap();
        assert_eq!(jwt.verify(&token, at(NOW)), alice(3), "{method}");
        assert_eq!(open(method, private, "").unwrap().verify(&token, at(NOW)), alice(3));
        if !public.is_empty() {
            let verifier = open(method, "", public).unwrap();
            assert_eq!(verifier.verify(&token, at(NOW)), alice(3), "{method}");
            let error = verifier.sign("alice", 3, at(NOW)).unwrap_err();
            assert_eq!(error.to_string(), "auth: token signing attempted with verify-only key");
        }
    }
}

#[test]
fn pyjwt_tokens_are_valid_only_for_their_own_method() {
    assert_eq!(tokens().count(), METHODS.len());
    for (method, private, public) in METHODS {
        let jwt = open(method, private, public).unwrap();
        for (token_method, token) in tokens() {
            let expected = if token_method == method { alice(7) } else { None };
            assert_eq!(jwt.verify(token, at(NOW)), expected, "{token_method} for {method}");
        }
    }
}

#[test]
fn a_mismatched_alg_header_is_rejected() {
    let payload = br#"{"username":"root","revision":7}"#;
    let jwt = open("RS256", "rsa.pem", "").unwrap();
    for name in ["none", "None", "", "rs256", "RS512", "PS256", "HS256"] {
        let header = json!({ "alg": name }).to_string();
        assert_eq!(jwt.verify(&signed(&jwt, header.as_bytes(), payload), at(NOW)), None, "{name}");
    }
    for header in ["", "{}", "[]", "null", r#"{"alg":null}"#, r#"{"alg":["RS256"]}"#, "{"] {
        let token = signed(&jwt, header.as_bytes(), payload);
        assert_eq!(jwt.verify(&token, at(NOW)), None, "{header}");
    }
    // Algorithm confusion: the public key must not be accepted as an HMAC secret.
    let secret =
        Jwt::open(&format!("sign-method=HS256,priv-key={}", example("rsa-public.pem")), TTL);
    let forged = secret.unwrap().sign("root", 7, at(NOW)).unwrap();
    assert_eq!(jwt.verify(&forged, at(NOW)), None);
    // A token without a signature.
    let unsigned = signed(&jwt, br#"{"alg":"none"}"#, payload);
    let unsigned = unsigned.rsplit_once('.').unwrap().0;
    assert_eq!(jwt.verify(&format!("{unsigned}."), at(NOW)), None);
}

#[test]
fn claim_types_and_validity_period_are_checked() {
    let jwt = open("HS256", "secret.txt", "").unwrap();
    for (payload, revision) in [
        (json!({ "username": "alice", "revision": 7 }), Some(7)),
        (json!({ "username": "alice", "revision": 7.0 }), Some(7)),
        (json!({ "username": "alice", "revision": 0 }), Some(0)),
        (json!({ "username": "alice", "revision": u64::MAX }), Some(u64::MAX)),
        (json!({ "username": "alice", "revision": 7, "more": { "a": [1] } }), Some(7)),
        (json!({ "username": "alice", "revision": "7" }), None),
        (json!({ "username": "alice", "revision": -1 }), None),
        (json!({ "username": "alice", "revision": null }), None),
        (json!({ "username": "alice" }), None),
        (json!({ "username": 7, "revision": 7 }), None),
        (json!({ "username": null, "revision": 7 }), None),
        (json!({ "revision": 7 }), None),
        (json!(["alice", 7]), None),
        (json!("alice"), None),
        (json!({ "username": "alice", "revision": 7, "exp": NOW + 1 }), Some(7)),
        (json!({ "username": "alice", "revision": 7, "exp": NOW as f64 + 0.5 }), Some(7)),
        (json!({ "username": "alice", "revision": 7, "exp": NOW }), None),
        (json!({ "username": "alice", "revision": 7, "exp": 0 }), None),
        (json!({ "username": "alice", "revision": 7, "exp": "never" }), None),
        (json!({ "username": "alice", "revision": 7, "exp": null }), None),
        (json!({ "username": "alice", "revision": 7, "nbf": NOW }), Some(7)),
        (json!({ "username": "alice", "revision": 7, "nbf": NOW + 1 }), None),
        (json!({ "username": "alice", "revision": 7, "nbf": "now" }), None),
        (json!({ "username": "alice", "revision": 7, "iat": NOW + 1000 }), Some(7)),
    ] {
        let token = signed(&jwt, br#"{"alg":"HS256"}"#, payload.to_string().as_bytes());
        // The second verification hits the cache.
        for _ in 0..2 {
            assert_eq!(jwt.verify(&token, at(NOW)), revision.and_then(alice), "{payload}");
        }
    }
}

#[test]
fn a_cached_token_still_expires_after_its_ttl() {
    let secret = example("secret.txt");
    for (ttl, seconds) in [("", 300), (",ttl=", 300), (",ttl=10m", 600), (",ttl=1h30m", 5400)] {
        let jwt = Jwt::open(&format!("sign-method=HS256,priv-key={secret}{ttl}"), TTL).unwrap();
        let token = jwt.sign("alice", 1, at(NOW)).unwrap();
        assert_eq!(jwt.verify(&token, at(NOW + seconds - 1)), alice(1), "{ttl}");
        assert_eq!(jwt.verify(&token, at(NOW + seconds)), None, "{ttl}");
    }
}

#[test]
fn all_pem_key_formats_are_supported() {
    for (method, private, public) in [
        ("RS256", "rsa-pkcs1.pem", "rsa-public-pkcs1.pem"),
        ("PS512", "rsa-pkcs1.pem", "rsa-certificate.pem"),
        ("ES256", "p256-sec1.pem", "p256-certificate.pem"),
    ] {
        let jwt = open(method, private, public).unwrap();
        let (_, token) = tokens().find(|(token_method, _)| *token_method == method).unwrap();
        assert_eq!(jwt.verify(token, at(NOW)), alice(7), "{method}");
        assert!(jwt.sign("alice", 1, at(NOW)).is_ok(), "{method}");
    }
}

#[test]
fn errors_name_the_invalid_option_and_the_remedy() {
    let [secret, key] = ["secret.txt", "rsa.pem"].map(example);
    let (secret, key) = (format!("priv-key={secret}"), format!("priv-key={key}"));
    let invalid = "auth: invalid auth options: ";
    for (options, beginning, part) in [
        ("", invalid, "needs a known sign-method"),
        ("sign-method=", invalid, "needs a known sign-method"),
        ("sign-method=none", invalid, "\"none\""),
        ("sign-method=hs256", invalid, "\"hs256\""),
        ("sign-method", invalid, "\"sign-method\" in --auth-token"),
        ("sign-method=HS256,", invalid, "\"\" in --auth-token"),
        ("ttl=1m,ttl=1m", invalid, "ttl is given twice"),
        (&format!("sign-method=HS256,{secret},ttl=soon"), invalid, "ttl=soon"),
        (&format!("sign-method=HS256,{secret},ttl=0s"), invalid, "ttl=0s"),
        (&format!("sign-method=HS256,{secret},ttl=-5m"), invalid, "ttl=-5m"),
        ("sign-method=HS256,priv-key=/no/such", invalid, "priv-key=/no/such: No such file"),
        ("sign-method=RS256,pub-key=/no/such", invalid, "pub-key=/no/such: No such file"),
        ("sign-method=HS256,priv-key=/dev/null", "auth: missing key data: ", "a secret"),
        ("sign-method=HS256,pub-key=/no/such", "auth: missing key data: ", "priv-key"),
        ("sign-method=RS256", "auth: missing key data: ", "an RSA key"),
        (&format!("sign-method=RS256,{secret}"), invalid, "secret.txt has no key that RS256"),
        (&format!("sign-method=ES256,{key}"), invalid, "a key on the curve P-256"),
        (&format!("sign-method=EdDSA,{key}"), invalid, "an Ed25519 key"),
    ] {
        let error = Jwt::open(options, TTL).unwrap_err().to_string();
        assert!(error.starts_with(beginning) && error.contains(part), "{options}: {error}");
    }
    let error = open("ES256", "p256.pem", "p256-other-public.pem").unwrap_err().to_string();
    assert!(error.starts_with("auth: public and private keys don't match: "), "{error}");
    assert!(open("ES384", "", "p256-public.pem").is_err(), "a key on another curve");
}

#[test]
fn unknown_options_and_a_public_key_for_a_secret_are_ignored() {
    let secret = example("secret.txt");
    let options = format!("sign-method=HS256,priv-key={secret},pub-key=/no/such,colour=red");
    assert!(Jwt::open(&options, TTL).is_ok());
}

#[test]
fn changed_key_files_are_reloaded_within_a_second_unless_invalid() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let put = |bytes: &[u8]| fs::write(&path, bytes).unwrap();
    let bytes_of = |name: &str| fs::read(example(name)).unwrap();
    put(&bytes_of("p256-public.pem"));
    let jwt = Jwt::open(&format!("sign-method=ES256,pub-key={}", path.display()), TTL).unwrap();
    let (_, token) = tokens().find(|(token_method, _)| *token_method == "ES256").unwrap();
    let mut time = NOW;
    let mut verify = |after: u64| {
        time += after;
        jwt.verify(token, at(time)).is_some()
    };
    assert!(verify(0));

    put(b"not a key");
    assert!(verify(1), "the old key stays");
    fs::remove_file(&path).unwrap();
    assert!(verify(1), "the old key stays");

    put(&bytes_of("p256-other-public.pem"));
    assert!(verify(0), "the files are read at most once per second");
    assert!(!verify(1), "the new key is in use, and the token cache is cleared");

    put(&bytes_of("p256-public.pem"));
    assert!(verify(1));
}

#[test]
fn cve_2025_30204_a_token_of_dots_is_rejected_immediately() {
    let jwt = open("HS256", "secret.txt", "").unwrap();
    let token = jwt.sign("alice", 1, at(NOW)).unwrap();
    for wrong in [
        ".".repeat(1 << 20),
        ".".repeat(TOKEN_BYTES_MAX),
        "a".repeat(TOKEN_BYTES_MAX),
        format!("..{}", "A".repeat(TOKEN_BYTES_MAX - 2)),
        String::new(),
        ".".to_owned(),
        "..".to_owned(),
        "...".to_owned(),
        format!("{token}."),
        format!(".{token}"),
        token.replacen('.', "..", 1),
        token.replacen('.', "", 1),
        format!("{token}="),
        format!(" {token}"),
    ] {
        assert_eq!(jwt.verify(&wrong, at(NOW)), None, "{} bytes", wrong.len());
    }
    let name = "a".repeat(TOKEN_BYTES_MAX);
    assert_eq!(jwt.sign(&name, 1, at(NOW)), Err(SignError::TooLong));
}

#[test]
fn changing_any_character_invalidates_a_token() {
    for (method, private, public) in METHODS {
        let jwt = open(method, private, public).unwrap();
        let (_, token) = tokens().find(|(token_method, _)| *token_method == method).unwrap();
        for position in 0..token.len() {
            let (before, rest) = token.split_at(position);
            let (old, after) = rest.split_at(1);
            // `near` differs in a single bit, which may be an unused trailing bit of the base64.
            let near = char::from(old.as_bytes()[0] ^ 1).to_string();
            for new in ["", "A", ".", "=", "é", &near].into_iter().filter(|new| *new != old) {
                let changed = format!("{before}{new}{after}");
                assert_eq!(jwt.verify(&changed, at(NOW)), None, "{method} {position} {new:?}");
            }
        }
    }
}

#[test]
fn signed_malformed_claims_never_panic() {
    let jwt = open("HS256", "secret.txt", "").unwrap();
    let parts: [&[u8]; 2] = [
        br#"{"alg":"HS256","typ":"JWT"}"#,
        br#"{"username":"alice","revision":7,"exp":4102444800,"nbf":1.5e9}"#,
    ];
    // A linear congruential generator, so that every run makes the same mutations.
    let mut state = 1_u64;
    let mut draw = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % below
    };
    let symbols = br#"{}[]":,.-+0123456789eE\u null"#;
    let mut valid = 0;
    for _ in 0..50_000 {
        let mut changed = parts.map(<[u8]>::to_vec);
        for _ in 0..=draw(4) {
            let part = &mut changed[draw(5).min(1)];
            let position = draw(part.len());
            match draw(4) {
                0 => drop(part.remove(position)),
                1 => part.insert(position, symbols[draw(symbols.len())]),
                2 => part[position] = symbols[draw(symbols.len())],
                _ => part[position] = draw(256) as u8,
            }
        }
        let token = signed(&jwt, &changed[0], &changed[1]);
        valid += usize::from(jwt.verify(&token, at(NOW)).is_some());
    }
    assert!((1..50_000).contains(&valid), "some changes do not matter: {valid}");
}

#[test]
fn debug_output_shows_no_key() {
    let jwt = open("HS256", "secret.txt", "").unwrap();
    assert_eq!(format!("{jwt:?}"), r#"Jwt { method: "HS256", ttl: 300s, .. }"#);
}
