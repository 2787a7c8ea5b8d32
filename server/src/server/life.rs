//! One life of a server: from locking the data directory to unlocking it.
//!
//! A start goes in this order:
//!
//! 1. lock the data directory;
//! 2. open the ports, so that a port in use is reported before any file changes, and probes are
//!    answered from now on;
//! 3. find out the ids of member and cluster;
//! 4. open the member's files and start its threads;
//! 5. serve other members;
//! 6. announce the member to its cluster;
//! 7. serve clients.
//!
//! The sixth step needs a leader. If there is none for long, because the other members are down,
//! clients are served earlier, as far as that needs no leader.
//!
//! A stop goes the other way: accept no more connections, let the calls in progress end, write a
//! last checkpoint, release the lock.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::Disk;
use revd_member::driver::{self, Birth, CallError, Driver, DriverError, Ended, Handle};
use revd_member::peer::Origin;
use revd_member::tls::Dialler;
use revd_member::{Options, comparing, names};
use revd_replica::vote::VoteFile;
use revd_replica::{Lost, OpenError, Report, refill};
use tokio::task::JoinSet;

use super::ports::Ports;
use super::{Security, StartError, blocking, exposure, inherited, peer_check, report};
use crate::bootstrap::{self, DataDir};
use crate::config::{ClusterState, Config, InitialCluster};
use crate::http::listen;
use crate::migration::Migration;
use crate::{ETCD_VERSION, rpc};

/// How long connections stay open after a stop, for the last bytes of finished calls and of streams
/// that end with the member. Then they are cut.
const FLUSH: Duration = Duration::from_millis(100);

/// How often a start checks whether the first election is over. An election takes two syncs.
const ELECTION_POLL: Duration = Duration::from_millis(1);

/// After this many election timeouts without a leader, the other members are taken to be down.
/// Members that start together have elected one by then.
const ELECTIONS: u32 = 3;

/// How often a stop checks whether there is still a majority of voters.
const MAJORITY_POLL: Duration = Duration::from_millis(10);

/// The settings, and what dials other members with those for TLS.
type Settings<'a> = (&'a Config, &'a Dialler);

/// A server in one of its lives.
pub(super) struct Life {
    config: Arc<Config>,
    member: Handle,
    driver: Driver,
    ports: Ports,
    /// Compares this member's state with the other members', and looks at its certificates.
    /// Dropping the set ends that.
    _beside: JoinSet<()>,
    /// Locked for as long as the threads may use the files.
    directory: DataDir,
    /// Dropped last, when no request can be denied any more.
    _audit: rpc::audit::FlushOnDrop,
}

impl Life {
    /// Starts everything, and returns when clients are served.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running.
    pub(super) async fn begin(disk: Arc<dyn Disk>, config: Config) -> Result<Life, StartError> {
        let directory = DataDir::lock(&disk, &config.data_dir, config.wal_dir.as_deref())?;
        report::directory(&directory);
        let (config, limit) = (Arc::new(config), listen::client_limit());
        let limit = limit.ok_or_else(too_few_descriptors)?;
        let security = Security::open(&config, &directory)?;
        exposure::warn_of_shared_ca(&config, &security);
        report::small_budget(&config);
        let dialler = security.members.dialler().with_source_address(config.peer_source_address);
        let ports = Ports::open(&config, security.clone(), limit).await?;
        report::config(&config, &directory);
        let mut beside = JoinSet::new();
        let running = bring_up(disk, (&config, &dialler), (&directory, &ports), &mut beside).await;
        let (member, driver) = match running {
            Ok(running) => running,
            Err(error) => {
                // The next life needs the ports.
                ports.close(FLUSH).await;
                return Err(error);
            }
        };
        tracing::info!("ready to serve client requests");
        ports.let_clients_in();
        ports.report_clients();
        beside.spawn(comparing::compare(member.clone()));
        beside.spawn(security.warn());
        beside.spawn(exposure::warn_of_open_peer_port(&config, &member));
        let audit = rpc::audit::FlushOnDrop;
        Ok(Life { config, member, driver, ports, _beside: beside, directory, _audit: audit })
    }

    pub(super) fn member(&self) -> &Handle {
        &self.member
    }

    pub(super) fn ports(&self) -> &Ports {
        &self.ports
    }

    /// Resolves when the member has ended by itself. Cancel safe.
    ///
    /// # Errors
    /// Why the member cannot go on, as text.
    pub(super) async fn ended(&mut self) -> Result<Ended, String> {
        self.driver.ended().await
    }

    /// Ends everything, in the reverse order of the start.
    pub(super) async fn stop(self) {
        // If the stop is cancelled, the directory is dropped last.
        let Life { directory, config, member, driver, ports, .. } = self;
        report::ends(&config, "closing etcd server");
        hand_over(&member).await;
        let peer_places = ports.peer_places();
        let Ports { stopper, peer_stopper, workers, .. } = ports;
        let connections = stopper.stop_accepting_until(in_vain(&member)).await;
        for address in &peer_places {
            tracing::info!(address, "stopping serving peer traffic");
        }
        let streams = peer_stopper.stop_accepting(Duration::ZERO).await;
        // Stopping the driver blocks until the last checkpoint is written.
        if let Err(error) = blocking::run_to_completion(move || driver.stop()).await {
            tracing::error!(error = %error, "failed to stop the member");
        }
        drop(directory);
        connections.ended(FLUSH).await;
        streams.ended(FLUSH).await;
        drop(workers);
        for address in &peer_places {
            tracing::info!(address, "stopped serving peer traffic");
        }
        report::ends(&config, "closed etcd server");
    }
}

/// Opens the member behind the ports, and announces it to its cluster.
async fn bring_up(
    disk: Arc<dyn Disk>,
    (config, dialler): Settings<'_>,
    (directory, ports): (&DataDir, &Ports),
    beside: &mut JoinSet<()>,
) -> Result<(Handle, Driver), StartError> {
    record_initial_names(config);
    let (files, birth) = match inherited::convert(config, directory, ports).await? {
        Some(files) => (files, Birth::default()),
        None => {
            let (layout, birth) = (directory.layout(), birth((config, dialler)).await?);
            layout.create((!birth.founders.is_empty()).then_some(Origin::Empty))?;
            (layout.state(), birth)
        }
    };
    let origin = Origin::load(&*disk, &files).map_err(|e| DriverError::Open(e.into()))?;
    if let Some(origin @ Origin::Snapshot(_)) = origin
        && !config.force_new_cluster
    {
        check_restored((config, dialler), directory, &files, origin).await?;
    }
    let is_joining = !birth.met.is_empty();
    ports.start_goes_on("it opens its files");
    let (member, mut driver, report) = open((config, dialler), disk, &files, birth).await?;
    if config.initial_election_tick_advance {
        member.advance_first_election();
    }
    let migration = Migration::new(&member, config, ports.source_side(), &files);
    let own_data = || StartError::FollowWithOwnData { path: directory.path().to_owned() };
    if migration.conflicts_with_own_data() {
        return Err(own_data());
    }
    beside.spawn(migration.clone().run());
    ports.lead_to(&member, migration.clone());
    report::serving(config, &member);
    // A member that joins its cluster or is being refilled has nothing to show yet.
    let is_whole = !is_joining && !report.is_refilled;
    let mut peer_check = Box::pin(peer_check::watch(member.clone(), origin));
    tokio::select! {
        announced = publish(&member, &mut driver) => announced?,
        conflict = &mut peer_check => return Err(conflict.into()),
        never = serve_alone(&member, ports), if is_whole => match never {},
    }
    // A member that has been part of a quorum keeps running, and only logs what the check finds.
    beside.spawn(async { drop(peer_check.await) });
    // Only now does the member have everything that its cluster has committed.
    if migration.conflicts_with_own_data() {
        return Err(own_data());
    }
    report::alarms(&member);
    Ok((member, driver))
}

/// Checks before a restored member first takes part that its previous cluster has stopped. The
/// members of that cluster may have no origin, so the stream handshake is not enough.
async fn check_restored(
    (config, dialler): Settings<'_>,
    directory: &DataDir,
    files: &Path,
    origin: Origin,
) -> Result<(), StartError> {
    if inherited::has_seen_election(directory.layout(), files).map_err(DriverError::Open)? {
        return Ok(());
    }
    // A member with data does not need valid bootstrap flags.
    let Ok(birth) = bootstrap::found(config) else { return Ok(()) };
    let identity = VoteFile::open(&**directory.layout().disk(), files);
    let identity = identity.map_err(DriverError::Open)?.identity();
    Ok(bootstrap::check_first_start(&Birth { identity, ..birth }, origin, dialler).await?)
}

/// Lets clients in if there is no leader for long. They get what needs none.
async fn serve_alone(member: &Handle, ports: &Ports) -> Infallible {
    let election = Duration::from_millis(u64::from(member.options().election_timeout));
    loop {
        tokio::time::sleep(ELECTIONS * election).await;
        if member.status().leader == 0 {
            report::alone(member);
            ports.let_clients_in();
            return std::future::pending().await;
        }
    }
}

/// Resolves when a stop need not wait for calls any longer: they have had their time, or so few
/// voters are left that nothing can be committed.
async fn in_vain(member: &Handle) {
    let without_majority = async {
        loop {
            let members = member.members();
            let voters = members.iter().filter(|member| !member.is_learner);
            let there = voters.clone().filter(|voter| member.is_connected(voter.id)).count();
            if 2 * there <= voters.count() {
                return;
            }
            tokio::time::sleep(MAJORITY_POLL).await;
        }
    };
    // After the timeout, the calls have had their time.
    let _ = tokio::time::timeout(member.request_timeout(), without_majority).await;
}

/// If this member leads, hands leadership to another voter, so that the cluster need not wait for
/// an election.
async fn hand_over(handle: &Handle) {
    let status = handle.status();
    let local = format!("{:x}", status.member_id);
    let is_lone = handle.members().iter().filter(|member| !member.is_learner).count() == 1;
    if !is_lone && status.leader == status.member_id {
        // Consensus gives up a successor that has not taken over within an election timeout.
        let limit = Duration::from_millis(u64::from(handle.options().election_timeout));
        let outcome = tokio::time::timeout(limit, handle.hand_over()).await;
        if let Err(error) = outcome.unwrap_or(Err(CallError::TransferTimeout)) {
            let error = rpc::errors::call_failed(error);
            let error = error.message();
            tracing::warn!("local-member-id" = local, error, "failed to transfer leadership");
        }
        return;
    }
    let why = if is_lone {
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

fn too_few_descriptors() -> StartError {
    let limit = listen::descriptor_limit().unwrap_or_default();
    StartError::Descriptors { limit, reserved: listen::RESERVED_DESCRIPTORS }
}

/// Opens the member's files and starts its threads. A damaged tree is set aside if the other
/// members can replace it.
async fn open(
    (config, dialler): Settings<'_>,
    disk: Arc<dyn Disk>,
    files: &Path,
    birth: Birth,
) -> Result<(Handle, Driver, Report), StartError> {
    let settings = (config, dialler);
    match open_files(settings, Arc::clone(&disk), files, birth.clone()).await {
        Err(StartError::Driver(DriverError::Open(damage)))
            if damage.lost() == Some(Lost::Tree) && !config.force_new_cluster =>
        {
            begin_refill(settings, &*disk, files, damage).await?;
            open_files(settings, disk, files, birth).await
        }
        opened => opened,
    }
}

/// Marks the tree as lost: the next opening sets it aside, and the other members refill this one.
async fn begin_refill(
    (config, dialler): Settings<'_>,
    disk: &dyn Disk,
    files: &Path,
    damage: OpenError,
) -> Result<(), StartError> {
    tracing::error!(error = %damage, "the tree is damaged; asking other members to replace it");
    let identity = VoteFile::open(disk, files).map_err(DriverError::from)?.identity();
    if let Err(why) = bootstrap::check_spare(config, identity, dialler).await {
        return Err(StartError::Damaged { damage, why });
    }
    refill::begin(disk, files, Lost::Tree).map_err(|e| DriverError::Open(e.into()))?;
    Ok(())
}

/// Opens the files on a blocking thread: replaying a log can take seconds, and the runtime must
/// react to signals meanwhile.
async fn open_files(
    (config, dialler): Settings<'_>,
    disk: Arc<dyn Disk>,
    files: &Path,
    birth: Birth,
) -> Result<(Handle, Driver, Report), StartError> {
    let options = Options { dialler: dialler.clone(), ..config.member_options() };
    let path = files.to_owned();
    Ok(blocking::run_to_completion(move || driver::start(options, disk, &path, birth)).await??)
}

/// What a new member has to know at its first start.
async fn birth((config, dialler): Settings<'_>) -> Result<Birth, StartError> {
    let mut config = config.clone();
    bootstrap::discover(&mut config).await?;
    record_initial_names(&config);
    let config = bootstrap::with_listed_urls(config).await?;
    if config.initial_cluster_state == ClusterState::Existing {
        return Ok(bootstrap::join(&config, dialler).await?);
    }
    let birth = bootstrap::found(&config)?;
    bootstrap::check_unknown(&birth, dialler).await?;
    Ok(birth)
}

/// Lets log lines name the initial members, even those that have not started yet.
fn record_initial_names(config: &Config) {
    // A member with data does not need a valid initial cluster.
    let Ok(cluster) = InitialCluster::parse(&config.initial_cluster) else { return };
    for (name, urls) in cluster.iter() {
        names::record(bootstrap::member_id(urls, &config.initial_cluster_token), name);
    }
}

/// Announces the member to its cluster. Tries again until that succeeds or the member ends.
async fn publish(handle: &Handle, driver: &mut Driver) -> Result<(), StartError> {
    loop {
        lead(handle).await;
        let begun = Instant::now();
        let error = match handle.publish(ETCD_VERSION).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        let text = rpc::errors::call_failed(error.clone()).message().to_owned();
        match error {
            CallError::Stopped => {
                let reason = match driver.ended().await {
                    Ok(Ended::Removed) => return Err(StartError::Removed),
                    Ok(Ended::Lost) => return Err(StartError::Lost),
                    Ok(Ended::Stopped) => String::new(),
                    Err(reason) => reason,
                };
                return Err(StartError::Stopped(reason));
            }
            CallError::Timeout
            | CallError::NoLeader
            | CallError::NoLeaderInTime
            | CallError::Dropped
            | CallError::LeaderChanged => report::not_published(handle, &text, begun.elapsed()),
            _ => return Err(StartError::Publish(text)),
        }
    }
}

/// Waits until there is a leader, at most for the request timeout.
async fn lead(handle: &Handle) {
    let elected = async {
        while handle.status().leader == 0 && handle.failure().is_none() {
            tokio::time::sleep(ELECTION_POLL).await;
        }
    };
    // Without a leader, the caller's next attempt reports it.
    let _ = tokio::time::timeout(handle.request_timeout(), elected).await;
}
