//! Tracks each watcher on a stream: the memory charged to the connection for it, and whether its
//! user may still read its keys. A watcher is tracked from its create request to its cancellation.
//!
//! A watcher belongs to the user who created it, not to that user's token. It therefore survives
//! token expiry and password changes, and is canceled when the user can no longer read its keys.
//!
//! A change that can take a permission away makes all watchers *unchecked*. Each is checked before
//! its next response is sent, or when the stream's steps reach it, whichever comes first.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_mvcc::internal::work;
use revd_mvcc::store::WatchResponse;
use revd_replica::auth::{Need, User};
use revd_replica::{Auth, Caller};

use crate::auth::audit;
use crate::errors::{self, EtcdError};
use crate::limits::clients::Held;
use crate::limits::{Account, Charge, Exhausted};

/// The memory that a watcher uses in addition to its keys.
const WATCHER_BYTES: usize = 640;

/// The watchers of one stream.
pub(super) struct Watchers {
    account: Account,
    /// The user that the stream's credentials identify; anonymous until a watcher is authorized.
    user: Caller,
    /// Create requests that await their response, in order; `None` for a rejected request.
    requested: VecDeque<Option<Box<Watcher>>>,
    /// Ordered, so that a step can continue where the previous one has stopped.
    by_id: BTreeMap<i64, Box<Watcher>>,
    /// How many watchers in `by_id` are revoked.
    revoked: usize,
    /// The newest version of the users and roles that the stream has seen.
    version: u64,
    /// How many watchers in `by_id` were last checked at an older version.
    unchecked: usize,
    /// The ID at which the next step starts. A change does not reset it, because frequent changes
    /// would then keep the steps from reaching the last watchers.
    next_id: i64,
}

struct Watcher {
    _charge: Charge,
    /// Counts against the user's limit.
    held: Option<Held>,
    /// The ID that the client has chosen, or 0.
    chosen_id: i64,
    key: Bytes,
    range_end: Bytes,
    /// The user's ID; `None` if authentication was disabled. A user who is deleted and added again
    /// gets a new ID.
    user_id: Option<u64>,
    /// Why the watcher lost its permission, if it has.
    revoked: Option<EtcdError>,
    /// The version of the users and roles at the last check.
    version: u64,
}

/// What the stream does with a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    Send,
    /// Send it, and cancel its watcher, which was revoked before it had an id.
    SendAndCancel,
    /// Send it with this reason for the cancellation.
    SendRevoked(EtcdError),
    Discard,
}

/// The permission that a watcher needs, for the range as the client specified it.
pub(super) fn need<'a>(key: &'a [u8], range_end: &'a [u8]) -> Need<'a> {
    Need::Read { key: if key.is_empty() { b"\0" } else { key }, range_end }
}

impl Watcher {
    /// Returns whether this call has revoked the watcher. `user` is the stream's user.
    fn reauthorize(&mut self, version: u64, auth: Option<&Auth>, user: &Caller) -> bool {
        self.version = version;
        let Some(auth) = auth.filter(|_| self.revoked.is_none()) else { return false };
        let user_id = match user {
            Caller::User { name, .. } => auth.user(name).map(User::id),
            _ => None,
        };
        let (caller, why) = match self.user_id {
            None => (&Caller::Anonymous, EtcdError::UserEmpty),
            Some(_) if self.user_id != user_id => (user, EtcdError::PermissionDenied),
            Some(_) => match auth.check(user, &need(&self.key, &self.range_end), &()) {
                Ok(Ok(())) => return false,
                Ok(Err(refused)) => (user, errors::refused(refused)),
            },
        };
        audit::denied(caller, "Watch", why);
        self.revoked = Some(why);
        true
    }
}

impl Watchers {
    pub(super) fn of(account: Account) -> Self {
        Self {
            account,
            user: Caller::Anonymous,
            requested: VecDeque::new(),
            by_id: BTreeMap::new(),
            revoked: 0,
            version: 0,
            unchecked: 0,
            next_id: i64::MIN,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Registers a watcher before it is created. `user` is the name and id of the user for whom it
    /// was authorized, at the version that was last observed or a later one.
    pub(super) fn create(
        &mut self,
        request: &pb::WatchCreateRequest,
        user: Option<(String, u64)>,
        held: Option<Held>,
    ) -> Result<(), Exhausted> {
        let (key, range_end) = (request.key.clone(), request.range_end.clone());
        let charge = self.account.charge(WATCHER_BYTES + key.len() + range_end.len());
        let charge = charge.inspect_err(|_| self.reject())?;
        let user_id = user.map(|(name, id)| {
            // A watcher is valid at any auth revision, unlike a token.
            self.user = Caller::User { name, auth_revision: u64::MAX };
            id
        });
        let version = self.version;
        let watcher = Watcher {
            _charge: charge,
            held,
            chosen_id: request.watch_id,
            key,
            range_end,
            user_id,
            revoked: None,
            version,
        };
        self.requested.push_back(Some(Box::new(watcher)));
        Ok(())
    }

    /// Stops counting a watcher that the client cancels, because its next request may create one.
    pub(super) fn release(&mut self, id: i64) {
        let requested =
            self.requested.iter_mut().flatten().filter(|it| id != 0 && it.chosen_id == id);
        requested.chain(self.by_id.get_mut(&id)).for_each(|watcher| watcher.held = None);
    }

    /// Registers a create request that is rejected.
    pub(super) fn reject(&mut self) {
        self.requested.push_back(None);
    }

    /// Records the current version of the users and roles. Returns whether it is a new one.
    pub(super) fn observe(&mut self, version: u64) -> bool {
        let is_new = std::mem::replace(&mut self.version, version) != version;
        if is_new {
            self.unchecked = self.by_id.len();
        }
        is_new
    }

    /// Whether a watcher has not been checked at the observed version.
    pub(super) fn has_unchecked(&self) -> bool {
        let is_unchecked = |watcher: &Watcher| watcher.version != self.version;
        self.unchecked > 0
            || self.requested.front().and_then(Option::as_deref).is_some_and(is_unchecked)
    }

    /// Checks the watcher whose `created` response comes next. [`Self::track`] cancels it if it is
    /// revoked. `auth` is `None` while authentication is disabled.
    pub(super) fn check_requested(&mut self, auth: Option<&Auth>) {
        if let Some(Some(watcher)) = self.requested.front_mut()
            && watcher.version != self.version
        {
            watcher.reauthorize(self.version, auth, &self.user);
        }
    }

    /// Checks a watcher if it is unchecked. Returns whether this has revoked it.
    pub(super) fn check(&mut self, id: i64, auth: Option<&Auth>) -> bool {
        work::add(1);
        let watcher = self.by_id.get_mut(&id).filter(|watcher| watcher.version != self.version);
        let Some(watcher) = watcher else { return false };
        let is_revoked = watcher.reauthorize(self.version, auth, &self.user);
        self.unchecked -= 1;
        self.revoked += usize::from(is_revoked);
        is_revoked
    }

    /// Checks further watchers until it has done `units` of work, or none is unchecked. Returns the
    /// IDs to cancel.
    pub(super) fn check_some(&mut self, units: u64, auth: Option<&Auth>) -> Vec<i64> {
        let (end, mut revoked) = (work::done() + units, Vec::new());
        while self.unchecked > 0 && work::done() < end {
            let next = self.by_id.range(self.next_id..).next();
            let Some((&id, _)) = next.or_else(|| self.by_id.first_key_value()) else { break };
            self.next_id = id.wrapping_add(1);
            revoked.extend(self.check(id, auth).then_some(id));
        }
        revoked
    }

    /// Whether a watcher is revoked and its cancellation has not been sent.
    pub(super) fn is_revoked(&self, id: i64) -> bool {
        self.revoked > 0 && self.by_id.get(&id).is_some_and(|watcher| watcher.revoked.is_some())
    }

    /// Records the watcher that a response creates or cancels, and decides whether the client may
    /// see the response. That watcher must have been checked.
    pub(super) fn track(&mut self, response: &WatchResponse) -> Disposition {
        let id = response.watch_id;
        if response.created {
            let watcher = self.requested.pop_front().flatten().filter(|_| !response.canceled);
            let Some(watcher) = watcher else { return Disposition::Send };
            let is_revoked = watcher.revoked.is_some();
            self.revoked += usize::from(is_revoked);
            self.by_id.insert(id, watcher);
            return if is_revoked { Disposition::SendAndCancel } else { Disposition::Send };
        }
        if response.canceled {
            let revoked = self.by_id.remove(&id).and_then(|watcher| watcher.revoked);
            self.revoked -= usize::from(revoked.is_some());
            return revoked.map_or(Disposition::Send, Disposition::SendRevoked);
        }
        // A stream-wide progress notification would claim that discarded events were delivered. An
        // unchecked watcher has none, because an event is discarded only after a check.
        let is_stream_progress = self.revoked > 0 && !self.by_id.contains_key(&id);
        match is_stream_progress || self.is_revoked(id) {
            true => Disposition::Discard,
            false => Disposition::Send,
        }
    }
}

#[cfg(test)]
mod tests {
    use revd_replica::auth::{Change, PasswordHash, ROOT, Secret};

    use super::*;
    use crate::limits::Budget;

    fn request(key_bytes: usize) -> pb::WatchCreateRequest {
        pb::WatchCreateRequest { key: vec![7; key_bytes].into(), ..Default::default() }
    }

    fn response(watch_id: i64, created: bool, canceled: bool) -> WatchResponse {
        WatchResponse { watch_id, created, canceled, ..Default::default() }
    }

    #[test]
    fn watchers_are_charged_until_they_end() {
        let budget = Budget::new(1 << 20);
        let mut watchers = Watchers::of(budget.open(None));
        let before = budget.held();
        let held = || (budget.held() - before) as usize;
        watchers.create(&request(88), None, None).unwrap();
        assert_eq!(watchers.create(&request(1 << 20), None, None), Err(Exhausted::Connection));
        watchers.create(&request(188), None, None).unwrap();
        assert_eq!(held(), 2 * WATCHER_BYTES + 88 + 188);
        // The third one is rejected for another reason.
        watchers.track(&response(5, true, false));
        watchers.track(&response(-1, true, true));
        watchers.track(&response(-1, true, true));
        assert_eq!(held(), WATCHER_BYTES + 88);
        watchers.track(&response(5, false, false));
        assert_eq!(held(), WATCHER_BYTES + 88);
        watchers.track(&response(5, false, true));
        assert_eq!(held(), 0);
    }

    fn enabled() -> Auth {
        let (user, role) = (ROOT.to_owned(), ROOT.to_owned());
        let changes = [
            Change::AddUser {
                name: user.clone(),
                hash: PasswordHash::default(),
                no_password: true,
            },
            Change::GrantRole { user, role },
            Change::Enable { secret: Secret([1; 32]) },
        ];
        changes.iter().fold(Auth::default(), |auth, change| auth.after(change).unwrap())
    }

    #[test]
    fn steps_reach_every_watcher_although_the_roles_change_between_them() {
        let (auth, mut watchers) = (enabled(), Watchers::of(Account::unlimited()));
        let ids: Vec<i64> = [i64::MIN].into_iter().chain(0..98).chain([i64::MAX]).collect();
        for id in &ids {
            watchers.create(&request(1), None, None).unwrap();
            watchers.track(&response(*id, true, false));
        }
        let mut revoked = Vec::new();
        for version in 1..=10 {
            watchers.observe(version);
            revoked.extend(watchers.check_some(10, Some(&auth)));
            assert_eq!(revoked.len() as u64, 10 * version);
        }
        assert_eq!(revoked, ids);
        assert!(watchers.has_unchecked());
        assert!(watchers.check_some(90, Some(&auth)).is_empty(), "a watcher is revoked once");
        assert!(!watchers.has_unchecked());
    }

    #[test]
    fn queued_responses_of_a_revoked_watcher_are_discarded_until_its_cancellation() {
        let auth = enabled();
        let root = Some((ROOT.to_owned(), auth.user(ROOT).unwrap().id()));
        let mut watchers = Watchers::of(Account::unlimited());
        for user in [None, root, None] {
            watchers.create(&request(1), user, None).unwrap();
        }
        for id in [1, 2] {
            assert_eq!(watchers.track(&response(id, true, false)), Disposition::Send);
        }
        watchers.observe(1);
        assert_eq!([1, 2, 1].map(|id| watchers.check(id, Some(&auth))), [true, false, false]);
        assert!(watchers.has_unchecked());
        watchers.check_requested(Some(&auth));
        assert!(!watchers.has_unchecked());
        assert_eq!(watchers.track(&response(3, true, false)), Disposition::SendAndCancel);
        let events = [1, 2, 3, -1].map(|id| watchers.track(&response(id, false, false)));
        let (send, discard) = (Disposition::Send, Disposition::Discard);
        assert_eq!(events, [discard, send, discard, discard]);
        for id in [1, 3] {
            let revoked = Disposition::SendRevoked(EtcdError::UserEmpty);
            assert_eq!(watchers.track(&response(id, false, true)), revoked);
        }
        assert_eq!(watchers.track(&response(-1, false, false)), send);
    }

    #[test]
    fn a_cancelled_watcher_no_longer_counts_even_before_its_creation_is_confirmed() {
        let mut account = Account::unlimited();
        account.identify(&Caller::User { name: "ada".to_owned(), auth_revision: 1 });
        let hold = || account.meter().unwrap().hold(crate::limits::clients::Resource::Watcher);
        let mut watchers = Watchers::of(account.clone());
        for watch_id in [1, 2] {
            let request = pb::WatchCreateRequest { watch_id, ..request(1) };
            watchers.create(&request, None, Some(hold().0)).unwrap();
        }
        watchers.release(2);
        assert_eq!(hold().1, 2);
    }
}
