//! Chooses the [log line](super::logging) for each event of the event loop.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_replica::Shortage;
use revd_replica::consensus::reads::ASK_AGAIN;
use revd_replica::event_loop::{Event, OwnUrlsVerdict, State};

use super::host::ServerHost;
use super::logging as log;
use crate::progress::Progress;

impl ServerHost {
    pub(super) fn log(&mut self, event: &Event<'_>, state: State<'_>) {
        match *event {
            Event::Members { .. } => self.log_members(state),
            Event::Ticked => self.report_quorum(state),
            Event::InputRejected(error) => tracing::debug!(%error, "Raft rejected an input"),
            Event::Written { took, .. } => log::synced(took),
            Event::Applied { entries, took, .. } => {
                let limit = self.shared.config.options.warning_apply;
                log::applied(took, limit, entries, state.machine.applied().index.0);
            }
            Event::ReadIndexOverdue(id) => {
                log::slow_read_index(id.0, Duration::from_nanos(ASK_AGAIN))
            }
            Event::RoleChanged { before } => {
                if state.role.leader != before.leader {
                    log::leader(state.consensus.status().id.0, before, state.role);
                }
                self.report_quorum(state);
            }
            Event::ElectionAdvanced(time) => log::election_advanced(time),
            Event::HeartbeatLate { expected, exceeded } => {
                let interval = self.shared.config.options.heartbeat_interval;
                log::late_heartbeat(interval, expected, exceeded);
            }
            Event::LeaderSuspected { silence } => log::leader_suspected(state.role.leader, silence),
            Event::NeedlessElection { former, silence, threshold } => {
                log::needless_election(former, silence, threshold)
            }
            Event::Resigned(transfer) => log::resigned(state.consensus.status().id, transfer),
            Event::DegradedTransferee(id) => log::degraded_transferee(id),
            Event::Transferred(id) => log::transferred(id),
            Event::ReadFaults { repaired, unreadable } => log::read_faults(repaired, unreadable),
            Event::Damage(report) => {
                log::damage(report.map(|it| &**it), state.machine.members().iter().len())
            }
            Event::OldEntriesDamaged(error) => log::old_entries_damaged(error),
            Event::Diverged(difference) => log::diverged(state.consensus.status().id, difference),
            Event::NoAgreement { index, hashes } => log::no_agreement(index, hashes),
            Event::Promoting(id) => log::promoting(id.0),
            Event::Removed => log::own_removal(state.consensus.status().id),
            Event::OwnUrls(verdict) => self.log_own_urls(verdict, state),
            _ => self.log_storage(event, state),
        }
    }

    fn log_storage(&mut self, event: &Event<'_>, state: State<'_>) {
        let (config, store) = (|| self.shared.reloadable.read().clone(), state.machine.store());
        let quota = || state.machine.tenancy().quota(config().quota());
        match *event {
            Event::SnapshotIgnored(position) => log::ignored_snapshot(position),
            Event::Installing(position) => {
                log::applying_snapshot(state.machine.applied(), position)
            }
            Event::Installed(position) => log::applied_snapshot(position, store.revision()),
            Event::WritesStalled(why, fatal) => {
                log::writes_stalled(why, self.directory(why), fatal)
            }
            Event::WritesResumed => log::writes_resumed(),
            Event::RaisingAlarm(why) => {
                log::raising_space_alarm(why, self.directory(why), quota(), store.quota_bytes())
            }
            Event::ClearingAlarm => log::clearing_space_alarm(quota()),
            Event::ClearingAlarmOf(id) => log::clearing_alarm_of(id),
            Event::SlowReadsCancelled { ranges, snapshots, bytes } => {
                log::cancelled_slow_reads(ranges, snapshots, bytes)
            }
            Event::JournalDiscarded { limit } => log::discarded_journal(limit, store.revision()),
            Event::LogReleased(before) => log::compacted_log(before),
            Event::Swept { .. } if !store.is_compacting() => self.compaction = None,
            Event::Swept { bytes_read, .. } => {
                let progress = self.compaction.get_or_insert_with(Progress::start);
                if let Some(bytes) = progress.add(bytes_read as usize, Instant::now()) {
                    tracing::info!("read-bytes" = bytes, "still compacting");
                }
            }
            Event::Compacted { took } => {
                self.compaction = None;
                let [size, in_use] =
                    [&self.shared.db_size, &self.shared.db_in_use].map(|it| it.load(Relaxed));
                log::compacted(store.finished_compaction(), took, size, in_use);
            }
            Event::Scrubbed { is_complete: true, .. } => log::scrubbed(),
            Event::AutoCompactionStarted { revision } => {
                log::auto_compaction_starts(&config(), revision)
            }
            Event::AutoCompactionRejected { revision, error } => {
                log::auto_compaction_failed(&config(), revision, error)
            }
            Event::AutoCompactionEnded { is_compacted, took } => {
                log::auto_compaction_done(&config(), is_compacted, took)
            }
            _ => {}
        }
    }

    fn directory(&self, shortage: Shortage) -> &Path {
        if shortage == Shortage::WalDisk { &self.wal_dir } else { &self.tree_dir }
    }

    /// Logs the differences from the published members.
    fn log_members(&self, state: State<'_>) {
        let (cluster, members) = (self.shared.cluster.read(), state.machine.members());
        log::members(state.consensus.log().identity(), &cluster.members, members);
        if members.version() != cluster.cluster_version.as_deref() {
            members.version().into_iter().for_each(log::capabilities);
        }
    }

    fn log_own_urls(&self, verdict: OwnUrlsVerdict, state: State<'_>) {
        let log = match verdict {
            OwnUrlsVerdict::Keep => log::keeping_urls,
            OwnUrlsVerdict::InUse => log::urls_in_use,
            OwnUrlsVerdict::Update => log::updating_urls,
        };
        if let Some(own) = state.machine.members().get(state.consensus.status().id.0) {
            log(own.id, &own.peer_urls, &self.shared.config.peer_urls);
        }
    }
}
