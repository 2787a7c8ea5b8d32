//! Counts what each client does and holds at this member.
//!
//! A *client* is a user at one host, or a host without a user. Each call has the [`Meter`] of its
//! connection and user. `services::tenancy` compares the counts with the limits.

mod prefixes;
mod throttle;

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_api::revdpb as pb;
use revd_mvcc::internal::work;

use super::fairness::ClientId;
use prefixes::Prefixes;
pub(crate) use throttle::Throttle;

/// Clients without a connection are forgotten once there are this many more than after last time.
const PRUNE_STEP: usize = 4_096;

/// The first users get a label of their own in metrics. All others share [`OTHER_USERS`].
const LABELS_MAX: usize = 100;
const OTHER_USERS: &str = "(other)";

/// How often a user's excess is logged.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// What a client does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Count {
    Calls,
    Work,
    WrittenBytes,
    ReadBytes,
    LeaseGrants,
    Limited,
}

/// What a client holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource {
    Watcher,
    /// A connection that the limit has admitted.
    Connection,
    /// A lease grant in flight.
    Grant,
}

/// By [`Count`].
pub(crate) type Counts = [u64; Count::Limited as usize + 1];

/// By [`Resource`].
type Holdings = [AtomicU64; Resource::Grant as usize + 1];

/// The state of a user's limits.
#[derive(Debug)]
pub(crate) struct User {
    pub(crate) name: Arc<str>,
    pub(super) id: ClientId,
    pub(crate) throttle: Throttle,
    held: Holdings,
    warned: Mutex<Option<Instant>>,
}

impl User {
    /// Whether an excess should be logged now.
    pub(crate) fn is_warning_due(&self) -> bool {
        let (mut warned, now) = (self.warned.lock(), Instant::now());
        warned.is_none_or(|at| at + WARNING_INTERVAL <= now) && {
            *warned = Some(now);
            true
        }
    }
}

/// A client's user and host.
pub(super) type Name = (Option<Arc<str>>, Option<IpAddr>);

#[derive(Debug)]
struct Client {
    user: Option<Arc<User>>,
    counts: [AtomicU64; Count::Limited as usize + 1],
    held: Holdings,
    prefixes: Mutex<Prefixes>,
    /// The number of running observations. Prefixes are counted only meanwhile.
    observers: Arc<AtomicUsize>,
}

impl Client {
    fn counts(&self) -> Counts {
        self.counts.each_ref().map(|count| count.load(Relaxed))
    }

    fn holdings(&self) -> impl Iterator<Item = &Holdings> {
        self.user.iter().map(|user| &user.held).chain([&self.held])
    }
}

/// One resource of a client, until it is dropped.
#[derive(Debug)]
pub(crate) struct Held(Arc<Client>, Resource);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.holdings().for_each(|held| _ = held[self.1 as usize].fetch_sub(1, Relaxed));
    }
}

/// Counts the calls of one client on one connection.
#[derive(Debug)]
pub(crate) struct Meter {
    client: Arc<Client>,
    pub(crate) address: Option<SocketAddr>,
    /// The meter whose work also counts against the user's rate; `None` in that one itself.
    pub(super) limited: Option<Arc<Meter>>,
    /// Set in that one, once the connection is admitted.
    pub(crate) admission: OnceLock<Held>,
}

impl Meter {
    pub(crate) fn user(&self) -> Option<&Arc<User>> {
        self.client.user.as_ref()
    }

    /// The user's name for a log line; empty if there is none.
    pub(crate) fn user_name(&self) -> &str {
        self.user().map_or("", |user| &user.name)
    }

    pub(crate) fn add(&self, count: Count, amount: u64) {
        if amount > 0 {
            self.client.counts[count as usize].fetch_add(amount, Relaxed);
        }
    }

    /// Counts work that a call has done after its start.
    pub(crate) fn add_work(&self, units: u64) {
        self.add(Count::Work, units);
        if let Some(user) = self.user().filter(|_| units > 0 && self.limited.is_none()) {
            user.throttle.charge(units);
        }
    }

    /// Notes a key that a call names.
    pub(crate) fn add_key(&self, key: &[u8]) {
        if self.client.observers.load(Relaxed) > 0 {
            self.client.prefixes.lock().add(key);
        }
    }

    /// Counts a resource. Also returns how many the user holds with it.
    pub(crate) fn hold(&self, resource: Resource) -> (Held, u64) {
        let counts = self.client.holdings().map(|it| it[resource as usize].fetch_add(1, Relaxed));
        let count = counts.max().unwrap_or(0) + 1;
        (Held(Arc::clone(&self.client), resource), count)
    }
}

/// All clients that have a connection, and a bounded number of earlier ones.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    tables: Mutex<Tables>,
    observers: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
struct Tables {
    clients: HashMap<Name, Arc<Client>>,
    users: HashMap<Arc<str>, Weak<User>>,
    /// The counts of forgotten clients, by label.
    forgotten: BTreeMap<Arc<str>, Counts>,
    /// The number of clients after the last pruning.
    kept: usize,
}

/// Adds a user's counts to those of its label.
fn add_counts(labelled: &mut BTreeMap<Arc<str>, Counts>, user: &str, counts: Counts) {
    let label = if labelled.contains_key(user) { user } else { OTHER_USERS };
    let sums = labelled.entry(label.into()).or_default();
    sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
}

impl Tables {
    fn prune(&mut self) {
        for ((user, _), client) in self.clients.extract_if(|_, it| Arc::strong_count(it) == 1) {
            user.iter().for_each(|user| add_counts(&mut self.forgotten, user, client.counts()));
        }
        self.users.retain(|_, user| user.strong_count() > 0);
        self.kept = self.clients.len();
    }

    fn user(&mut self, name: &str) -> Arc<User> {
        self.users.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (id, (throttle, held, warned)) = (ClientId::of_user(name), Default::default());
            let user = Arc::new(User { name: name.into(), id, throttle, held, warned });
            self.users.insert(Arc::clone(&user.name), Arc::downgrade(&user));
            if self.forgotten.len() < LABELS_MAX && name.len() <= super::LABEL_BYTES_MAX {
                self.forgotten.entry(Arc::clone(&user.name)).or_default();
            }
            user
        })
    }
}

/// The host of an address. A socket for both IP versions shows IPv4 addresses as IPv6.
pub(super) fn host(address: Option<SocketAddr>) -> Option<IpAddr> {
    address.map(|address| address.ip().to_canonical())
}

impl Clients {
    /// Creates the meter of a connection.
    pub(super) fn meter(&self, user: Option<&str>, address: Option<SocketAddr>) -> Arc<Meter> {
        let tables = &mut *self.tables.lock();
        if tables.clients.len() >= tables.kept + PRUNE_STEP {
            tables.prune();
        }
        let user = user.map(|name| tables.user(name));
        let name = (user.as_ref().map(|user| Arc::clone(&user.name)), host(address));
        let client = tables.clients.entry(name).or_insert_with(|| {
            let (counts, held, prefixes) = Default::default();
            Arc::new(Client {
                user,
                counts,
                held,
                prefixes,
                observers: Arc::clone(&self.observers),
            })
        });
        let meter = |limited| {
            let (client, admission) = (Arc::clone(client), OnceLock::new());
            Arc::new(Meter { client, address, limited, admission })
        };
        meter(Some(meter(None)))
    }

    /// The counts of all users since the start, by label.
    pub(crate) fn totals(&self) -> BTreeMap<Arc<str>, Counts> {
        let tables = self.tables.lock();
        let mut totals = tables.forgotten.clone();
        for ((user, _), client) in &tables.clients {
            user.iter().for_each(|user| add_counts(&mut totals, user, client.counts()));
        }
        totals
    }

    /// Starts to observe all clients.
    pub(super) fn observe(&self) -> Observation<'_> {
        let is_first = self.observers.fetch_add(1, Relaxed) == 0;
        let start = |(name, client): (&Name, &Arc<Client>)| {
            let prefixes = &mut *client.prefixes.lock();
            if is_first {
                *prefixes = Prefixes::default()
            } else {
                prefixes.halve()
            }
            (name.clone(), (client.counts(), Arc::clone(client)))
        };
        Observation(self, self.tables.lock().clients.iter().map(start).collect())
    }
}

/// The counts of each client at its start. It keeps those clients from being forgotten.
pub(super) struct Observation<'a>(&'a Clients, HashMap<Name, (Counts, Arc<Client>)>);

impl Observation<'_> {
    /// What each client has done since the start, and its watchers.
    pub(super) fn finish(self) -> HashMap<Name, pb::Client> {
        let describe = |(name, client): (&Name, &Arc<Client>)| {
            let (before, now) = (self.1.get(name).map_or([0; _], |it| it.0), client.counts());
            let [calls, work, written_bytes, read_bytes, lease_grants, limited] =
                std::array::from_fn(|at| now[at] - before[at]);
            let (prefix, busiest_prefix_calls) =
                client.prefixes.lock().busiest().unwrap_or_default();
            let row = pb::Client {
                calls,
                work,
                written_bytes,
                read_bytes,
                lease_grants,
                limited,
                watchers: client.held[Resource::Watcher as usize].load(Relaxed),
                busiest_prefix: prefix.into(),
                busiest_prefix_calls,
                ..pb::Client::default()
            };
            (name.clone(), row)
        };
        self.0.tables.lock().clients.iter().map(describe).collect()
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        self.0.observers.fetch_sub(1, Relaxed);
    }
}

/// Takes a step of a call, and counts the work that this thread does meanwhile.
pub(crate) fn metered<T>(meter: Option<&Arc<Meter>>, step: impl FnOnce() -> T) -> T {
    let began = work::done();
    let done = step();
    meter.inspect(|meter| meter.add_work(work::done() - began));
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_and_labels_are_bounded_and_no_count_is_lost() {
        let (clients, users) = (Clients::default(), 3 * PRUNE_STEP as u64);
        let connected = clients.meter(Some("ada"), None);
        for number in 0..users {
            clients.meter(Some(&format!("user{number}")), None).add(Count::Calls, 1);
        }
        connected.add(Count::Calls, 7);
        assert!(clients.tables.lock().clients.len() <= PRUNE_STEP + 1);
        let totals = clients.totals();
        assert_eq!((totals.len(), totals["ada"][0], totals["user0"][0]), (LABELS_MAX + 1, 7, 1));
        assert_eq!(totals.values().map(|counts| counts[0]).sum::<u64>(), users + 7);
    }

    #[test]
    fn a_user_holds_what_it_holds_at_all_hosts() {
        let clients = Clients::default();
        let hold = |host| {
            let address = SocketAddr::from(([10, 0, 0, host], 1));
            clients.meter(Some("ada"), Some(address)).hold(Resource::Watcher)
        };
        let (first, second) = (hold(1), hold(2));
        assert_eq!((first.1, second.1), (1, 2));
        drop(first);
        assert_eq!(hold(3).1, 2);
    }
}
