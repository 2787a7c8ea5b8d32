//! The checks before each service, in etcd's order: a learner refuses most calls, the metadata
//! `client-api-version` must be text, and `hasleader: true` needs a known leader. Then it counts
//! who calls.
//!
//! A stream that was opened with `hasleader` also ends if there is no leader for long. The member
//! looks for the leader once each election timeout. After three looks in a row without a leader,
//! all such streams end together. A single task looks for all of them.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use http::HeaderMap;
use revd_member::Handle;
use revd_mvcc::ReadError;
use revd_replica::auth::{Needs, Pass, Refused};
use revd_replica::{Auth, Caller, Command};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::MissedTickBehavior;

use super::audit;
use super::errors::{self, Refusal};
use super::header::Header;
use crate::auth::{Behind, Called, Level, Logins, Visitor};
use crate::call::{Call, Voucher};
use crate::config::Config;
use crate::grpc::Traffic;
use crate::hosted::Hosted;
use crate::status::Status;

/// How many looks in a row without a leader end the streams.
const LOOKS_WITHOUT_LEADER: u32 = 3;

/// How often a read is judged and done anew if users or roles change meanwhile.
const JUDGED: u32 = 5;

/// The first pause before that, halved. Each pause is twice as long as the one before.
const PUBLISHED: Duration = Duration::from_micros(50);

/// What every service has: the member, the header of its answers, and the checks before it.
#[derive(Clone)]
pub struct Door {
    /// The member.
    pub member: Handle,
    /// The settings of the server.
    pub config: Arc<Config>,
    /// The part of every header that never changes.
    pub header: Header,
    pub(crate) logins: Arc<Logins>,
    traffic: Arc<Traffic>,
    sentry: Arc<Sentry>,
}

impl Door {
    /// The door of a member. Must be called in a runtime, because it starts the task that looks for
    /// the leader.
    pub fn new(hosted: Hosted) -> Self {
        let Hosted { member, config, traffic, .. } = hosted;
        let (header, sentry) = (Header::of(&member), Sentry::start(&member));
        let logins = Arc::new(Logins::new(&member, &config.auth));
        Self { member, config, header, logins, traffic, sentry }
    }

    /// Admits a unary call, and returns who calls.
    ///
    /// # Errors
    /// The refusals that the first paragraph of this module lists.
    pub fn admit<T>(&self, call: &Call<T>) -> Result<Visitor, Status> {
        if self.member.status().is_learner {
            return Err(Refusal::NotSupportedForLearner.into());
        }
        self.admit_to_learner(call)
    }

    /// Admits a unary call that learners answer, too.
    ///
    /// # Errors
    /// As [`Door::admit`], but learners do not refuse.
    pub fn admit_to_learner<T>(&self, call: &Call<T>) -> Result<Visitor, Status> {
        self.check(call, false)?;
        self.check_level(call)
    }

    /// Admits a stream. The returned future resolves when there was no leader for long. If the
    /// level is `Level::Keys`, the service finds out who calls, for each message anew.
    ///
    /// # Errors
    /// As [`Door::admit`].
    pub fn admit_stream<T>(&self, call: &Call<T>) -> Result<LeaderLoss, Status> {
        if self.member.status().is_learner {
            return Err(Refusal::NotSupportedForLearner.into());
        }
        let needs_leader = self.check(call, true)?;
        self.check_level(call)?;
        Ok(if needs_leader { self.sentry.loss() } else { LeaderLoss::never() })
    }

    /// Who calls, by what the client shows.
    ///
    /// # Errors
    /// [`Behind`]: ask [`Door::identify_later`].
    pub(crate) fn identify<T>(&self, call: &Call<T>) -> Result<Visitor, Behind> {
        let certificate = match call.voucher.as_deref() {
            None => None,
            Some(Voucher::Certificate(name)) => Some(&**name),
            Some(Voucher::Service(caller)) => {
                return Ok(caller.at(self.member.rights().auth().revision()));
            }
        };
        self.logins.caller(&call.metadata, certificate).map(Visitor::from)
    }

    /// As [`Door::identify`], after this member has applied what others had acknowledged.
    pub(crate) async fn identify_later<T: Sync>(&self, call: &Call<T>) -> Visitor {
        // If the barrier fails, the caller stays unknown.
        let _ = self.member.barrier().await;
        self.caller_now(call)
    }

    /// Who calls on a stream by now. Its token may have died since the stream was opened.
    pub(crate) fn caller_now<T>(&self, call: &Call<T>) -> Visitor {
        self.identify(call).unwrap_or_else(|Behind| Err(Refusal::InvalidAuthToken).into())
    }

    /// Checks that a caller is somebody.
    ///
    /// # Errors
    /// [`Refusal::UserEmpty`], or what it has shown is worth nothing.
    pub fn check_identity(&self, caller: &Visitor, method: &'static str) -> Result<(), Refusal> {
        let caller = known(caller, method)?;
        let checked = self.member.rights().auth().check_identity(caller);
        checked.map_err(|refused| refuse(caller, method, refused))
    }

    /// Checks that a caller may call the method, whatever the request is.
    fn check_level<T>(&self, call: &Call<T>) -> Result<Visitor, Status> {
        let Called { name: method, level } = call.method;
        if *level == Level::Anybody {
            return Ok(Visitor::default());
        }
        let visitor = call.identity.clone();
        match level {
            // With what is wrong in the request itself, etcd is quicker than with a bad token.
            Level::Anybody | Level::Keys => {}
            Level::User => self.check_identity(&visitor, method)?,
            Level::Admin => self.check_admin(&visitor, method)?,
        }
        Ok(visitor)
    }

    /// Checks that a caller may do everything, where only some requests of a method need that.
    ///
    /// # Errors
    /// etcd's refusals.
    pub fn check_admin(&self, caller: &Visitor, method: &'static str) -> Result<(), Refusal> {
        let caller = known(caller, method)?;
        let checked = self.member.rights().auth().check_admin(caller);
        checked.map_err(|refused| refuse(caller, method, refused))
    }

    /// Judges a request on keys. A read has to be judged again once it is done: see
    /// [`Door::read`].
    ///
    /// # Errors
    /// etcd's refusals, or the keys of a lease cannot be read.
    pub fn judge(
        &self,
        caller: &Visitor,
        method: &'static str,
        request: &impl Needs,
    ) -> Result<Pass, Status> {
        let pass = self.member.rights().pass();
        if let Some(auth) = pass.auth() {
            let caller = known(caller, method)?;
            let checked = auth.check(caller, request, self.member.view());
            let checked = checked.map_err(|why| errors::read_failed(&self.member, why))?;
            checked.map_err(|refused| refuse(caller, method, refused))?;
        }
        Ok(pass)
    }

    /// Judges a read, and does it. `read` returns the revision that it has seen, too. If users or
    /// roles change meanwhile, it is judged and done again.
    ///
    /// # Errors
    /// As [`Door::judge`], or those of the read.
    pub fn read<T>(
        &self,
        caller: &Visitor,
        method: &'static str,
        request: &impl Needs,
        read: impl Fn() -> Result<(T, i64), ReadError>,
    ) -> Result<T, Status> {
        for tried in 0..JUDGED {
            if tried > 0 {
                // The core publishes users and keys one right after the other.
                std::thread::sleep(PUBLISHED * (1 << tried));
            }
            let pass = self.judge(caller, method, request)?;
            // A signed token may name a revision that is still to come.
            let is_of = |auth: &Auth| match &**caller {
                Caller::User { auth_revision, .. } => *auth_revision == auth.revision(),
                Caller::Anonymous | Caller::Internal => true,
            };
            if !pass.auth().is_none_or(is_of) {
                break;
            }
            let done = read();
            let (done, revision) = done.map_err(|why| errors::read_failed(&self.member, why))?;
            if self.member.rights().hold(&pass, revision) {
                return Ok(done);
            }
        }
        Err(refuse(caller, method, Refused::OldRevision).into())
    }

    /// Checks the metadata of a call, and counts the call. Returns whether it needs a leader.
    fn check<T>(&self, call: &Call<T>, is_stream: bool) -> Result<bool, Status> {
        let (version, needs_leader) = read(&call.metadata)?;
        if !matches!(call.voucher.as_deref(), Some(Voucher::Service(_))) {
            self.traffic.requests.count(version, is_stream);
        }
        if needs_leader && self.member.status().leader == 0 {
            return Err(Refusal::NoLeader.into());
        }
        Ok(needs_leader)
    }

    /// Refuses a command that would exceed the quota of the key space, or does not fit on the disk.
    ///
    /// # Errors
    /// [`Refusal::NoSpace`].
    pub fn check_room(&self, command: &Command) -> Result<(), Status> {
        if self.member.has_room(revd_replica::cost(command)) {
            Ok(())
        } else {
            Err(Refusal::NoSpace.into())
        }
    }
}

/// The caller, unless its token is invalid or has expired, which is audited.
fn known<'a>(visitor: &'a Visitor, method: &'static str) -> Result<&'a Caller, Refusal> {
    visitor.known().inspect_err(|why| audit::refused(&Caller::Anonymous, method, *why))
}

fn refuse(caller: &Caller, method: &'static str, why: Refused) -> Refusal {
    let refusal = errors::refused(why);
    audit::refused(caller, method, refusal);
    refusal
}

/// The version that the client claims, and whether the call needs a leader.
fn read(metadata: &HeaderMap) -> Result<(Option<&str>, bool), Status> {
    let version = metadata.get("client-api-version");
    let version = version.map(|version| std::str::from_utf8(version.as_bytes())).transpose();
    let version = version.map_err(|_| Refusal::InvalidClientApiVersion)?;
    let needs_leader = metadata.get("hasleader").is_some_and(|value| value.as_bytes() == b"true");
    Ok((version, needs_leader))
}

/// Looks for the leader for all streams that need one.
#[derive(Debug, Default)]
struct Sentry {
    lost: Arc<Notify>,
}

impl Sentry {
    fn start(handle: &Handle) -> Arc<Self> {
        let sentry = Arc::new(Self::default());
        let period = Duration::from_millis(u64::from(handle.options().election_timeout).max(1));
        tokio::spawn(look(handle.clone(), Arc::downgrade(&sentry), period));
        sentry
    }

    fn loss(&self) -> LeaderLoss {
        LeaderLoss(Some(Box::pin(Arc::clone(&self.lost).notified_owned())))
    }
}

/// Looks for the leader until there is no service left.
async fn look(handle: Handle, sentry: Weak<Sentry>, period: Duration) {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut without_leader = 0;
    loop {
        ticks.tick().await;
        let Some(sentry) = sentry.upgrade() else { return };
        without_leader = if handle.status().leader == 0 { without_leader + 1 } else { 0 };
        if without_leader >= LOOKS_WITHOUT_LEADER {
            sentry.lost.notify_waiters();
        }
    }
}

/// Resolves when there was no leader for long. Never, if the stream does not need one.
#[derive(Debug)]
pub struct LeaderLoss(Option<Pin<Box<OwnedNotified>>>);

impl LeaderLoss {
    const fn never() -> Self {
        Self(None)
    }
}

impl Future for LeaderLoss {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            Some(lost) => lost.as_mut().poll(cx),
            None => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn metadata(name: &'static str, value: &[u8]) -> HeaderMap {
        HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_bytes(value).unwrap())])
    }

    #[test]
    fn only_the_text_true_asks_for_a_leader() {
        assert_eq!(read(&HeaderMap::new()).unwrap(), (None, false));
        assert!(read(&metadata("hasleader", b"true")).unwrap().1);
        for other in [&b"false"[..], b"1", b"True", b""] {
            assert!(!read(&metadata("hasleader", other)).unwrap().1, "{other:?}");
        }
    }

    #[test]
    fn a_client_version_must_be_text() {
        let named = metadata("client-api-version", "3.7 é".as_bytes());
        assert_eq!(read(&named).unwrap().0, Some("3.7 é"));
        let status = read(&metadata("client-api-version", b"3.\xff")).unwrap_err();
        assert_eq!(status.message(), Refusal::InvalidClientApiVersion.text());
    }
}
