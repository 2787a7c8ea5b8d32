//! The API of earlier releases, as adapters to the current one. Each submodule is re-exported by
//! the module that had its items.

#![allow(deprecated)]

pub(crate) mod changes;
mod options;
pub(crate) mod peer;
pub(crate) mod peer_rpc;
pub(crate) mod self_managed;

pub use self::driver::{Birth, start};
pub use self::options::Options;
pub(crate) use self::options::OptionsCache;

use std::time::Instant;

use http::Request;
use hyper::body::Incoming;
use revd_mvcc::DeferredReads;
use revd_replica::{Applied, Caller, Command, PublishedPermissions, RaftCommand};

use crate::error::CallError;
use crate::handle::Handle;
use crate::peer::{ConnectedPeers, SnapshotReceiver};
use crate::peer_rpc::reply::Reply;
use crate::port::Port;

/// The former path of [`crate::consistency`].
pub mod comparing {
    pub use crate::consistency::*;
}

/// The former path of [`crate::peer_rpc`].
pub mod questions {
    pub use crate::peer_rpc::{PeerRpcError as AskError, *};
}

/// The former path of [`crate::trace`].
pub mod trail {
    pub use crate::trace::{RequestTrace as Trail, *};
}

impl Handle {
    /// The former name of [`Self::ensure_linearizable`].
    #[deprecated(note = "renamed to `ensure_linearizable`")]
    #[doc(hidden)]
    pub async fn newest(&self) -> Result<(), CallError> {
        self.ensure_linearizable().await
    }

    /// The former name of [`Self::transfer_to_best_voter`].
    #[deprecated(note = "renamed to `transfer_to_best_voter`")]
    #[doc(hidden)]
    pub async fn hand_over(&self) -> Result<(), CallError> {
        self.transfer_to_best_voter().await
    }

    /// The former name of [`Self::has_space`].
    #[deprecated(note = "renamed to `has_space`")]
    #[doc(hidden)]
    pub fn has_room(&self, cost: i64) -> bool {
        self.has_space(cost)
    }

    /// The former name of [`Self::connected_peers`].
    #[deprecated(note = "renamed to `connected_peers`")]
    #[doc(hidden)]
    pub fn presence(&self) -> &ConnectedPeers {
        self.connected_peers()
    }

    /// The former name of [`Self::snapshot_receiver`].
    #[deprecated(note = "renamed to `snapshot_receiver`")]
    #[doc(hidden)]
    pub fn reception(&self) -> &SnapshotReceiver {
        self.snapshot_receiver()
    }
}

impl Port {
    /// The former name of [`Self::handle_request`].
    #[deprecated(note = "renamed to `handle_request`")]
    #[doc(hidden)]
    pub async fn answer(
        &self,
        request: Request<Incoming>,
        stopping: impl Future<Output = ()> + Send + 'static,
    ) -> Reply {
        self.handle_request(request, stopping).await
    }
}

#[doc(hidden)]
impl Handle {
    #[deprecated(note = "use `write`")]
    pub async fn execute(&self, command: RaftCommand) -> Result<Applied, CallError> {
        self.execute_as(&Caller::Internal, command).await
    }

    #[deprecated(note = "use `write`")]
    pub fn execute_as<'a>(
        &'a self,
        caller: &Caller,
        command: RaftCommand,
    ) -> impl Future<Output = Result<Applied, CallError>> + Send + use<'a> {
        let written = self.write(caller, command);
        async move { Ok(written.await?) }
    }

    #[deprecated(note = "use `write_deferred`")]
    pub fn submit<'a>(
        &'a self,
        caller: &Caller,
        command: RaftCommand,
    ) -> impl Future<Output = Result<(Applied, Option<DeferredReads>), CallError>> + Send + use<'a>
    {
        let written = self.write_deferred(caller, command, Instant::now());
        async move { Ok(written.await?) }
    }

    #[deprecated(note = "use `write`")]
    pub async fn propose(&self, command: Command) -> Result<Applied, CallError> {
        self.execute(command.into()).await
    }

    #[deprecated(note = "use `write`")]
    pub fn propose_for<'a>(
        &'a self,
        caller: &Caller,
        command: Command,
    ) -> impl Future<Output = Result<Applied, CallError>> + Send + use<'a> {
        self.execute_as(caller, command.into())
    }

    #[deprecated(note = "use `write_deferred`")]
    pub fn propose_deferred<'a>(
        &'a self,
        caller: &Caller,
        command: Command,
    ) -> impl Future<Output = Result<(Applied, Option<DeferredReads>), CallError>> + Send + use<'a>
    {
        self.submit(caller, command.into())
    }

    #[deprecated(note = "use `permissions`")]
    pub fn rights(&self) -> &PublishedPermissions {
        self.permissions()
    }

    #[deprecated(note = "use `counters`")]
    pub fn meters(&self) -> &crate::metric::Meters {
        self.counters()
    }

    #[deprecated(note = "use `peer_client`")]
    pub fn calls(&self) -> &peer_rpc::Calls {
        self.peer_client()
    }
}

pub(crate) mod driver {
    use std::path::Path;
    use std::sync::Arc;

    use revd_disk::Disk;
    use revd_replica::Report;

    use super::Options;
    use crate::{Bootstrap, Driver, DriverError, Handle, MemberConfig};

    #[deprecated(note = "renamed to `Bootstrap`")]
    pub type Birth = Bootstrap;

    #[deprecated(note = "use `Driver::start`")]
    pub fn start(
        options: impl Into<Options>,
        disk: Arc<dyn Disk>,
        dir: &Path,
        bootstrap: Bootstrap,
    ) -> Result<(Handle, Driver, Report), DriverError> {
        start_with(options.into(), false, disk, dir, bootstrap)
    }

    #[deprecated(note = "use `Driver::start`")]
    pub fn start_with(
        options: Options,
        journal: bool,
        disk: Arc<dyn Disk>,
        dir: &Path,
        bootstrap: Bootstrap,
    ) -> Result<(Handle, Driver, Report), DriverError> {
        Driver::start(MemberConfig { journal, ..options.into() }, disk, dir, bootstrap)
    }
}

pub(crate) mod entries {
    use revd_replica::entry::Kind;

    use crate::peer_rpc::entries::{Unready, check_tag_number};

    #[deprecated(note = "use `check_tag`")]
    pub async fn check(handle: &crate::Handle, kind: Kind) -> Result<(), Unready> {
        check_tag_number(handle, kind as u8).await
    }
}

pub(crate) mod metric {
    use revd_replica::CommandKind;

    use crate::metric::{Durations, RequestType};

    #[deprecated(note = "use `RequestType`")]
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Operation {
        Command(CommandKind),
        Range,
        ReadOnlyTxn,
    }

    #[doc(hidden)]
    impl Durations {
        #[deprecated(note = "use `record_request`")]
        pub fn requested(&self, operation: Operation, success: bool, took: std::time::Duration) {
            match operation {
                Operation::Command(kind) => self.record_row(kind as usize, success, took),
                Operation::Range => self.record_request(RequestType::Range, success, took),
                Operation::ReadOnlyTxn => {
                    self.record_request(RequestType::ReadOnlyTxn, success, took)
                }
            }
        }
    }
}

pub(crate) mod members {
    #[deprecated(note = "renamed to `MemberList`")]
    pub type Roll = crate::peer_rpc::members::MemberList;
}

#[doc(hidden)]
impl<const FIRST: u64, const BOUNDS: usize> crate::metric::Histogram<FIRST, BOUNDS> {
    #[deprecated(note = "renamed to `record`")]
    pub fn observe(&self, took: std::time::Duration) {
        self.record(took);
    }
}
