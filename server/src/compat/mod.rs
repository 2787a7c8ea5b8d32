//! Module paths of earlier releases. They keep compiling, but are hidden from rustdoc.

pub mod first_release;

/// Now `grpc::call`.
pub mod call {
    pub use crate::grpc::call::{Call, Messages};
}

/// Now in `services`.
pub mod hosted {
    pub use crate::services::ServerContext;

    /// The former name of [`ServerContext`].
    #[deprecated(note = "renamed to `ServerContext`")]
    pub type Hosted = ServerContext;
}

/// Now `transport`, `router` and `observability`.
pub mod http {
    pub use crate::observability::{
        HealthResults, HealthResults as Verdicts, Member, MemberFacts, Starting, endpoints, health,
        health_results as verdicts, member, metrics as exposition, probe, profiles, starting,
    };
    pub use crate::router::{Access, access, gate};
    pub use crate::transport::{listen, reply, workers};

    /// Now in `router`.
    pub mod door {
        pub use crate::router::Offer;
    }

    /// Now `transport::accept` and `transport::shutdown`.
    pub mod serve {
        pub use crate::transport::accept::{Bounds, Keepalive, Place, serve};
        pub use crate::transport::shutdown::{Call, Connections, Stopper, Stopping};
    }
}

/// Now `services` and `errors`.
pub mod rpc {
    pub use crate::services::{checks, header, routes};

    /// Now `errors`.
    pub mod errors {
        pub use crate::errors::EtcdError as Refusal;
        pub use crate::errors::*;
    }
}
