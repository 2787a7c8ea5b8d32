//! Which client each connection belongs to: that of its last authenticated call.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use revd_api::revdpb as pb;
use revd_replica::Caller;

use super::account::AccountState;
use super::{Account, Budget, Pool};
use crate::limits::clients::{Clients, Meter, host};
use crate::limits::fairness::ClientId;

/// The time in which a connection that is to be closed can send its error.
const CLOSE_DELAY: Duration = Duration::from_millis(500);

impl AccountState {
    pub(super) fn user(&self) -> Option<Arc<str>> {
        self.meter.lock().as_ref()?.user().map(|user| Arc::clone(&user.name))
    }
}

impl Account {
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.0.client.address
    }

    /// Makes this handle count and queue its call as one of `caller`, or of the connection's user
    /// if it has none. Memory is still charged to the connection.
    pub(crate) fn identify(&mut self, caller: &Caller) {
        let name = if let Caller::User { name, .. } = caller { Some(name.as_str()) } else { None };
        let meter = &mut *self.0.meter.lock();
        let other = |it: &mut Arc<Meter>| name.is_some_and(|name| name != it.user_name());
        if meter.take_if(other).is_some_and(|before| before.user().is_some()) {
            self.0.has_several_users.store(true, Relaxed);
        }
        let new = || self.0.budget.0.clients.meter(name, self.0.client.address);
        self.1 = Some(Arc::clone(meter.get_or_insert_with(new)));
    }

    /// Makes the work of this handle's call count against its user's rate.
    pub(crate) fn limit_work(&mut self) {
        if let Some(limited) = self.meter().and_then(|meter| meter.limited.clone()) {
            self.1 = Some(limited);
        }
    }

    /// `None` until the caller is identified.
    pub(crate) const fn meter(&self) -> Option<&Arc<Meter>> {
        self.1.as_ref()
    }

    /// The client whose share of the fair queues this handle's requests use.
    pub(crate) fn client(&self) -> ClientId {
        let user = self.meter().and_then(|meter| meter.user());
        user.map_or(ClientId(self.id()), |user| user.id)
    }

    /// Closes the connection soon, unless it also serves other users, as that of a proxy does.
    pub(crate) fn close_for_user(&self, why: &'static str) {
        if !self.0.has_several_users.load(Relaxed) && !self.0.is_closing.swap(true, Relaxed) {
            let account = Arc::downgrade(&self.0);
            tokio::spawn(revd_net::task::boxed(async move {
                tokio::time::sleep(CLOSE_DELAY).await;
                if let Some(account) = account.upgrade() {
                    account.client.evict(why);
                }
            }));
        }
    }
}

impl Pool {
    pub(super) fn connections(&self) -> Vec<Arc<AccountState>> {
        // Dropping the last reference takes the lock.
        let accounts = Vec::from_iter(self.accounts.lock().values().cloned());
        accounts.iter().filter_map(Weak::upgrade).collect()
    }
}

impl Budget {
    pub(crate) fn clients(&self) -> &Clients {
        &self.0.clients
    }

    /// What each user at each host does in this time, and holds at its end.
    pub(crate) async fn observe(&self, time: Duration) -> Vec<pb::Client> {
        let observation = self.0.clients.observe();
        tokio::time::sleep(time).await;
        let mut rows = observation.finish();
        for account in self.0.connections() {
            let row = rows.entry((account.user(), host(account.client.address))).or_default();
            row.connections += 1;
            row.memory_bytes += account.weight().unsigned_abs();
        }
        let active = rows.into_iter().filter(|(_, row)| row.calls + row.connections > 0);
        Vec::from_iter(active.map(|((user, host), row)| pb::Client {
            user: user.as_deref().unwrap_or_default().to_owned(),
            address: host.map(|host| host.to_string()).unwrap_or_default(),
            ..row
        }))
    }

    /// Closes all connections. Returns how many.
    pub(crate) fn close_all(&self, why: &'static str) -> usize {
        self.0.connections().iter().filter(|it| it.client.evict(why)).count()
    }

    /// Closes the connections whose user and address are `chosen`, except one. Returns how many.
    pub(crate) fn disconnect(
        &self,
        chosen: impl Fn(Option<&str>, Option<SocketAddr>) -> bool,
        except: Option<u64>,
    ) -> u64 {
        let all = self.0.connections().into_iter().filter(|it| Some(it.id()) != except);
        let chosen = all.filter(|it| chosen(it.user().as_deref(), it.client.address));
        chosen
            .filter(|it| it.client.evict("revd: an administrator has closed this connection"))
            .count() as u64
    }
}
