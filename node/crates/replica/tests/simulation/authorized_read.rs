//! Reads in a cluster with authentication. As in the server's API layer, a read is authorized and
//! executed, and its result is returned only if the auth state used for the check was the one in
//! effect at the revision that was read.
//!
//! The server reads on separate threads while the member keeps running, so here other events may
//! occur between any two steps of a read. A member makes a new auth state visible to readers before
//! the keys written in the same batch, and a read in between sees old keys with new permissions.
//! That is why some reads here fetch the keys before the auth state.

use std::collections::BTreeMap;

use revd_mvcc::Range;
use revd_mvcc::store::{RangeResponse, ReadError};
use revd_replica::auth::Pass;
use revd_replica::{Auth, Caller};
use revd_sim::{Checked, Time};

use crate::client::What;
use crate::event::{Event, MS};
use crate::support::CallId;
use crate::world::{World, by};

/// The maximum number of attempts for a read, as in the server's API layer.
const ATTEMPTS_MAX: usize = 5;

/// The longest time between two steps.
const PAUSE: Time = 200 * MS;

/// A read in progress.
#[derive(Debug, Default)]
pub(crate) struct AuthorizedRead {
    pass: Option<Pass>,
    found: Option<RangeResponse>,
    /// The number of retries so far.
    repeats: usize,
}

/// The outcome of a read.
enum End {
    Failed,
    Read(Result<RangeResponse, ReadError>),
}

impl World {
    /// Advances a read until it completes or yields to other events.
    pub(crate) fn continue_read(&mut self, idx: usize, id: CallId) -> Checked {
        let Some(call) = self.clients.calls.get(&id).cloned() else { return Ok(()) };
        let What::Read { range, linearizable } = &call.what else { return Ok(()) };
        let mut reading = self.readings(idx).remove(&id).unwrap_or_default();
        let end = loop {
            if let Some(end) = self.read_step(idx, &call.caller, range, &mut reading)? {
                break end;
            }
            if self.rng.permille(300) {
                let pause = if self.healing { MS } else { PAUSE };
                let time = self.time + 1 + self.rng.below(pause);
                self.queue.push(time, Event::Read(call.life, id));
                self.readings(idx).insert(id, reading);
                return Ok(());
            }
        };
        self.clients.calls.remove(&id);
        match end {
            End::Failed => self.totals.reads_rejected += 1,
            End::Read(result) => self.has_read(idx, &call, range, *linearizable, result)?,
        }
        self.acknowledged(idx, &call);
        Ok(())
    }

    fn readings(&mut self, idx: usize) -> &mut BTreeMap<CallId, AuthorizedRead> {
        &mut self.members[idx].tasks.readings
    }

    fn read_step(
        &mut self,
        idx: usize,
        caller: &Caller,
        range: &Range,
        reading: &mut AuthorizedRead,
    ) -> Checked<Option<End>> {
        let machine = &self.members[idx].process().machine;
        let (index, permissions) = (machine.applied().index.0, machine.permissions());
        let authorizes_next = reading.found.is_some() || self.rng.permille(500);
        match (&reading.pass, &reading.found) {
            (None, _) if authorizes_next => {
                let pass = permissions.pass();
                let authorize = |auth: &Auth| {
                    let Ok(decision) = auth.check(caller, range, &());
                    decision
                };
                let decision = pass.auth().map_or(Ok(()), authorize);
                self.oracle.authorized(index, caller, range, decision).map_err(by(idx))?;
                self.totals.authorized += 1;
                let newest = self.oracle.model.users.revision;
                self.totals.authorized_lagging +=
                    u64::from(self.oracle.users.after(index).revision < newest);
                let is_of_now = pass.auth().is_none_or(|auth| match caller {
                    Caller::User { auth_revision, .. } => *auth_revision == auth.revision(),
                    Caller::Anonymous | Caller::Internal => true,
                });
                if decision.is_err() || !is_of_now {
                    return Ok(Some(End::Failed));
                }
                reading.pass = Some(pass);
            }
            (_, None) => match machine.view().range(range) {
                Ok(found) => reading.found = Some(found),
                failed => return Ok(Some(End::Read(failed))),
            },
            (Some(pass), Some(found)) if permissions.hold(pass, found.revision.0) => {
                let checked = self.oracle.may_return(index, caller, range, found.revision.0);
                checked.map_err(by(idx))?;
                return Ok(Some(End::Read(Ok(found.clone()))));
            }
            _ => {
                self.totals.authorized_again += 1;
                *reading =
                    AuthorizedRead { repeats: reading.repeats + 1, ..AuthorizedRead::default() };
                return Ok((reading.repeats == ATTEMPTS_MAX).then_some(End::Failed));
            }
        }
        Ok(None)
    }
}
