//! Aliases for renamed items, so that code written for earlier releases still compiles.
//!
//! If an old type name belongs to a module that still exists, its alias is defined in that module
//! instead.

use http::Request;
use hyper::body::Incoming;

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
