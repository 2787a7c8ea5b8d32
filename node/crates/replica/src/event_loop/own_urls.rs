//! Updates this member's peer URLs in the member list when the member has moved.
//!
//! `--initial-advertise-peer-urls` is authoritative only at the first start. At a later start, the
//! *configured* URLs may differ from those *registered* in the member list, for one of two reasons:
//!
//! - The member has moved, so the configured URLs are correct.
//! - An operator ran `member update`, so the configured URLs are stale.
//!
//! Incoming connections show which case applies, because peers dial the registered URLs first, and
//! fall back to the configured ones, which this member sends them whenever it connects. If a peer
//! has connected through a configured URL and none through a registered URL, the member proposes
//! the same change as `member update`. Otherwise it changes nothing, like etcd.
//!
//! Enabling TLS counts as a move, because the old `http://` URL stops working.
//!
//! No two members can have one URL. Members that have exchanged their addresses therefore first
//! register a name that never resolves (RFC 2606), which frees their former URLs.

use std::time::Duration;

use super::{Context, Event, Host};
use crate::{Command, Now};

/// How often the member checks which URLs its peers have dialled. The first check is delayed by the
/// same time, so that the peers can connect.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The same while the configured URLs seem to be another member's, which is logged each time.
const IN_USE_INTERVAL: Duration = Duration::from_secs(60);

/// What a member does if its configured and its registered URLs differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnUrlsVerdict {
    /// It keeps the registered ones, which work.
    Keep,
    /// It waits, because another member has the configured ones.
    InUse,
    /// It registers the configured ones.
    Update,
}

/// When to check next. `None` once no further check is needed.
pub(super) struct OwnUrls(Option<Now>);

impl OwnUrls {
    pub(super) fn new(now: Now) -> Self {
        Self(Some(now + CHECK_INTERVAL))
    }

    /// Proposes the configured peer URLs if this member has moved.
    pub(super) fn check(&mut self, cx: &mut Context<impl Host>) {
        if self.0.is_none_or(|at| cx.now < at) {
            return;
        }
        self.0 = Some(cx.now + CHECK_INTERVAL);
        let (member, members) = (cx.id.0, cx.machine.members());
        // A member that has just joined may not be in its own member list yet.
        let Some(own) = members.get(member) else { return };
        let (registered, configured) = (&own.peer_urls, &cx.config.peer_urls);
        let dialled = cx.host.dialled_urls();
        if configured.iter().all(|url| registered.contains(url)) {
            self.0 = None;
        } else if was_dialled(registered, &dialled) {
            cx.emit(Event::OwnUrls(OwnUrlsVerdict::Keep));
            self.0 = None;
        } else if members.others_have(member, configured) {
            if !was_dialled(configured, &dialled) {
                cx.emit(Event::OwnUrls(OwnUrlsVerdict::InUse));
                self.0 = Some(cx.now + IN_USE_INTERVAL);
            } else if cx.host.is_any_configured(registered) {
                let peer_urls = vec![format!("http://{member:x}.invalid:0")];
                cx.propose_internal(Command::MemberUpdate { member, peer_urls });
            }
        } else if was_dialled(configured, &dialled) {
            let peer_urls = configured.clone();
            cx.emit(Event::OwnUrls(OwnUrlsVerdict::Update));
            // If the proposal is lost, the next check repeats it.
            cx.propose_internal(Command::MemberUpdate { member, peer_urls });
        }
    }
}

/// Returns whether a peer has dialled one of `urls`.
fn was_dialled(urls: &[String], dialled: &[String]) -> bool {
    urls.iter().any(|url| dialled.contains(url))
}
