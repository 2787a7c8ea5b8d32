//! The types and entry points of earlier releases, as adapters to the current ones.

pub(crate) mod gateway;
pub(crate) mod grpc;

use std::time::Duration;

use crate::grpc::Keepalive;
use crate::{Config, Endpoints, ProfileHandler};

/// The former name of [`Endpoints`].
#[deprecated(note = "renamed to `Endpoints`")]
pub type Places = Endpoints;

/// Additional options for `start_with`. The gateway uses only `dns_wait`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExtraOptions {
    pub dns_wait: Duration,
    pub auto_sync_interval: Option<Duration>,
    pub send_bytes_max: Option<usize>,
    pub receive_bytes_max: Option<usize>,
    pub serializable_ordering: bool,
    pub server_keepalive: Option<Keepalive>,
    pub client_ping_interval_min: Option<Duration>,
    pub log_calls: bool,
    pub profiles: Option<ProfileHandler>,
}

impl Default for ExtraOptions {
    fn default() -> Self {
        Config::default().into()
    }
}

impl From<Config> for ExtraOptions {
    fn from(config: Config) -> Self {
        Self {
            dns_wait: config.dns_wait,
            auto_sync_interval: config.auto_sync_interval,
            send_bytes_max: config.send_bytes_max,
            receive_bytes_max: config.receive_bytes_max,
            serializable_ordering: config.serializable_ordering,
            server_keepalive: config.server_keepalive,
            client_ping_interval_min: config.client_ping_interval_min,
            log_calls: config.log_calls,
            profiles: config.profiles,
        }
    }
}
