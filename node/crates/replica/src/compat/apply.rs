//! The released functions that apply entries.

use revd_raft::Position;

use super::CommandKind;
use crate::{
    Applied, ApplyResult, BatchReads, CommandType, Committed, Fatal, LeaseChange, Machine,
    Reconfigured, Rejected, RequestId,
};

#[deprecated(note = "use `ApplyResult`")]
#[derive(Debug, Default)]
pub struct Application {
    pub answers: Vec<(RequestId, Result<Applied, Rejected>)>,
    pub leases: Vec<LeaseChange>,
    pub commands: [[u64; 2]; CommandKind::COUNT],
    pub term_begun: Option<Position>,
    pub facts_changed: bool,
    pub stalled_by: Option<Fatal>,
    pub reconfigured: Option<Reconfigured>,
    pub is_change_answered: bool,
}

fn convert(result: ApplyResult) -> (Application, BatchReads) {
    let mut commands = std::array::from_fn(|kind| result.commands[kind]);
    for (from, to) in [
        (CommandType::MigrationState, CommandKind::Follow),
        (CommandType::TokenKey, CommandKind::LeaseCheckpoint),
        (CommandType::Downgrade, CommandKind::LeaseCheckpoint),
        (CommandType::Noop, CommandKind::LeaseCheckpoint),
    ] {
        let (counts, more) = (commands[to as usize], result.commands[from as usize]);
        commands[to as usize] = [counts[0] + more[0], counts[1] + more[1]];
    }
    let application = Application {
        answers: result.responses,
        leases: result.leases,
        commands,
        term_begun: result.term_begun,
        facts_changed: result.cluster_changed,
        stalled_by: result.stalled_by,
        reconfigured: result.reconfigured,
        is_change_answered: result.change_has_response,
    };
    (application, result.reads)
}

#[doc(hidden)]
impl Machine {
    #[deprecated(note = "use `Machine::apply_entries`")]
    pub fn apply(&mut self, entries: Vec<Committed>) -> Result<Application, Fatal> {
        Ok(convert(self.apply_entries(entries, &|_| true)?.complete()?).0)
    }

    #[deprecated(note = "use `apply_entries`")]
    pub fn apply_deferred(
        &mut self,
        entries: Vec<Committed>,
        is_awaited: &dyn Fn(RequestId) -> bool,
    ) -> Result<(Application, BatchReads), Fatal> {
        self.apply_entries(entries, is_awaited).map(convert)
    }
}
