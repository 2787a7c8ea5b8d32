//! Carries [`revd_replica::identity`] over HTTP: every peer connection starts with a claim.
//!
//! | header | in | value |
//! |---|---|---|
//! | `x-revd-claim` | requests, responses | the sender's [`Claim`] |
//! | `x-revd-token` | requests | a random number whose hash is the claim's process |
//! | `x-revd-signature` | requests, responses | the claim's HMAC-SHA256 under the cluster secret |
//!
//! Anyone can get a response, so a response has no token, and is signed only if its request was.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use revd_replica::Now;
use revd_replica::identity::{Admission, Claim, Peer, Placement, Rejection};

const CLAIM: &str = "x-revd-claim";
const TOKEN: &str = "x-revd-token";
const SIGNATURE: &str = "x-revd-signature";

const REQUEST: &str = "request";
const RESPONSE: &str = "response";

/// The status with which each rejection is sent.
const STATUSES: [(Rejection, StatusCode); 4] = [
    (Rejection::OtherDeployment, StatusCode::MISDIRECTED_REQUEST),
    (Rejection::NoProof, StatusCode::UNAUTHORIZED),
    (Rejection::OtherIncarnation, StatusCode::FAILED_DEPENDENCY),
    (Rejection::Duplicate, StatusCode::LOCKED),
];

pub(crate) fn status_of(rejection: Rejection) -> StatusCode {
    STATUSES.iter().find(|it| it.0 == rejection).map_or(StatusCode::FORBIDDEN, |it| it.1)
}

/// The rejection that a response stands for. Only a response with a claim is one.
pub(super) fn rejection_in(status: StatusCode, headers: &HeaderMap) -> Option<Rejection> {
    STATUSES.iter().find(|it| it.1 == status && headers.contains_key(CLAIM)).map(|it| it.0)
}

/// A process's place in its deployment, which decides whom its member talks to. Cheap to clone;
/// clones are equal.
#[derive(Clone)]
pub struct Deployment(Arc<Shared>);

struct Shared {
    admission: Mutex<Admission>,
    key: Mutex<Option<Key>>,
    token: String,
    started: Instant,
    /// A copy of [`Admission::is_duplicate`], because every Raft message depends on it.
    is_duplicate: AtomicBool,
    has_unknown_peer: AtomicBool,
}

impl Deployment {
    /// The deployment of a process that has no secret yet.
    #[must_use]
    pub fn new(placement: Placement) -> Self {
        let token = format!("{:x}{:x}", random(), random());
        Self(Arc::new(Shared {
            admission: Mutex::new(Admission::new(process_of(token.as_bytes()), placement)),
            key: Mutex::default(),
            token,
            started: Instant::now(),
            is_duplicate: AtomicBool::default(),
            has_unknown_peer: AtomicBool::default(),
        }))
    }

    /// Sets the cluster secret. Established connections stay open.
    pub fn set_secret(&self, secret: &[u8]) {
        let key = Key::new(HMAC_SHA256, secret);
        let check = number(hmac::sign(&key, b"check").as_ref()) as u16;
        self.admission().set_secret_check(check);
        *self.0.key.lock() = Some(key);
    }

    /// Decides which peers belong to this deployment.
    pub fn admission(&self) -> MutexGuard<'_, Admission> {
        self.0.admission.lock()
    }

    /// Whether a process that no survey has found has sent a request since the previous call.
    pub fn take_has_unknown_peer(&self) -> bool {
        self.0.has_unknown_peer.swap(false, Relaxed)
    }

    /// The claim in a request or a response, without any proof.
    pub fn claim_in(headers: &HeaderMap) -> Option<Claim> {
        Claim::parse(headers.get(CLAIM)?.to_str().ok()?)
    }

    /// Checks the sender of a request other than a stream's handshake.
    pub fn check_request(&self, headers: &HeaderMap) -> Result<(), Rejection> {
        self.with_sender(headers, None, Admission::check)
    }

    /// Adds this process's claim to the response to `request`.
    pub fn write_response(&self, request: &HeaderMap, response: &mut HeaderMap) {
        self.write_claim(response, self.is_signed(request, REQUEST).then_some(RESPONSE));
    }

    pub(crate) fn write_request(&self, headers: &mut HeaderMap) {
        self.write_claim(headers, Some(REQUEST));
        headers.insert(TOKEN, value(self.0.token.clone()));
    }

    /// Passes the sender of a request to `decide`. `member` is the one that it names.
    pub(super) fn with_sender<T>(
        &self,
        headers: &HeaderMap,
        member: Option<u64>,
        decide: impl FnOnce(&mut Admission, Peer<'_>, Now) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        let (claim, is_signed) = (Self::claim_in(headers), self.is_signed(headers, REQUEST));
        let process = headers.get(TOKEN).map(|token| process_of(token.as_bytes()));
        if claim.as_ref().map(|claim| claim.process) != process {
            return Err(Rejection::NoProof);
        }
        let peer =
            claim.as_ref().map_or(Peer::Anonymous(member), |claim| Peer::Claims(claim, is_signed));
        let mut admission = self.admission();
        let decision = decide(&mut admission, peer, self.now());
        if !admission.has_found(peer) && !matches!(decision, Err(Rejection::OtherDeployment)) {
            self.0.has_unknown_peer.store(true, Relaxed);
        }
        decision
    }

    /// Checks the sender of the response to a handshake for the member `to`.
    pub(super) fn check_response(
        &self,
        to: u64,
        is_accepted: bool,
        headers: &HeaderMap,
    ) -> Result<(), Rejection> {
        let (claim, is_signed) = (Self::claim_in(headers), self.is_signed(headers, RESPONSE));
        let anonymous = Peer::Anonymous(Some(to));
        let peer = claim.as_ref().map_or(anonymous, |claim| Peer::Claims(claim, is_signed));
        let mut admission = self.admission();
        admission.check(peer, self.now())?;
        if is_accepted {
            admission.on_accepted(peer);
        }
        Ok(())
    }

    /// Records whether a peer has rejected the latest handshake as that of a duplicate.
    pub(super) fn set_rejected_by(&self, peer: u64, is_rejected: bool) {
        self.update(|admission| admission.set_rejected_by(peer, is_rejected, self.now()));
    }

    /// Makes a change that may affect [`Deployment::is_duplicate`].
    pub(crate) fn update(&self, change: impl FnOnce(&mut Admission)) {
        let mut admission = self.admission();
        change(&mut admission);
        self.0.is_duplicate.store(admission.is_duplicate(), Relaxed);
    }

    pub(super) fn is_duplicate(&self) -> bool {
        self.0.is_duplicate.load(Relaxed)
    }

    fn now(&self) -> Now {
        Now(self.0.started.elapsed().as_nanos() as u64)
    }

    fn write_claim(&self, headers: &mut HeaderMap, direction: Option<&str>) {
        let text = self.admission().claim().to_string();
        if let Some(signature) = direction.and_then(|it| self.sign(it, text.as_bytes())) {
            headers.insert(SIGNATURE, value(signature));
        }
        headers.insert(CLAIM, value(text));
    }

    fn sign(&self, direction: &str, claim: &[u8]) -> Option<String> {
        let tag = hmac::sign(self.0.key.lock().as_ref()?, &[direction.as_bytes(), claim].concat());
        let (high, low) = tag.as_ref().split_at(8);
        Some(format!("{:016x}{:016x}", number(high), number(low)))
    }

    fn is_signed(&self, headers: &HeaderMap, direction: &str) -> bool {
        let expected = headers.get(CLAIM).and_then(|claim| self.sign(direction, claim.as_bytes()));
        expected.zip(headers.get(SIGNATURE)).is_some_and(|(expected, found)| {
            verify_slices_are_equal(expected.as_bytes(), found.as_bytes()).is_ok()
        })
    }
}

/// The standard library seeds its hashers from the operating system.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(Instant::now())
}

fn process_of(token: &[u8]) -> u64 {
    number(digest(&SHA256, token).as_ref())
}

fn number(hash: &[u8]) -> u64 {
    u64::from_le_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
}

fn value(text: String) -> HeaderValue {
    HeaderValue::try_from(text).expect("hex digits and punctuation are a valid header value")
}

impl Default for Deployment {
    fn default() -> Self {
        Self::new(Placement::default())
    }
}

impl std::fmt::Debug for Deployment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Deployment").field(&self.admission().placement().cluster_urls).finish()
    }
}

impl PartialEq for Deployment {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Deployment {}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(secret: &str) -> Deployment {
        let deployment = Deployment::new(Placement::new(true, vec!["u".into()], Vec::new()));
        deployment.set_secret(secret.as_bytes());
        deployment
    }

    fn request_of(sender: &Deployment) -> HeaderMap {
        let mut headers = HeaderMap::new();
        sender.write_request(&mut headers);
        headers
    }

    #[test]
    fn a_response_gives_a_stranger_nothing_to_present_as_a_proof() {
        let (own, peer, stranger) = (process("s"), process("s"), process("other"));
        assert_eq!(own.check_request(&request_of(&peer)), Ok(()));
        assert_eq!(own.check_request(&request_of(&stranger)), Err(Rejection::NoProof));
        assert_eq!(own.check_request(&HeaderMap::new()), Err(Rejection::NoProof));

        let claim = peer.admission().claim();
        own.admission().found("u", Some(claim)).unwrap();
        let mut stolen = HeaderMap::new();
        peer.write_response(&request_of(&stranger), &mut stolen);
        assert!(!stolen.contains_key(SIGNATURE));
        assert_eq!(own.check_request(&stolen), Err(Rejection::NoProof));
    }

    #[test]
    fn a_peer_with_another_secret_is_admitted_once_it_is_found_at_an_address() {
        let (own, peer) = (process("old"), process("new"));
        let mut response = HeaderMap::new();
        peer.write_response(&request_of(&own), &mut response);
        assert_eq!(own.check_response(0, true, &response), Err(Rejection::NoProof));
        let claim = Deployment::claim_in(&response).unwrap();
        own.admission().found("u", Some(claim)).unwrap();
        assert_eq!(own.check_response(0, true, &response), Ok(()));
        assert_eq!(own.check_request(&request_of(&peer)), Ok(()));
    }
}
