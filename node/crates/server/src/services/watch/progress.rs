//! Delays the reply to a progress request until the member has applied all earlier commits.
//!
//! Kubernetes reads the revision at one member, and requests progress at another. After an older
//! reply, it waits for 100 ms. A follower may lag for some milliseconds, and a read replica longer.

use std::task::{Context, Poll};

use revd_member::Handle;
use revd_net::task::{BoxFuture, boxed};

/// The progress requests of one stream that have no reply yet. At most one read is in flight, so
/// requests that arrive meanwhile share the next read, and its reply.
#[derive(Default)]
pub(super) struct ProgressRequests {
    read: Option<BoxFuture<'static, ()>>,
    has_next: bool,
}

impl ProgressRequests {
    pub(super) const fn add(&mut self) {
        self.has_next = true;
    }

    /// Calls `reply` for each read that has finished.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, member: &Handle, reply: impl Fn()) {
        loop {
            if self.read.is_none() && std::mem::take(&mut self.has_next) {
                self.read = Some(boxed(catch_up(member.clone())));
            }
            match self.read.as_mut().map(|read| read.as_mut().poll(cx)) {
                Some(Poll::Ready(())) => self.read = None,
                _ => return,
            }
            reply();
        }
    }
}

/// A member that is cut off still replies with its own revision, as in etcd.
async fn catch_up(member: Handle) {
    if member.status().leader != 0 {
        let read = member.ensure_linearizable();
        _ = tokio::time::timeout(member.options().election_timeout, read).await;
    }
}
