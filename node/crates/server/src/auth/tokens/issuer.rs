//! Issues simple tokens, and maintains the public halves of their signing keys in the replicated
//! state.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use revd_member::Handle;
use revd_net::task::boxed;
use revd_replica::auth::{KeyChange, TokenKey};
use revd_replica::{Auth, Caller, Command, DowngradeChange};
use tokio::task::JoinSet;

use super::ages::Now;
use super::format::Claims;
use super::{Verification, Verifier};
use crate::errors::{self, EtcdError};
use crate::status::Status;

/// How often a member checks for new and expired keys. A token can outlive its TTL by this much.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);

/// The backoff after background work fails.
const RETRY_BACKOFF: Duration = Duration::from_secs(5);

/// The minimum period for which a key is used for signing, which limits the registration rate.
const SIGNING_PERIOD_MS_MIN: i64 = 1_000;

/// Issues and verifies the simple tokens of one member.
pub(crate) struct SimpleTokens {
    member: Handle,
    start: Instant,
    verifier: Verifier,
    /// Locked during a registration, so that concurrent logins share it.
    key: tokio::sync::Mutex<Option<SigningKey>>,
}

struct SigningKey {
    pair: Ed25519KeyPair,
    registration: TokenKey,
    created_ms: i64,
    epoch: u64,
}

impl SimpleTokens {
    /// Must be called in a tokio runtime, because it spawns the task that maintains the keys.
    pub(in crate::auth) fn start(member: &Handle, ttl: Duration) -> Arc<Self> {
        let tokens = Arc::new(Self {
            member: member.clone(),
            start: Instant::now(),
            verifier: Verifier::new(member.status().member_id, ttl),
            key: tokio::sync::Mutex::default(),
        });
        tokio::spawn(boxed(maintain(Arc::downgrade(&tokens))));
        tokens
    }

    pub(in crate::auth) fn verify(&self, auth: &Auth, text: &str) -> Verification {
        self.verifier.verify(auth, text, self.now())
    }

    /// Issues a token for a user whose password was checked against `auth`.
    pub(in crate::auth) async fn issue(&self, auth: &Auth, user: &str) -> Result<String, Status> {
        let mut slot = self.key.lock().await;
        let key = self.registered(&mut slot).await?;
        let issued = (self.now().monotonic_ms - key.created_ms).unsigned_abs();
        Ok(Claims::new(auth, user, issued).sign_with_key(&key.pair))
    }

    /// Issues a random token that only this process knows. It is revoked like any other.
    pub(in crate::auth) fn issue_local(&self, auth: &Auth, user: &str) -> Result<String, Status> {
        let (random, now): ([u8; 32], _) = (crate::auth::random_bytes(), self.now());
        let text: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
        let token = super::Token {
            claims: Claims::new(auth, user, 0),
            signer: super::Signer::Member {
                epoch: auth.token_keys().epoch(),
                disabled_at: auth.disabled_at(),
            },
            expires_ms: now.monotonic_ms + self.verifier.ttl_ms,
        };
        let mut cache = self.verifier.cache.lock();
        cache.insert(&text, token, now);
        match cache.tokens.contains_key(&text) {
            true => Ok(text),
            false => Err(EtcdError::NoLeader.into()),
        }
    }

    /// Revokes all keys and the shared secret. The caller must have been authorized.
    pub(crate) async fn rotate(&self) -> Result<(), Status> {
        let auth = self.member.permissions().auth();
        if !auth.is_enabled() {
            return Err(EtcdError::AuthNotEnabled.into());
        }
        self.change_keys(KeyChange::Rotate).await
    }

    fn now(&self) -> Now {
        Now::since(self.start)
    }

    async fn change_keys(&self, change: KeyChange) -> Result<(), Status> {
        // Under a downgrade that 0.1.5 has enabled, all members would discard the change.
        if self.member.downgrade_target().is_some() {
            self.propose(Command::Downgrade(DowngradeChange::Cancel)).await?;
        }
        self.propose(Command::TokenKey(change)).await
    }

    async fn propose(&self, command: Command) -> Result<(), Status> {
        let applied = self.member.write(&Caller::Internal, command).await;
        applied.map(drop).map_err(errors::write_failed)
    }

    /// Returns this member's current key, after generating and registering one if necessary.
    async fn registered<'a>(
        &self,
        slot: &'a mut Option<SigningKey>,
    ) -> Result<&'a SigningKey, Status> {
        let (auth, now) = (self.member.permissions().auth(), self.now());
        let (keys, ttl_ms) = (auth.token_keys(), self.verifier.ttl_ms);
        let period_ms = (ttl_ms / 2).max(SIGNING_PERIOD_MS_MIN);
        slot.take_if(|key| {
            key.epoch != keys.epoch() || now.monotonic_ms - key.created_ms >= period_ms
        });
        // The key is stored before it is proposed, so that cancelled logins do not add more keys.
        let key = slot.get_or_insert_with(|| {
            let pair = Ed25519KeyPair::generate().expect("the system RNG is available");
            let public = pair
                .public_key()
                .as_ref()
                .try_into()
                .expect("an Ed25519 public key is 32 bytes long");
            let (member, lifetime_ms) = (self.member.status().member_id, period_ms + ttl_ms);
            let registration = TokenKey::new(public, member, now.unix_ms, lifetime_ms as u64);
            SigningKey { pair, registration, created_ms: now.monotonic_ms, epoch: keys.epoch() }
        });
        if !keys.iter().any(|registered| *registered == key.registration) {
            self.change_keys(KeyChange::Register(key.registration)).await?;
        }
        Ok(key)
    }
}

/// The background task: removes expired keys, and retires the shared secret without waiting for a
/// login.
async fn maintain(tokens: Weak<SimpleTokens>) {
    // Proposals run in a separate task, so that waiting for a quorum does not delay this loop.
    let mut work = JoinSet::new();
    while let Some(tokens) = tokens.upgrade() {
        let auth = tokens.member.permissions().auth();
        let Verifier { ages, ttl_ms, .. } = &tokens.verifier;
        let due = ages.lock().observe(&auth, *ttl_ms, tokens.now());
        let needs_keys = auth.is_enabled() && auth.has_secret() && !auth.token_keys().is_in_use();
        work.try_join_next();
        if work.is_empty() && (needs_keys || due.is_some()) {
            let tokens = Arc::clone(&tokens);
            work.spawn(boxed(async move {
                let is_done = match due {
                    Some(change) => tokens.change_keys(change).await.is_ok(),
                    None => tokens.registered(&mut *tokens.key.lock().await).await.is_ok(),
                };
                drop(tokens);
                if !is_done {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }));
        }
        drop((auth, tokens));
        tokio::time::sleep(OBSERVE_INTERVAL).await;
    }
}
