//! Module paths of earlier releases. They keep compiling, but are hidden from rustdoc.

#![allow(deprecated)]

pub(crate) mod checks;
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

#[doc(hidden)]
impl crate::Config {
    #[deprecated(note = "use `member_config`")]
    pub fn member_options(&self) -> revd_member::Options {
        self.member_config().into()
    }
}

impl From<crate::Config> for revd_member::Options {
    fn from(config: crate::Config) -> Self {
        config.member_options()
    }
}

pub(crate) mod grpc {
    #[deprecated(note = "renamed to `RequestHead`")]
    pub type Opening = crate::grpc::RequestHead;
}

pub(crate) mod limits {
    pub use crate::limits::{
        ACTIVE_CALLS_MAX as SERVED, JSON_SIZE_FACTOR as JSON_TIMES,
        LARGE_RESPONSE_TIMEOUT as LONG_ANSWER, READ_BYTES_MAX as TURN, STARTUP_WAIT as START,
    };

    #[deprecated(note = "renamed to `ReadPermit`")]
    pub type Turn = crate::limits::ReadPermit;
}

pub(crate) mod health_results {
    #[deprecated(note = "renamed to `HealthResults`")]
    pub type Verdicts = crate::observability::HealthResults;
}
