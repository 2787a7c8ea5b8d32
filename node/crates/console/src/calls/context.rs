//! What a handler works with: the caller, the arguments, and the state that all calls share.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use revd_api::etcdserverpb::StatusResponse;
use revd_client::{Client, Keys};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::download::Ticket;
use crate::charts::Charts;
use crate::error::{Kind, Result};
use crate::health::Health;
use crate::host::{Caller, Credentials, Host};
use crate::store::{self, Channel, Cursor, Ranges};
use crate::tokens::Tokens;
use crate::wire::Arguments;

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
const TICKET_LIFETIME: Duration = Duration::from_secs(30);

/// How many calls can read a whole prefix at once, and how long another one waits.
const SCANS_MAX: usize = 2;
const SCAN_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Shared {
    /// Tells the consoles behind a load balancer apart. It is not a secret.
    pub(crate) instance: String,
    pub(super) allows_writes: bool,
    pub(super) sessions: Mutex<Tokens<Credentials>>,
    pub(super) tickets: Mutex<Tokens<Ticket>>,
    pub(crate) charts: Mutex<Charts>,
    pub(super) health: Health,
    scans: Arc<Semaphore>,
}

impl Shared {
    pub(crate) fn new(allows_writes: bool) -> Self {
        Self {
            instance: format!("{:016x}", RandomState::new().hash_one(())),
            allows_writes,
            sessions: Mutex::new(Tokens::new(SESSION_LIFETIME)),
            tickets: Mutex::new(Tokens::new(TICKET_LIFETIME)),
            charts: Mutex::default(),
            health: Health::default(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
        }
    }

    pub(super) async fn scan_permit(&self) -> Result<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.scans).acquire_owned();
        let permit = tokio::time::timeout(SCAN_QUEUE_TIMEOUT, permit).await;
        let why = "the console is reading other large prefixes; try again shortly";
        Ok(permit.map_err(|_| Kind::Busy.error(why))?.expect("the semaphore is never closed"))
    }
}

pub(crate) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(crate) host: Arc<dyn Host>,
    /// Empty without a session.
    pub(super) token: String,
    pub(super) caller: Caller,
    pub(super) client: Client<Channel>,
    pub(crate) arguments: Arguments,
}

impl Context {
    /// Whether this member is a learner that serves no clients.
    pub(super) fn is_plain_learner(&self, status: &StatusResponse) -> bool {
        let own = status.header.unwrap_or_default().member_id;
        status.is_learner
            && !self.host.members().iter().any(|it| it.id == own && it.is_read_replica)
    }

    pub(crate) async fn identify(
        shared: Arc<Shared>,
        host: Arc<dyn Host>,
        token: &str,
    ) -> Result<Self> {
        let login = shared.sessions.lock().get(token, Instant::now());
        // An expired session must not continue as the user of the client certificate.
        let invalid = (!token.is_empty()).then(|| Arc::new(()) as Credentials);
        let token = login.as_ref().map_or("", |_| token).to_owned();
        let caller = host.identify(login.or(invalid)).await?;
        let client = store::client(Arc::clone(&caller.transport));
        Ok(Self { shared, host, token, caller, client, arguments: Arguments::default() })
    }

    pub(super) fn user(&self) -> &str {
        self.caller.name.as_deref().unwrap_or_default()
    }

    pub(super) fn readable(&self, prefix: &Bytes) -> Ranges {
        Ranges::new(Keys::prefix(prefix.clone()), self.caller.readable.as_deref())
    }

    pub(super) fn may_read(&self, keys: &Keys) -> bool {
        Ranges::covers(keys, self.caller.readable.as_deref())
    }

    /// Every write of the console also reads its keys.
    pub(super) fn may_write(&self, keys: &Keys) -> bool {
        self.may_read(keys) && Ranges::covers(keys, self.caller.writable.as_deref())
    }

    /// Like [`Self::readable`], but does not let a forbidden prefix look empty.
    pub(super) fn require_readable(&self, prefix: &Bytes) -> Result<Ranges> {
        let why = "permission denied: none of the user's roles may read a key with this prefix";
        let ranges = Some(self.readable(prefix)).filter(|ranges| ranges.start().is_some());
        ranges.ok_or_else(|| Kind::Denied.error(why))
    }

    /// Returns a cursor at the argument `from`, and the number of readable keys in the prefix.
    pub(super) async fn cursor(&self, prefix: &Bytes, revision: i64) -> Result<(Cursor, i64)> {
        let mut ranges = self.require_readable(prefix)?;
        let total = ranges.count(&self.client, revision).await?;
        ranges.skip_to(self.arguments.optional("from", Arguments::key)?.unwrap_or_default());
        Ok((Cursor::new(&self.client, ranges, revision), total))
    }

    /// Fails at once, where the API would wait and then leave the outcome uncertain.
    pub(super) async fn require_leader(&self) -> Result<()> {
        match self.client.status().await?.leader {
            0 => Err(Kind::Unavailable
                .error("this needs a leader, and the member has none; see the overview")),
            _ => Ok(()),
        }
    }
}
