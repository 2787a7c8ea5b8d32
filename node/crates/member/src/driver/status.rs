//! Passes the events of the event loop on to handles and traces.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use revd_replica::Machine;
use revd_replica::event_loop::{Event, State};

use super::host::ServerHost;
use crate::handle::Status;

impl ServerHost {
    #[inline]
    pub(super) fn publish(&mut self, event: Event<'_>, state: State<'_>) {
        let State { consensus, machine, .. } = state;
        match event {
            Event::Status => self.publish_status(state),
            Event::Members { is_sealed } => self.publish_members(machine, is_sealed),
            Event::Damage(report) => self.shared.cluster.write().damage = report.cloned(),
            Event::Appended(id) => self.traces.proposed(id, || consensus.status().last.index),
            Event::Written { took, .. } => {
                self.traces.written(|| consensus.status().persisted, took)
            }
            Event::Applied { result, start, took, .. } => {
                self.traces.applied(result, self.shared.clock.instant(start), took)
            }
            _ => {}
        }
    }

    fn publish_status(&self, State { consensus, machine, .. }: State<'_>) {
        let raft = consensus.status();
        let applied = machine.applied();
        let is_learner = machine.configuration().is_learner(raft.id);
        let is_read_replica =
            machine.members().is_read_replica(raft.id.0, self.shared.config.options.read_replica);
        let mut cluster = self.shared.cluster.write();
        cluster.status = Status {
            term: applied.term.0,
            raft_term: raft.term.0,
            commit: raft.commit.0,
            applied: applied.index.0,
            is_learner,
            is_read_replica,
            ..cluster.status
        };
        cluster.has_own_data = machine.has_own_data();
        cluster.set_leader(raft.leader);
        self.shared.routes.has_leader.store(raft.leader.is_some(), Relaxed);
        cluster.last = raft.last;
        cluster.is_recovering = raft.recovering;
        cluster.is_log_unused = raft.last.term.0 <= 1 && !raft.recovering;
    }

    pub(super) fn publish_members(&self, machine: &Machine, is_sealed: bool) {
        let members = machine.members();
        let mut cluster = self.shared.cluster.write();
        cluster.members = Arc::new(members.iter().cloned().collect());
        cluster.generation = members.generation();
        if is_sealed {
            cluster.removed = Arc::new(members.removed().collect());
        }
        cluster.alarms = Arc::new(machine.alarms().collect());
        cluster.cluster_version = members.version().map(Arc::from);
        cluster.downgrade_target = members.downgrade_target().map(Arc::from);
        cluster.is_following = members.source().is_some();
        cluster.has_followed = members.has_followed();
        cluster.migration = members.migration().cloned().map(Arc::new);
    }
}
