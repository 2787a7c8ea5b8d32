//! An in-process member on a simulated disk whose writes and reads the test can block.

use std::path::Path;
use std::sync::Arc;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_disk::Sim;
use revd_replica::Identity;
use revd_server::Config;
use revd_server::internal::Services;
use revd_server::member::{Bootstrap, Driver, Handle};

use crate::api_semantics::gated_disk::{Gate, gated};
use crate::api_semantics::requests;

const IDENTITY: Identity = Identity { cluster: 0xc, member: 0x8e9e_05c5_2164_694d };

/// A running member.
pub struct Member {
    pub handle: Handle,
    pub gate: Arc<Gate>,
    pub reads: Arc<Gate>,
    services: Services,
    config: Config,
    disk: Sim,
    driver: Option<Driver>,
}

impl Member {
    /// Starts a new member, and waits until it is the leader.
    pub async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    pub async fn start_with(config: Config) -> Self {
        let member = Self::open(config, Sim::new(1), Gate::new());
        // Only a leader completes a barrier.
        member.handle.barrier().await.unwrap();
        member
    }

    /// Restarts the member with the gate closed, which blocks it before its election.
    pub async fn restart_before_election(mut self) -> Self {
        self.driver.take().unwrap().stop();
        let gate = Gate::new();
        gate.close();
        let member = Self::open(self.config.clone(), self.disk.clone(), gate);
        member.gate.reached().await;
        member
    }

    fn open(config: Config, disk: Sim, gate: Arc<Gate>) -> Self {
        let reads = Gate::new();
        let gated = gated(disk.clone(), Arc::clone(&gate), Arc::clone(&reads));
        let founder = revd_replica::Member { id: IDENTITY.member, ..Default::default() };
        let started = Driver::start(
            config.member_config(),
            config.reloadable.clone(),
            Arc::new(gated),
            Path::new("data"),
            Bootstrap { identity: IDENTITY, founders: vec![founder], ..Bootstrap::default() },
        );
        let (handle, driver, _) = started.unwrap();
        let services = revd_server::internal::routes(handle.clone());
        Self { handle, gate, reads, services, config, disk, driver: Some(driver) }
    }

    /// Removes the database from the page cache.
    pub fn evict(&self) {
        self.disk.evict(Path::new("data/tree")).unwrap();
    }

    pub fn kv(&self) -> KvClient<Services> {
        KvClient::new(self.services.clone())
    }

    pub fn lease(&self) -> LeaseClient<Services> {
        LeaseClient::new(self.services.clone())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Services> {
        MaintenanceClient::new(self.services.clone())
    }

    pub fn watch(&self) -> WatchClient<Services> {
        WatchClient::new(self.services.clone())
    }

    /// Puts a key, and returns the revision.
    pub async fn put(&self, key: &str, value: &str) -> i64 {
        let done = self.kv().put(requests::put(key, value)).await.unwrap().into_inner();
        done.header.unwrap().revision
    }

    /// Closes the gate, starts a put and waits until it is blocked. Returns the pending call.
    pub async fn hold_up_put(
        &self,
        key: &str,
        value: &str,
    ) -> impl Future<Output = Result<(), tonic::Status>> + use<> {
        self.gate.close();
        let (mut kv, put) = (self.kv(), requests::put(key, value));
        let mut call = Box::pin(async move { kv.put(put).await.map(drop) });
        tokio::select! {
            done = &mut call => panic!("the put was not held up: {done:?}"),
            () = self.gate.reached() => {}
        }
        call
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // Stopping the driver waits for the core thread.
        self.gate.open();
        self.reads.open();
    }
}
