//! Tracks each watcher on a stream: the memory charged to the connection for it, and whether its
//! user may still read its keys. A watcher is tracked from its create request to its cancellation.
//!
//! A watcher belongs to the user who created it, not to that user's token. It therefore survives
//! token expiry and password changes, and is canceled when the user can no longer read its keys.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_mvcc::WatchResponse;
use revd_replica::auth::{Need, User};
use revd_replica::{Auth, Caller};

use crate::auth::audit;
use crate::errors::{self, EtcdError};
use crate::limits::{Account, Charge, Exhausted};

/// The memory that a watcher uses in addition to its keys.
const WATCHER_BYTES: usize = 640;

/// The watchers of one stream.
pub(super) struct Watchers {
    account: Account,
    /// The user that the stream's credentials identify; empty until a watcher is authorized.
    user_name: String,
    /// Create requests that await their response, in order; `None` for a rejected request.
    requested: VecDeque<Option<Watcher>>,
    by_id: HashMap<i64, Watcher>,
    /// How many watchers in `by_id` are revoked.
    revoked: usize,
}

struct Watcher {
    _charge: Charge,
    key: Bytes,
    range_end: Bytes,
    /// The user's ID; `None` if authentication was disabled. A user who is deleted and added again
    /// gets a new ID.
    user_id: Option<u64>,
    /// Why the watcher lost its permission, if it has.
    revoked: Option<EtcdError>,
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
    fn reauthorize(&mut self, auth: &Auth, user: &Caller, user_id: Option<u64>) -> bool {
        if self.revoked.is_some() {
            return false;
        }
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
        let (requested, by_id) = (VecDeque::new(), HashMap::new());
        Self { account, user_name: String::new(), requested, by_id, revoked: 0 }
    }

    /// Registers a watcher before it is created. `user` is the name and id of the user for whom it
    /// was authorized.
    pub(super) fn create(
        &mut self,
        request: &pb::WatchCreateRequest,
        user: Option<(String, u64)>,
    ) -> Result<(), Exhausted> {
        let (key, range_end) = (request.key.clone(), request.range_end.clone());
        let charge = self.account.charge(WATCHER_BYTES + key.len() + range_end.len());
        let charge = charge.inspect_err(|_| self.reject())?;
        let user_id = user.map(|(name, id)| {
            self.user_name = name;
            id
        });
        let watcher = Watcher { _charge: charge, key, range_end, user_id, revoked: None };
        self.requested.push_back(Some(watcher));
        Ok(())
    }

    /// Registers a create request that is rejected.
    pub(super) fn reject(&mut self) {
        self.requested.push_back(None);
    }

    /// Revokes the watchers that `auth` does not permit, and returns the IDs to cancel.
    /// Authentication must be enabled in `auth`.
    pub(super) fn reauthorize(&mut self, auth: &Auth) -> Vec<i64> {
        let user_id = auth.user(&self.user_name).map(User::id);
        let user = Caller::User { name: self.user_name.clone(), auth_revision: auth.revision() };
        for watcher in self.requested.iter_mut().flatten() {
            watcher.reauthorize(auth, &user, user_id);
        }
        let revoke = |(id, watcher): (&i64, &mut Watcher)| {
            watcher.reauthorize(auth, &user, user_id).then_some(*id)
        };
        let ids: Vec<i64> = self.by_id.iter_mut().filter_map(revoke).collect();
        self.revoked += ids.len();
        ids
    }

    /// Whether a watcher is revoked and its cancellation has not been sent.
    pub(super) fn is_revoked(&self, id: i64) -> bool {
        self.revoked > 0 && self.by_id.get(&id).is_some_and(|watcher| watcher.revoked.is_some())
    }

    /// Records the watcher that a response creates or cancels, and decides whether the client may
    /// see the response.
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
        // A stream-wide progress notification would claim that discarded events were delivered.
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
        let mut watchers = Watchers::of(budget.open().unwrap());
        let before = budget.held();
        let held = || (budget.held() - before) as usize;
        watchers.create(&request(88), None).unwrap();
        assert_eq!(watchers.create(&request(1 << 20), None), Err(Exhausted));
        watchers.create(&request(188), None).unwrap();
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

    #[test]
    fn queued_responses_of_a_revoked_watcher_are_discarded_until_its_cancellation() {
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
        let auth = changes.iter().fold(Auth::default(), |auth, change| auth.after(change).unwrap());
        let root = Some((ROOT.to_owned(), auth.user(ROOT).unwrap().id()));
        let mut watchers = Watchers::of(Account::unlimited());
        for user in [None, root, None] {
            watchers.create(&request(1), user).unwrap();
        }
        for id in [1, 2] {
            assert_eq!(watchers.track(&response(id, true, false)), Disposition::Send);
        }
        assert_eq!(watchers.reauthorize(&auth), [1]);
        assert!(watchers.reauthorize(&auth).is_empty(), "a watcher is revoked once");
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
}
