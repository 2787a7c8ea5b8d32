//! Startup and graceful shutdown of one server instance, from locking the data directory to
//! unlocking it.
//!
//! Startup has these steps:
//!
//! 1. lock the data directory;
//! 2. open the ports, so that a port conflict is reported before any file changes, and health
//!    checks work from then on;
//! 3. determine the member and cluster ids;
//! 4. open the member's files and start its threads;
//! 5. serve peers;
//! 6. publish the member's attributes to the cluster, compare its state hash with those of its
//!    peers, and apply `--root-password-file`;
//! 7. serve clients, and start archiving. A self-managed member first compares its data with that
//!    of the other processes.
//!
//! Step 6 needs a leader. If there is none after three election timeouts, clients are admitted
//! anyway, and can make requests that need no leader.
//!
//! Graceful shutdown transfers leadership, stops accepting connections, drains the calls in flight,
//! flushes the archive, writes a final checkpoint of the database, and releases the lock.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use revd_archive::Archive;
use revd_disk::Disk;
use revd_member::consistency;
use revd_member::peer::{Deployment, Origin};
use revd_member::{Bootstrap, CallError, Driver, DriverError, Ended, Handle};
use revd_net::task::boxed;
use revd_net::tls::Dialler;
use revd_replica::health::Cause;
use revd_replica::peer_recovery;
use revd_replica::raft_log::vote::VoteFile;
use revd_replica::recovery::force_new_cluster;
use revd_replica::{Lost, OpenError, Report};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::ports::Ports;
use super::root_password::RootPassword;
use super::{StartError, blocking, exposure, import, locate, peer_check, report, set_aside};
use crate::ETCD_VERSION;
use crate::archive::ArchiveTask;
use crate::bootstrap::{self, DataDir};
use crate::config::{Config, Invalid};
use crate::migration::Migration;
use crate::self_managed::{Participant, Restart};
use crate::tls::ServerTls;
use crate::transport::listen;

/// How long connections stay open after shutdown, to flush the last responses and the final status
/// of streams.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// How often startup checks whether a leader has been elected. An election takes two disk syncs.
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// After this many election timeouts without a leader, the peers are presumed down. Members that
/// start together have elected a leader by then.
const LEADER_WAIT_ELECTIONS: u32 = 3;

/// How often shutdown checks whether a quorum is still connected.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// One run of a server's member, with its ports and background tasks.
pub(super) struct ServerInstance {
    config: Arc<Config>,
    member: Handle,
    archive: Option<ArchiveTask>,
    driver: Driver,
    /// Runs self-managed membership, and resolves when the member must be restarted.
    membership: BoxFuture<'static, ()>,
    ports: Ports,
    /// Background tasks, such as the corruption check and certificate expiry warnings. Dropping the
    /// set cancels them.
    _background: JoinSet<()>,
    /// Locked for as long as the threads may use the files.
    directory: DataDir,
    /// Dropped last, when no request can be denied any more.
    _audit: crate::auth::audit::FlushOnDrop,
}

impl ServerInstance {
    /// Starts everything, and returns when clients are served.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running.
    pub(super) async fn start(
        disk: Arc<dyn Disk>,
        mut config: Config,
        participant: Option<&Participant>,
        restart: Option<Restart>,
    ) -> Result<ServerInstance, StartError> {
        let root_password = RootPassword::read(&config)?;
        let archive = config.archive.as_ref().map(|it| Archive::open(&it.location)).transpose();
        let archive = archive.map_err(|error| Invalid::Archive(error.to_string()))?;
        let directory = DataDir::lock(&disk, &config.data_dir, config.wal_dir.as_deref())?;
        report::directory(&directory);
        let has_force_flag = config.member.force_new_cluster && participant.is_none();
        if has_force_flag && has_forced(&directory)? {
            config.member.force_new_cluster = false;
        }
        let (config, limit) = (Arc::new(config), listen::client_limit());
        let limit = limit.ok_or_else(too_few_descriptors)?;
        let security = ServerTls::open(&config, &directory)?;
        exposure::warn_of_shared_ca(&config, &security);
        report::small_budget(&config);
        let dialler = security.members.dialler().with_source_address(config.peer_source_address);
        let ports = Ports::open(&config, security.clone(), limit, participant).await?;
        report::config(&config, &directory);
        let mut background = JoinSet::new();
        let startup = Startup {
            disk: &disk,
            config: &config,
            dialler: &dialler,
            directory: &directory,
            ports: &ports,
            participant,
            has_force_flag,
            root_password: root_password.as_ref(),
        };
        let (member, driver, membership) = match startup.bring_up(restart, &mut background).await {
            Ok(running) => running,
            Err(error) => {
                // The next instance needs the ports.
                ports.close(FLUSH_TIMEOUT).await;
                return Err(error);
            }
        };
        tracing::info!("ready to serve client requests");
        ports.admit_clients();
        ports.report_clients();
        background.spawn(boxed(consistency::compare(member.clone())));
        background.spawn(boxed(member.clone().republish_role()));
        background.spawn(boxed(security.warn_of_expiry()));
        background.spawn(boxed(exposure::warn_of_open_peer_port(&config, &member)));
        let archive = archive
            .map(|it| ArchiveTask::start(it, Arc::clone(&config), member.clone(), &ports.archive));
        let audit = crate::auth::audit::FlushOnDrop;
        Ok(ServerInstance {
            config,
            member,
            archive,
            driver,
            membership,
            ports,
            _background: background,
            directory,
            _audit: audit,
        })
    }

    pub(super) fn member(&self) -> &Handle {
        &self.member
    }

    pub(super) fn ports(&self) -> &Ports {
        &self.ports
    }

    /// Resolves when the member has stopped on its own, or must be restarted. Self-managed
    /// membership runs only while this is awaited. Cancel safe.
    ///
    /// # Errors
    /// The reason, if the member has failed.
    pub(super) async fn ended(&mut self) -> Result<Ended, String> {
        let ended = tokio::select! {
            ended = self.driver.ended() => ended,
            () = &mut self.membership => Ok(Ended::Lost),
        };
        // The member's data may be corrupt or diverged, so shutdown must not archive it.
        self.archive = None;
        ended
    }

    /// Shuts down gracefully, in the reverse order of startup.
    pub(super) async fn stop(self) {
        // Bound first, so that it is dropped last if the shutdown is cancelled.
        let ServerInstance { directory, config, member, archive, driver, ports, .. } = self;
        report::shutdown(&config, "closing etcd server");
        transfer_leadership(&member).await;
        let peer_endpoints = ports.peer_endpoints();
        let Ports { stopper, peer_stopper, workers, console_thread, .. } = ports;
        let connections = stopper.stop_accepting_until(drain_deadline(&member)).await;
        if let Some(archive) = archive {
            archive.flush().await;
        }
        for address in &peer_endpoints {
            tracing::info!(address, "stopping serving peer traffic");
        }
        let streams = peer_stopper.stop_accepting(Duration::ZERO).await;
        // Stopping the driver blocks until the last checkpoint is written.
        if let Err(error) = blocking::run_to_completion(move || driver.stop()).await {
            tracing::error!(error = %error, "failed to stop the member");
        }
        drop(directory);
        connections.ended(FLUSH_TIMEOUT).await;
        streams.ended(FLUSH_TIMEOUT).await;
        drop((workers, console_thread));
        for address in &peer_endpoints {
            tracing::info!(address, "stopped serving peer traffic");
        }
        report::shutdown(&config, "closed etcd server");
    }
}

/// What the startup steps share, once the data directory is locked and the ports are open.
pub(super) struct Startup<'a> {
    disk: &'a Arc<dyn Disk>,
    pub(super) config: &'a Config,
    /// Opens peer connections, with their TLS settings.
    pub(super) dialler: &'a Dialler,
    pub(super) directory: &'a DataDir,
    pub(super) ports: &'a Ports,
    participant: Option<&'a Participant>,
    /// Whether `--force-new-cluster` is set, even if `config` ignores it.
    has_force_flag: bool,
    root_password: Option<&'a RootPassword>,
}

struct OpenMember {
    member: Handle,
    driver: Driver,
    files: PathBuf,
    origin: Option<Origin>,
    /// A member that is joining or recovering from peers has no data to serve yet.
    has_data: bool,
}

impl Startup<'_> {
    /// Locates and opens the member, attaches it to the ports, and publishes it to its cluster.
    async fn bring_up(
        &self,
        restart: Option<Restart>,
        background: &mut JoinSet<()>,
    ) -> Result<(Handle, Driver, BoxFuture<'static, ()>), StartError> {
        let Self { config, directory, ports, participant, root_password, .. } = *self;
        let OpenMember { member, mut driver, files, origin, has_data } =
            self.locate_and_open(restart).await?;
        // A first start has only now created `member`. The database has a lock of its own.
        if let Err(error) = directory.layout().lock_member() {
            tracing::warn!(%error, "cannot lock the directory `member`");
        }
        for data in directory.layout().set_aside_data() {
            background.spawn(boxed(set_aside::limit(data, member.clone(), ports.startup())));
        }
        let migration = Migration::new(&member, config, ports.source_tls(), &files);
        let own_data = || StartError::FollowWithOwnData { path: directory.path().to_owned() };
        if migration.conflicts_with_own_data() {
            return Err(own_data());
        }
        background.spawn(boxed(migration.clone().run()));
        // Without self-managed membership, the sender is dropped at once.
        let (on_compared, compared) = oneshot::channel();
        let compared = compared.shared();
        let mut membership: BoxFuture<'static, ()> = match participant.zip(Some(on_compared)) {
            Some((participant, done)) => Box::pin(participant.run(member.clone(), origin, done)),
            None => Box::pin(std::future::pending()),
        };
        let services = ports.attach(&member, migration.clone());
        background.spawn(boxed(ports.suspension(member.clone())));
        ports.set_startup_step("waiting for the other members");
        report::serving(config, &member);
        let is_protected = root_password.is_none() || member.permissions().is_enabled();
        let mut peer_check = Box::pin(peer_check::watch(member.clone(), origin));
        let ready = async {
            publish_and_compare(&member, &mut driver).await?;
            let _ = compared.clone().await;
            let Some(password) = root_password else { return Ok(()) };
            tokio::select! {
                () = password.enable(&services) => Ok(()),
                ended = driver.ended() => Err(stopped(ended)),
            }
        };
        tokio::select! {
            biased;
            () = &mut membership => return Err(StartError::Lost),
            ready = ready => ready?,
            conflict = &mut peer_check => return Err(conflict.into()),
            never = compared.clone().then(|_| serve_without_leader(&member, ports)),
                if has_data && is_protected => match never {},
        }
        // A member that has been part of a quorum keeps running, and only logs what the check
        // finds.
        background.spawn(boxed(async { drop(peer_check.await) }));
        // Only now does the member have everything that its cluster has committed.
        if migration.conflicts_with_own_data() {
            return Err(own_data());
        }
        #[cfg(feature = "console")]
        crate::console::check_exposure(config, &services).await?;
        report::alarms(&member);
        report::voting_read_replica(&member);
        Ok((member, driver, membership))
    }

    /// Opens the member, and checks that its data fits the settings.
    async fn locate_and_open(&self, restart: Option<Restart>) -> Result<OpenMember, StartError> {
        let Self { disk, config, ports, participant, .. } = *self;
        let (files, initial) = match participant {
            Some(participant) => locate::self_managed(self, participant, restart).await?,
            None => locate::configured(self).await?,
        };
        let origin = Origin::load(&**disk, &files).map_err(|e| DriverError::Open(e.into()))?;
        if let Some(origin @ Origin::Snapshot(_)) = origin
            && !config.member.force_new_cluster
            && participant.is_none()
        {
            self.check_restored(&files, origin).await?;
        }
        let is_joining = !initial.met.is_empty();
        ports.set_startup_step("opening the data directory");
        let (member, driver, report) = self.open(&files, initial).await?;
        self.directory.layout().own_wal(&files)?;
        if participant.is_some() {
            locate::check_owner(config, &member)?;
        } else if Origin::has_data(origin) {
            bootstrap::check_restored_members(config, &member.members())?;
        }
        let has_data = !is_joining && !report.is_refilled;
        Ok(OpenMember { member, driver, files, origin, has_data })
    }

    /// Checks before a restored member first takes part that its previous cluster has stopped. The
    /// members of that cluster may have no origin, so the stream handshake is not enough.
    async fn check_restored(&self, files: &Path, origin: Origin) -> Result<(), StartError> {
        let Self { config, dialler, directory, .. } = *self;
        if import::has_seen_election(directory.layout(), files).map_err(DriverError::Open)? {
            return Ok(());
        }
        // A member with data does not need valid bootstrap flags.
        let Ok(initial) = bootstrap::found(config) else { return Ok(()) };
        let identity = VoteFile::open(&**directory.layout().disk(), files);
        let identity = identity.map_err(DriverError::Open)?.identity();
        let initial = Bootstrap { identity, ..initial };
        Ok(bootstrap::check_first_start(&initial, origin, dialler).await.map(drop)?)
    }

    /// Opens the member's files and starts its threads. A corrupt database is set aside if the
    /// member can recover from its peers.
    async fn open(
        &self,
        files: &Path,
        initial: Bootstrap,
    ) -> Result<(Handle, Driver, Report), StartError> {
        match self.open_files(files, initial.clone()).await {
            Err(StartError::Driver(DriverError::Open(damage)))
                if damage.lost() == Some(Lost::Tree) && !self.config.member.force_new_cluster =>
            {
                self.begin_recovery_from_peers(files, damage).await?;
                self.open_files(files, initial).await
            }
            opened => opened,
        }
    }

    /// Marks the database as lost, so that the next open sets it aside and recovers from the peers.
    async fn begin_recovery_from_peers(
        &self,
        files: &Path,
        damage: OpenError,
    ) -> Result<(), StartError> {
        tracing::error!(error = %damage, "the database is corrupt; trying to recover from peers");
        let disk = &**self.disk;
        let identity = VoteFile::open(disk, files).map_err(DriverError::from)?.identity();
        self.ports
            .set_startup_step("its database is damaged; waiting for a quorum to recover from");
        let stored = revd_replica::salvaged_members(disk, files, identity);
        if let Err(why) =
            bootstrap::wait_until_spare(self.config, identity, &stored, self.dialler).await
        {
            return Err(StartError::Damaged { damage, why });
        }
        peer_recovery::begin(disk, files, Lost::Tree).map_err(|e| DriverError::Open(e.into()))?;
        Ok(())
    }

    /// Opens the files on a blocking thread: replaying the WAL can take seconds, and the runtime
    /// must stay responsive meanwhile.
    async fn open_files(
        &self,
        files: &Path,
        initial: Bootstrap,
    ) -> Result<(Handle, Driver, Report), StartError> {
        let (mut member, path) = (self.config.member_config(), files.to_owned());
        (member.dialler, member.has_force_flag) = (self.dialler.clone(), self.has_force_flag);
        member.deployment = Some(match self.participant {
            Some(participant) => participant.deployment().clone(),
            None => Deployment::new(self.config.placement()),
        });
        let (disk, reloadable) = (Arc::clone(self.disk), self.config.reloadable.clone());
        let start = move || Driver::start(member, reloadable, disk, &path, initial);
        Ok(blocking::run_to_completion(start).await??)
    }
}

/// Admits clients if there is no leader for [`LEADER_WAIT_ELECTIONS`] election timeouts, or if the
/// member cannot apply its entries.
async fn serve_without_leader(member: &Handle, ports: &Ports) -> Infallible {
    let election = member.options().election_timeout;
    loop {
        tokio::time::sleep(LEADER_WAIT_ELECTIONS * election).await;
        if member.status().leader == 0 {
            report::no_leader(member);
            break;
        }
        // With a full disk, it cannot apply its own publication.
        if member.stall() == Some(Cause::DiskFull) || member.damage(false).is_some() {
            break;
        }
    }
    ports.admit_clients();
    std::future::pending().await
}

/// Resolves when shutdown should stop draining calls: the request timeout has passed, or the quorum
/// is lost and nothing can be committed.
async fn drain_deadline(member: &Handle) {
    let quorum_lost = async {
        loop {
            let members = member.members();
            let voters = members.iter().filter(|member| !member.is_learner);
            let connected = voters.clone().filter(|voter| member.is_connected(voter.id)).count();
            if 2 * connected <= voters.count() {
                return;
            }
            tokio::time::sleep(QUORUM_POLL_INTERVAL).await;
        }
    };
    // Either outcome ends the drain.
    let _ = tokio::time::timeout(member.request_timeout(), quorum_lost).await;
}

/// If this member is the leader, transfers leadership to another voter, so that the cluster need
/// not wait for an election timeout.
async fn transfer_leadership(handle: &Handle) {
    let status = handle.status();
    let local = format!("{:x}", status.member_id);
    let is_single_voter = handle.members().iter().filter(|member| !member.is_learner).count() == 1;
    if !is_single_voter && status.leader == status.member_id {
        // Raft aborts a leadership transfer after one election timeout.
        let limit = handle.options().election_timeout;
        let outcome = tokio::time::timeout(limit, handle.transfer_to_best_voter()).await;
        if let Err(error) = outcome.unwrap_or(Err(CallError::TransferTimeout)) {
            let error = crate::errors::call_failed(error);
            let error = error.message();
            tracing::warn!("local-member-id" = local, error, "failed to transfer leadership");
        }
        return;
    }
    let why = if is_single_voter {
        "skipped leadership transfer for single voting member cluster"
    } else {
        "skipped leadership transfer; local server is not leader"
    };
    tracing::info!(
        "local-member-id" = local,
        "current-leader-member-id" = %format_args!("{:x}", status.leader),
        "{why}"
    );
}

/// Whether `--force-new-cluster` has already acted. It would now discard the cluster that has grown
/// from this member.
fn has_forced(directory: &DataDir) -> Result<bool, DriverError> {
    let layout = directory.layout();
    let has_acted = force_new_cluster::has_acted(layout.disk(), &layout.state());
    let has_acted = has_acted.map_err(OpenError::from)?;
    if has_acted {
        tracing::warn!(
            "ignoring --force-new-cluster, because it has already acted; to force another cluster, \
             start this member once without the flag, and then with it"
        );
    }
    Ok(has_acted)
}

fn too_few_descriptors() -> StartError {
    let limit = listen::descriptor_limit().unwrap_or_default();
    StartError::Descriptors { limit, reserved: listen::RESERVED_DESCRIPTORS }
}

/// Publishes the member, and then checks that its state is that of its peers.
async fn publish_and_compare(handle: &Handle, driver: &mut Driver) -> Result<(), StartError> {
    // This opens the connections meanwhile, so that the comparison takes one round trip.
    let early = consistency::agrees_at_start(handle).then(|_| std::future::pending::<Infallible>());
    tokio::select! {
        published = publish(handle, driver) => published?,
        never = early => match never {},
    }
    match consistency::agrees_at_start(handle).await {
        true => Ok(()),
        false => Err(stopped(driver.ended().await)),
    }
}

/// Publishes the member's attributes to the cluster, retrying until that succeeds or the member
/// stops.
async fn publish(handle: &Handle, driver: &mut Driver) -> Result<(), StartError> {
    loop {
        // A member whose disk is full would reject the entry at once.
        let available = async {
            wait_for_leader(handle).await;
            tokio::time::timeout(handle.request_timeout(), handle.wait_for_availability(true)).await
        };
        tokio::select! {
            _ = available => {}
            ended = driver.ended() => return Err(stopped(ended)),
        }
        let started = Instant::now();
        let error = match handle.publish(ETCD_VERSION).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        let text = crate::errors::call_failed(error.clone()).message().to_owned();
        match error {
            CallError::Stopped => return Err(stopped(driver.ended().await)),
            CallError::Timeout
            | CallError::NoLeader
            | CallError::DiskFull
            | CallError::NoLeaderInTime
            | CallError::Dropped
            | CallError::LeaderChanged => report::not_published(handle, &text, started.elapsed()),
            _ => return Err(StartError::Publish(text)),
        }
    }
}

/// The error for a member that has stopped during startup.
fn stopped(ended: Result<Ended, String>) -> StartError {
    match ended {
        Ok(Ended::Removed) => StartError::Removed,
        Ok(Ended::Lost) => StartError::Lost,
        Ok(Ended::Stopped) => StartError::Stopped(String::new()),
        Err(reason) => StartError::Stopped(reason),
    }
}

/// Waits until there is a leader, at most for the request timeout.
async fn wait_for_leader(handle: &Handle) {
    let elected = async {
        while handle.status().leader == 0 && handle.failure().is_none() {
            tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
        }
    };
    // Without a leader, the caller's next attempt reports it.
    let _ = tokio::time::timeout(handle.request_timeout(), elected).await;
}
