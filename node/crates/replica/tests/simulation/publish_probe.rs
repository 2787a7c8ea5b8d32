//! Checks that readers see matching keys and permissions while a member is still making a batch of
//! applied entries visible (*publishing* it).
//!
//! Publishing wakes watch clients. In a real server, a woken client can read on another thread
//! before publishing has finished. The simulation has only one thread, so it performs that read
//! inside the client's `Waker`.

use std::sync::Mutex;

use revd_mvcc::View;
use revd_replica::{Machine, PublishedPermissions};
use revd_sim::Checked;

use crate::world::{World, by};

/// Samples a member each time that one of its clients is woken.
#[derive(Debug)]
pub(crate) struct PublishProbe {
    permissions: PublishedPermissions,
    view: View,
    seen: Mutex<Vec<Seen>>,
}

/// An auth state with which a read at `revision` would have been authorized and served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    pub(crate) is_enabled: bool,
    pub(crate) auth_revision: u64,
    pub(crate) revision: i64,
}

impl PublishProbe {
    pub(crate) fn new(machine: &Machine) -> PublishProbe {
        PublishProbe {
            permissions: machine.permissions(),
            view: machine.view(),
            seen: Mutex::default(),
        }
    }

    pub(crate) fn look(&self) {
        let (pass, auth) = (self.permissions.pass(), self.permissions.auth());
        let revision = self.view.revision().0;
        if self.permissions.hold(&pass, revision) {
            let (is_enabled, auth_revision) = (auth.is_enabled(), auth.revision());
            let seen = Seen { is_enabled, auth_revision, revision };
            self.seen.lock().unwrap().push(seen);
        }
    }
}

impl World {
    /// Checks what the waker of a watching client has seen at a member.
    pub(crate) fn check_probe(&mut self, idx: usize, probe: &PublishProbe) -> Checked {
        for seen in probe.seen.lock().unwrap().drain(..) {
            self.totals.probes += 1;
            self.oracle.shown(seen).map_err(by(idx))?;
        }
        Ok(())
    }
}
