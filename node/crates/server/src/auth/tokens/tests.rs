use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use revd_replica::auth::{Change, KeyChange, ROOT, TokenKey};

use super::*;

const ISSUER: u64 = 1;
const OTHER: u64 = 2;
const TTL_MS: i64 = 300_000;
const LIFETIME_MS: i64 = 450_000;
const HOUR_MS: i64 = 3_600_000;

/// The issuer's wall clock time when it creates its key.
const CREATED_UNIX_MS: u64 = 1_800_000_000_000;

fn enabled(secret: Secret) -> Auth {
    let name = || ROOT.to_owned();
    let changes = [
        Change::AddUser { name: name(), hash: Default::default(), no_password: false },
        Change::GrantRole { user: name(), role: name() },
        Change::Enable { secret },
    ];
    changes.iter().fold(Auth::default(), |auth, change| auth.after(change).unwrap())
}

/// Registers a key of the issuer.
fn with_key(auth: &Auth) -> (Auth, Ed25519KeyPair) {
    let pair = Ed25519KeyPair::generate().unwrap();
    let public = pair.public_key().as_ref().try_into().unwrap();
    let key = TokenKey::new(public, ISSUER, CREATED_UNIX_MS, LIFETIME_MS as u64);
    (auth.after_key_change(&KeyChange::Register(key)), pair)
}

/// A member process. All times in the tests count from the creation of the key.
struct Process {
    verifier: Verifier,
    started_ms: i64,
    skew_ms: i64,
}

impl Process {
    fn start(member: u64, started_ms: i64, skew_ms: i64, auth: &Auth) -> Self {
        let verifier = Verifier::new(member, Duration::from_millis(TTL_MS as u64));
        let process = Self { verifier, started_ms, skew_ms };
        process.due(auth, started_ms);
        process
    }

    fn now(&self, at_ms: i64) -> Now {
        let unix_ms = CREATED_UNIX_MS.saturating_add_signed(at_ms + self.skew_ms);
        Now { monotonic_ms: at_ms - self.started_ms, unix_ms }
    }

    fn due(&self, auth: &Auth, at_ms: i64) -> Option<KeyChange> {
        self.verifier.ages.lock().observe(auth, TTL_MS, self.now(at_ms))
    }

    fn accepts(&self, auth: &Auth, token: &str, at_ms: i64) -> bool {
        self.verifier.verify(auth, token, self.now(at_ms)) == Verification::Valid(ROOT.to_owned())
    }
}

#[test]
fn an_unused_token_expires_after_its_ttl_despite_clock_skew() {
    let (auth, key) = with_key(&enabled(Secret::default()));
    for skew_ms in [-HOUR_MS, 0, HOUR_MS] {
        let member = Process::start(OTHER, 0, skew_ms, &auth);
        let token = || Claims::new(&auth, ROOT, 100_000).sign_with_key(&key);
        assert!(member.accepts(&auth, &token(), 100_000 + TTL_MS - 1), "{skew_ms}");
        assert!(!member.accepts(&auth, &token(), 100_000 + TTL_MS), "{skew_ms}");
    }
}

#[test]
fn a_token_in_use_outlives_its_key_but_not_a_rotation() {
    let (auth, key) = with_key(&enabled(Secret::default()));
    let member = Process::start(OTHER, 0, 0, &auth);
    let [used, idle] = [(); 2].map(|()| Claims::new(&auth, ROOT, 0).sign_with_key(&key));
    assert!(member.accepts(&auth, &idle, 1) && member.accepts(&auth, &used, TTL_MS - 1));
    assert_eq!(member.due(&auth, LIFETIME_MS), None);
    let auth = auth.after_key_change(&member.due(&auth, LIFETIME_MS + 1).unwrap());
    assert_eq!(auth.token_keys().iter().len(), 0);
    assert!(member.accepts(&auth, &used, LIFETIME_MS + 1));
    assert!(!member.accepts(&auth, &idle, LIFETIME_MS + 1));
    let rotated = auth.after_key_change(&KeyChange::Rotate);
    assert!(!member.accepts(&rotated, &used, LIFETIME_MS + 2));
}

#[test]
fn a_restart_keeps_tokens_valid_and_does_not_make_them_last_forever() {
    let (auth, key) = with_key(&enabled(Secret::default()));
    let token = |issued| Claims::new(&auth, ROOT, issued).sign_with_key(&key);
    for member in [ISSUER, OTHER] {
        assert!(Process::start(member, 1_000, 0, &auth).accepts(&auth, &token(0), TTL_MS - 1));
    }
    let issuer = Process::start(ISSUER, HOUR_MS, 0, &auth);
    assert!(!issuer.accepts(&auth, &token(0), HOUR_MS));
    assert!(matches!(issuer.due(&auth, HOUR_MS), Some(KeyChange::Expire(_))));
    // A newer token corrects the estimate of a member that has missed the registration.
    let other = Process::start(OTHER, 100_000, 0, &auth);
    assert!(other.accepts(&auth, &token(100_000), 100_000));
    assert!(!other.accepts(&auth, &token(0), TTL_MS));
}

#[test]
fn the_shared_secret_is_retired_one_ttl_after_the_first_key() {
    let old = enabled(Secret([7; 32]));
    let token = Claims::new(&old, ROOT, CREATED_UNIX_MS / 1_000).sign_with_secret(old.secret());
    assert_eq!(Process::start(OTHER, 0, 0, &old).due(&old, HOUR_MS), None);
    let (auth, _) = with_key(&old);
    let member = Process::start(OTHER, 0, 0, &auth);
    assert!(member.accepts(&auth, &token, TTL_MS - 1));
    assert_eq!(member.due(&auth, TTL_MS), None);
    let auth = auth.after_key_change(&member.due(&auth, TTL_MS + 1).unwrap());
    assert!(!auth.has_secret() && !member.accepts(&auth, &token, TTL_MS + 1));
    let forged = Claims::new(&auth, ROOT, u64::MAX).sign_with_secret(auth.secret());
    assert!(!member.accepts(&auth, &forged, TTL_MS + 1), "signed with the absent secret");
}

#[test]
fn a_token_of_an_unknown_key_waits_for_the_state_to_catch_up() {
    let lagging = enabled(Secret::default());
    let (auth, key) = with_key(&lagging);
    let token = Claims::new(&auth, ROOT, 0).sign_with_key(&key);
    let member = Process::start(OTHER, 0, 0, &lagging);
    assert_eq!(
        member.verifier.verify(&lagging, &token, member.now(0)),
        Verification::NotYetApplied
    );
    assert!(member.accepts(&auth, &token, 1));
}

#[test]
fn a_full_cache_is_scanned_at_most_once_per_second() {
    let claims = Claims::new(&Auth::default(), "", 0);
    let token =
        |expires_ms| Token { claims: claims.clone(), signer: Signer::Key { epoch: 0 }, expires_ms };
    let at = |monotonic_ms| Now { monotonic_ms, unix_ms: 0 };
    let mut used = TokenCache::default();
    for number in 0..CACHED_TOKENS_MAX + 10 {
        used.insert(&number.to_string(), token(1), at(0));
    }
    // A scan would remove all of them.
    used.insert("early", token(TTL_MS), at(SWEEP_INTERVAL_MS - 1));
    assert_eq!(used.tokens.len(), CACHED_TOKENS_MAX);
    used.insert("late", token(TTL_MS), at(SWEEP_INTERVAL_MS));
    assert_eq!(used.tokens.len(), 1);
}
