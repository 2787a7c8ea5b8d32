//! The log lines about a member's startup and its event loop. Events that etcd also logs use etcd's
//! message text, because operators and scripts match on it.

use std::path::Path;
use std::time::{Duration, Instant};

use revd_mvcc::store::Revision;
use revd_net::fields::{causes, list, took};
use revd_raft::{Index, NodeId, Position, RaftError, Role, RoleChange};
use revd_replica::Shortage;
use revd_replica::corruption_check::Difference;
use revd_replica::health::{Reason, Transfer};
use revd_replica::peer_recovery;
use revd_replica::recovery::force_new_cluster::Survival;
use revd_replica::{Fatal, Identity, Lost, Member, Members, Report};

use crate::names;
use crate::outage::WarningLimit;
use crate::{MemberOptions, Reloadable};

/// A WAL sync that takes this long is logged as a warning.
const SLOW_SYNC_THRESHOLD: Duration = Duration::from_secs(1);

/// Logs the outcome of opening and recovering the member's files.
pub(super) fn opened(
    options: &MemberOptions,
    config: &Reloadable,
    tree: &Path,
    report: &Report,
    elapsed: Duration,
) {
    tracing::info!(
        path = %tree.display(),
        took = took(elapsed),
        "used-index-image" = report.used_image,
        "records-read" = report.records_read,
        "opened backend db"
    );
    if report.fell_back {
        tracing::warn!(
            path = %tree.display(),
            "the latest checkpoint is incomplete; using the previous one and replaying the WAL"
        );
    }
    if let revd_wal::End::Torn { segment, offset, bytes } = &report.log.end {
        tracing::warn!(
            segment = %segment.display(),
            offset,
            bytes,
            "truncated a torn write at the end of the WAL"
        );
    }
    if let Some(damage) = &report.damage {
        tracing::error!(
            error = damage,
            aside = peer_recovery::DAMAGED,
            "the WAL is corrupt; its files were moved aside"
        );
    }
    if report.is_refilled {
        tracing::warn!("{}", crate::waiting::recovering());
    }
    quota(config);
    settings_above_limits(options, config, report.identity);
    let Identity { cluster, member } = report.identity;
    let message = if report.is_new { "starting local member" } else { "restarting local member" };
    tracing::info!(
        "local-member-id" = %format_args!("{member:x}"),
        "cluster-id" = %format_args!("{cluster:x}"),
        "commit-index" = report.applied.index.0,
        "{message}"
    );
}

/// Reports the result of an [`revd_mvcc::store::ImageJob`].
pub(super) fn image(written: Result<u64, revd_disk::Error>, elapsed: Duration) {
    match written {
        Ok(0) => tracing::debug!("removed the image of the key index"),
        Ok(bytes) => tracing::info!(bytes, took = took(elapsed), "saved an image of the key index"),
        Err(error) => tracing::warn!(
            error = %error,
            "failed to save an image of the key index; the next start may read the whole database"
        ),
    }
}

pub(super) fn diverged(own: NodeId, difference: &Difference) {
    tracing::error!(
        "local-member-id" = %format_args!("{:x}", own.0),
        index = difference.index,
        "agreeing-member-names" = names::list(&difference.by).as_slice(),
        "this member has diverged: {difference}"
    );
}

pub(super) fn no_agreement(index: u64, hashes: &[(u64, u64)]) {
    let hashes =
        list(hashes.iter().map(|(id, hash)| format!("{}: {hash:016x}", names::label(*id))));
    let hashes = hashes.as_slice();
    tracing::error!(index, hashes, "members have diverged, and no majority agrees");
}

/// Tells the operator why a member that has lost data cannot restart.
pub(super) const CANNOT_RECOVER: &str = "this member cannot recover from its peers, because the \
    other voters are not a majority";

/// The member has lost data, and will recover it from its peers after a restart.
pub(super) fn lost(lost: Lost, fatal: &Fatal) {
    let what = format!("{lost:?}").to_lowercase();
    tracing::error!(
        error = causes(fatal),
        lost = what,
        aside = peer_recovery::DAMAGED,
        "this member has lost data; restarting to recover from its peers"
    );
}

/// `--force-new-cluster` has acted.
pub(super) fn forced_new_cluster(Survival { identity, removed, index }: &Survival) {
    tracing::info!(
        "local-member-id" = %format_args!("{:x}", identity.member),
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "commit-index" = index,
        "forcing restart member"
    );
    removed.iter().for_each(names::record_member);
    removed.iter().for_each(|member| removed_member(*identity, member));
    tracing::warn!(
        "--force-new-cluster has taken effect; remove it and restart, so that it can act again in \
         a later recovery"
    );
}

/// An operator needs this revision to tell the lost writes from those after the recovery.
pub(super) fn surviving_revision(revision: Revision) {
    tracing::warn!(
        revision = revision.0,
        "the new cluster lacks any write of the old one after this revision"
    );
}

fn quota(config: &Reloadable) {
    let name = "v3-applier";
    match config.quota_backend_bytes {
        0 => tracing::info!(
            "quota-name" = name,
            "quota-size-bytes" = 2_i64 << 30,
            "quota-size" = "2.1 GB",
            "enabled backend quota with default value"
        ),
        n if n < 0 => {
            tracing::info!("quota-name" = name, "quota-size-bytes" = n, "disabled backend quota")
        }
        n => tracing::info!("quota-name" = name, "quota-size-bytes" = n, "enabled backend quota"),
    }
}

fn settings_above_limits(options: &MemberOptions, config: &Reloadable, identity: Identity) {
    let database_bytes_max = revd_mvcc::store::StoreOptions::new(identity.owner()).map_bytes;
    if config.quota_backend_bytes > database_bytes_max.cast_signed() {
        let gib = database_bytes_max >> 30;
        tracing::warn!("the database cannot exceed {gib} GiB; lower --quota-backend-bytes");
    }
    if options.max_request_bytes as usize > revd_wal::ENTRY_BYTES_MAX {
        let mib = revd_wal::ENTRY_BYTES_MAX >> 20;
        tracing::warn!("a write cannot exceed {mib} MiB; lower --max-request-bytes");
    }
}

/// The member's threads are about to start.
pub(super) fn starting(identity: Identity, version: &str, machine: &revd_replica::Machine) {
    if let Some(bytes) = machine.tenancy().cluster_quota() {
        tracing::info!(
            "quota-size-bytes" = bytes,
            "the cluster's quota replaces --quota-backend-bytes"
        );
    }
    let cluster_version = machine.members().version();
    tracing::info!(
        "local-member-id" = %format_args!("{:x}", identity.member),
        "local-server-version" = version,
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "cluster-version" = cluster_version.unwrap_or("to_be_decided"),
        "starting etcd server"
    );
}

/// The Raft log was truncated up to `before`. A follower that needs earlier entries receives a
/// snapshot.
pub(super) fn compacted_log(before: Index) {
    tracing::debug!("compact-index" = before.previous().0, "compacted Raft logs");
}

/// A received snapshot is about to replace this member's data.
pub(super) fn applying_snapshot(applied: Position, position: Position) {
    tracing::info!(
        "current-snapshot-index" = applied.index.0,
        "incoming-leader-snapshot-index" = position.index.0,
        "incoming-leader-snapshot-term" = position.term.0,
        "applying snapshot"
    );
}

/// A received snapshot has replaced this member's data.
pub(super) fn applied_snapshot(position: Position, revision: Revision) {
    tracing::info!(
        "incoming-leader-snapshot-index" = position.index.0,
        "incoming-leader-snapshot-term" = position.term.0,
        revision = revision.0,
        "applied snapshot"
    );
}

/// Logs one line for each difference between two member lists.
pub(super) fn members(identity: Identity, before: &[Member], now: &Members) {
    for member in now.iter() {
        names::record_member(member);
        match before.iter().find(|earlier| earlier.id == member.id) {
            None => added_member(identity, member),
            Some(earlier) if earlier.is_learner && !member.is_learner => {
                promoted_member(identity, member);
            }
            Some(earlier) if earlier.peer_urls != member.peer_urls => {
                updated_member(identity, member);
            }
            Some(_) => {}
        }
    }
    for gone in before.iter().filter(|earlier| now.get(earlier.id).is_none()) {
        removed_member(identity, gone);
    }
}

/// This member has moved, and proposes its new peer URLs.
pub(super) fn updating_urls(member: u64, before: &[String], after: &[String]) {
    tracing::info!(
        "local-member-id" = %format_args!("{member:x}"),
        "cluster-peer-urls" = list(before).as_slice(),
        "initial-advertise-peer-urls" = list(after).as_slice(),
        "peers reach this member only at its configured peer URLs; updating the member list"
    );
}

/// This member's configured peer URLs are stale.
pub(super) fn keeping_urls(member: u64, kept: &[String], ignored: &[String]) {
    tracing::warn!(
        "local-member-id" = %format_args!("{member:x}"),
        "cluster-peer-urls" = list(kept).as_slice(),
        "initial-advertise-peer-urls" = list(ignored).as_slice(),
        "ignoring the configured peer URLs, because peers reach this member at the URLs in the \
         member list; use `member update` to change them"
    );
}

/// One of this member's configured peer URLs is registered for another member.
pub(super) fn urls_in_use(member: u64, kept: &[String], taken: &[String]) {
    tracing::warn!(
        "local-member-id" = %format_args!("{member:x}"),
        "cluster-peer-urls" = list(kept).as_slice(),
        "initial-advertise-peer-urls" = list(taken).as_slice(),
        "ignoring the configured peer URLs, because one of them belongs to another member; use \
         `member update` to change the member list"
    );
}

pub(super) fn no_descriptor(error: &revd_disk::Error, now: Instant) {
    static LIMIT: WarningLimit = WarningLimit::new(Duration::from_secs(10));
    if LIMIT.should_warn(now) {
        tracing::warn!(%error, "waiting for a file descriptor; raise the limit on open files");
    }
}

pub(super) fn read_faults(repaired: u64, unreadable: u64) {
    tracing::warn!(
        repaired,
        unreadable,
        "found damaged pages in the database file; check the disk"
    );
}

pub(super) fn damage(report: Option<&revd_mvcc::internal::DamageReport>, members: usize) {
    match report.map(|report| crate::damage::describe(report, members, true)) {
        Some(error) => tracing::error!(error, "this member cannot read all of its data"),
        None => tracing::info!("this member no longer needs any damaged data"),
    }
}

pub(super) fn old_entries_damaged(fatal: &Fatal) {
    let error = causes(fatal);
    tracing::warn!(error, "dropping damaged WAL entries that the database has; check the disk");
}

/// The leader is automatically promoting a learner.
pub(super) fn promoting(member: u64) {
    tracing::info!(
        "learner-member-id" = %format_args!("{member:x}"),
        "promoting a learner that has caught up"
    );
}

fn added_member(identity: Identity, member: &Member) {
    tracing::info!(
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "local-member-id" = %format_args!("{:x}", identity.member),
        "added-peer-id" = %format_args!("{:x}", member.id),
        "added-peer-peer-urls" = list(&member.peer_urls).as_slice(),
        "added member"
    );
}

fn updated_member(identity: Identity, member: &Member) {
    tracing::info!(
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "local-member-id" = %format_args!("{:x}", identity.member),
        "updated-remote-peer-id" = %format_args!("{:x}", member.id),
        "updated-remote-peer-urls" = list(&member.peer_urls).as_slice(),
        "updated member"
    );
}

fn promoted_member(identity: Identity, member: &Member) {
    tracing::info!(
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "local-member-id" = %format_args!("{:x}", identity.member),
        "promoted-member-id" = %format_args!("{:x}", member.id),
        "promote member"
    );
}

fn removed_member(identity: Identity, member: &Member) {
    tracing::info!(
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "local-member-id" = %format_args!("{:x}", identity.member),
        "removed-remote-peer-id" = %format_args!("{:x}", member.id),
        "removed-remote-peer-urls" = list(&member.peer_urls).as_slice(),
        "removed member"
    );
}

/// This member has published its name and client URLs.
pub(super) fn published(identity: Identity, name: &str, client_urls: &[String], timeout: Duration) {
    let attributes = format!("{{Name:{name} ClientURLs:[{}]}}", client_urls.join(" "));
    tracing::info!(
        "local-member-id" = %format_args!("{:x}", identity.member),
        "local-member-attributes" = attributes,
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "publish-timeout" = took(timeout),
        "published local member to cluster through raft"
    );
}

/// This member has set the initial cluster version.
pub(super) fn cluster_version(identity: Identity, version: &str) {
    tracing::info!(
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "local-member-id" = %format_args!("{:x}", identity.member),
        "cluster-version" = without_patch(version),
        "set initial cluster version"
    );
}

/// This member has learned the cluster version from its files, an entry or a snapshot.
pub(super) fn capabilities(version: &str) {
    tracing::info!("cluster-version" = without_patch(version), "enabled capabilities for version");
}

fn without_patch(version: &str) -> &str {
    version.rsplit_once('.').map_or(version, |(short, _)| short)
}

/// Warns if a WAL sync was slow.
pub(super) fn synced(elapsed: Duration) {
    if elapsed >= SLOW_SYNC_THRESHOLD {
        tracing::warn!(
            took = took(elapsed),
            "expected-duration" = took(SLOW_SYNC_THRESHOLD),
            "slow fdatasync"
        );
    }
}

/// Warns if applying a batch that ended at index `last` took longer than `limit`.
pub(super) fn applied(elapsed: Duration, limit: Duration, entries: u64, last: u64) {
    if elapsed > limit {
        tracing::warn!(
            took = took(elapsed),
            "expected-duration" = took(limit),
            prefix = "",
            request = %format_args!("{entries} log entries up to {last}"),
            "apply request took too long"
        );
    }
}

/// The leader sent its heartbeats late.
pub(super) fn late_heartbeat(interval: Duration, expected: Duration, exceeded: Duration) {
    tracing::warn!(
        "heartbeat-interval" = took(interval),
        "expected-duration" = took(expected),
        "exceeded-duration" = took(exceeded),
        "leader failed to send out heartbeat on time; took too long, leader is overloaded likely \
         from slow disk"
    );
}

/// A read index request timed out and is being retried.
pub(super) fn slow_read_index(id: u64, timeout: Duration) {
    tracing::warn!(
        "sent-request-id" = id,
        "retry-timeout" = took(timeout),
        "waiting for ReadIndex response took too long, retrying"
    );
}

/// A compaction has physically removed all of its data.
pub(super) fn compacted(revision: i64, elapsed: Duration, size: i64, in_use: i64) {
    tracing::info!(
        "compact-revision" = revision,
        took = took(elapsed),
        "current-db-size-bytes" = size,
        "current-db-size-in-use-bytes" = in_use,
        "finished scheduled compaction"
    );
}

/// The leader has changed.
pub(super) fn leader(member: u64, before: RoleChange, now: RoleChange) {
    let term = now.term.0;
    if now.role == Role::Leader {
        tracing::info!("{member:x} became leader at term {term}");
    }
    let [old, new] = [before, now].map(|role| role.leader.map(|id| format!("{:x}", id.0)));
    let change = match (&old, &new) {
        (None, Some(new)) => format!("elected leader {new}"),
        (Some(old), Some(new)) => format!("changed leader from {old} to {new}"),
        (Some(old), None) => format!("lost leader {old}"),
        (None, None) => return,
    };
    tracing::info!(
        "previous-leader-member-id" = old,
        "leader-member-id" = new,
        "raft.node: {member:x} {change} at term {term}"
    );
}

/// A write that can no longer be rejected ran out of space. Logged once per shortage.
pub(super) fn writes_stalled(shortage: Shortage, path: &Path, fatal: &Fatal) {
    if shortage != Shortage::AddressSpace {
        tracing::warn!(
            path = %path.display(),
            error = causes(fatal),
            "the disk is full: new writes that need space are rejected, and writes in progress \
             are stalled; {FREE_SPACE}"
        );
    } else {
        tracing::warn!("{AT_SIZE_LIMIT}; writes in progress wait. {SHRINK}");
    }
}

/// The stalled writes have completed.
pub(super) fn writes_resumed() {
    tracing::info!("disk space is available again; stalled writes have resumed");
}

const FREE_SPACE: &str =
    "free up space on the file system of this path, enlarge it, or raise `ulimit -f`";
const AT_SIZE_LIMIT: &str =
    "the database cannot grow: it has reached 64 GiB, or the address-space limit of the process";
const SHRINK: &str = "Delete keys and compact, or raise the limit (ulimit -v, LimitAS)";

/// The member proposes to raise its NOSPACE alarm.
pub(super) fn raising_space_alarm(
    shortage: Shortage,
    path: &Path,
    quota: Option<u64>,
    in_use: u64,
) {
    match shortage {
        Shortage::Quota | Shortage::Compaction => tracing::warn!(
            "quota-size-bytes" = quota.unwrap_or(0),
            "db-size-in-use-bytes" = in_use,
            "message exceeded backend quota; raising alarm"
        ),
        Shortage::WalDisk | Shortage::TreeDisk | Shortage::Snapshot { .. } => tracing::warn!(
            path = %path.display(),
            "db-size-in-use-bytes" = in_use,
            "the disk is full; raising alarm. To accept writes again, {FREE_SPACE}; the alarm \
             then clears by itself"
        ),
        Shortage::AddressSpace => tracing::warn!(
            "address-space-limit-bytes" = revd_disk::address_space_limit(),
            "db-size-in-use-bytes" = in_use,
            "{AT_SIZE_LIMIT}; raising alarm. {SHRINK}"
        ),
    }
}

/// The member proposes to clear its NOSPACE alarm.
pub(super) fn clearing_space_alarm(quota: Option<u64>) {
    let quota = quota.unwrap_or(0);
    tracing::info!("quota-size-bytes" = quota, "space is available again; clearing alarm");
}

/// A committed entry has waited for pages that were not in the page cache.
pub(super) fn prefetched(elapsed: Duration, limit: Duration) {
    if elapsed > limit {
        tracing::warn!(
            took = took(elapsed),
            "a write waited for reads from disk, and delayed later ones; add memory, or compare \
             revisions instead of values"
        );
    }
}

/// The scrub has read the whole database file. Its findings are logged separately.
pub(super) fn scrubbed() {
    tracing::info!("finished scrubbing the backend db");
}

/// An automatic compaction is being proposed.
pub(super) fn auto_compaction_starts(config: &Reloadable, revision: i64) {
    let mode = config.auto_compaction.mode.as_str();
    tracing::info!(
        revision,
        "compact-period" = config.auto_compaction.retention,
        "starting auto {mode} compaction"
    );
}

/// An automatic compaction could not be proposed.
pub(super) fn auto_compaction_failed(config: &Reloadable, revision: i64, error: &RaftError) {
    let mode = config.auto_compaction.mode.as_str();
    tracing::warn!(
        revision,
        "compact-period" = config.auto_compaction.retention,
        error = %error,
        "failed auto {mode} compaction"
    );
}

/// An automatic compaction was applied or rejected.
pub(super) fn auto_compaction_done(config: &Reloadable, is_compacted: bool, elapsed: Duration) {
    let mode = config.auto_compaction.mode.as_str();
    let retention = &config.auto_compaction.retention;
    if is_compacted {
        tracing::info!(
            "compact-period" = retention,
            took = took(elapsed),
            "completed auto {mode} compaction"
        );
    } else {
        tracing::warn!(
            "compact-period" = retention,
            took = took(elapsed),
            "failed auto {mode} compaction"
        );
    }
}

pub(super) fn election_advanced(time: Duration) {
    tracing::info!(
        "forward-duration" = ?time,
        "initialized peer connections; fast-forwarding election ticks"
    );
}

pub(super) fn leader_suspected(leader: Option<NodeId>, silence: Duration) {
    tracing::info!(
        "leader-member-id" = %format_args!("{:x}", leader.map_or(0, |id| id.0)),
        ?silence,
        "the leader is silent; an election starts if a majority of voters agrees"
    );
}

pub(super) fn needless_election(former: NodeId, silence: Duration, threshold: Duration) {
    tracing::warn!(
        "former-leader-member-id" = %format_args!("{:x}", former.0),
        ?silence,
        ?threshold,
        "fast failover replaced a leader that had only paused, and uses a higher threshold for \
         24 h; check that member's CPU limit and network"
    );
}

pub(super) fn degraded_transferee(to: NodeId) {
    tracing::warn!(
        "transferee-member-id" = %format_args!("{:x}", to.0),
        "rejected a leadership transfer to a degraded member"
    );
}

pub(super) fn transferred(to: NodeId) {
    tracing::info!(
        "current-leader-member-id" = %format_args!("{:x}", to.0),
        "leadership has been transferred"
    );
}

pub(super) fn own_removal(NodeId(own): NodeId) {
    tracing::warn!(
        "local-member-id" = %format_args!("{own:x}"),
        "this member was removed from its cluster; shutting down"
    );
}

pub(super) fn ignored_snapshot(position: Position) {
    tracing::info!(
        "incoming-snapshot-index" = position.index.0,
        "ignored snapshot; the local state is newer, or the sender is no longer the \
         leader"
    );
}

pub(super) fn clearing_alarm_of(member: NodeId) {
    tracing::warn!(
        "alarm-member-id" = %format_args!("{:x}", member.0),
        "clearing the NOSPACE alarm of a removed, degraded or silent member, because the other \
         members form a quorum without it"
    );
}

pub(super) fn cancelled_slow_reads(ranges: usize, snapshots: usize, bytes: u64) {
    tracing::warn!(
        ranges,
        snapshots,
        bytes,
        "cancelled slow reads, because they keep compacted data on a disk that is nearly \
         full; check the archive and the clients that read large ranges or snapshots, or \
         enlarge the disk"
    );
}

pub(super) fn discarded_journal(limit: &str, revision: Revision) {
    tracing::warn!(
        limit,
        revision = revision.0,
        "the archive is too far behind, so this member has stopped keeping the changes up \
         to this revision for it; the archive gets a gap unless another member has them"
    );
}

pub(super) fn archive_dropped() {
    tracing::warn!(
        "this member last ran with --archive-url, and now archives nothing; if no other \
         member has that flag, the timeline ends here"
    );
}

pub(super) fn resigned(member: NodeId, transfer: Transfer) {
    let [member, to] = [member, transfer.to].map(|id| format!("{:x}", id.0));
    match transfer.reason {
        Reason::Stalled(cause) => tracing::warn!(
            "local-member-id" = member,
            "transferee-member-id" = to,
            cause = cause.name(),
            "this member makes less progress than the others; transferring leadership"
        ),
        Reason::Damage => tracing::warn!(
            "local-member-id" = member,
            "transferee-member-id" = to,
            "transferring leadership to a member without damaged data"
        ),
        Reason::Connectivity => tracing::warn!(
            "local-member-id" = member,
            "transferee-member-id" = to,
            "a peer is cut off from this member, but not from another one; transferring \
                 leadership; check the network between the members"
        ),
        _ => tracing::info!(
            "local-member-id" = member,
            "transferee-member-id" = to,
            "transferring leadership to a member with a higher --leader-priority"
        ),
    }
}
