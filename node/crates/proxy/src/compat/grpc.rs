//! Former items of [`crate::grpc`].

use std::path::PathBuf;

use revd_net::tls::{Protocol, Settings};

use super::ExtraOptions;
use crate::grpc::{
    CALL_RENEWALS_MAX, CALLS, Keepalive, Proxy, RESPONSE_WINDOW, Registration,
    SEND_BUFFER_BYTES_MAX, STREAM_RENEWALS_MAX, StartError,
};
use crate::{Config, Endpoints};

/// The former name of [`RESPONSE_WINDOW`].
#[deprecated(note = "renamed to `RESPONSE_WINDOW`")]
pub const ANSWER_WINDOW: u32 = RESPONSE_WINDOW;

/// The former name of [`SEND_BUFFER_BYTES_MAX`].
#[deprecated(note = "renamed to `SEND_BUFFER_BYTES_MAX`")]
pub const UNSENT: usize = SEND_BUFFER_BYTES_MAX;

/// The former name of [`CALL_RENEWALS_MAX`].
#[deprecated(note = "renamed to `CALL_RENEWALS_MAX`")]
pub const OF_A_CALL: usize = CALL_RENEWALS_MAX;

/// The former name of [`STREAM_RENEWALS_MAX`].
#[deprecated(note = "renamed to `STREAM_RENEWALS_MAX`")]
pub const ON_A_STREAM: usize = STREAM_RENEWALS_MAX;

/// The configuration of a [`Proxy`].
#[derive(Clone, Debug)]
pub struct Options {
    pub listen_addr: String,
    pub metrics_addr: String,
    pub places: Endpoints,
    pub namespace: String,
    pub registration: Registration,
    pub clients: Settings,
    pub servers: Settings,
    pub protocol: Protocol,
    pub data_dir: PathBuf,
    pub self_signed_cert_validity: u32,
    pub max_concurrent_streams: Option<u32>,
    pub keepalive: Option<Keepalive>,
}

impl Default for Options {
    fn default() -> Self {
        let options = Self::from(Config::default());
        Self { max_concurrent_streams: None, ..options }
    }
}

impl From<Config> for Options {
    fn from(config: Config) -> Self {
        Self {
            listen_addr: config.listen_addr,
            metrics_addr: config.metrics_addr,
            places: config.servers,
            namespace: config.namespace,
            registration: config.registration,
            clients: config.client_tls,
            servers: config.server_tls,
            protocol: config.protocol,
            data_dir: config.data_dir,
            self_signed_cert_validity: config.self_signed_cert_validity,
            keepalive: config.client_keepalive,
            max_concurrent_streams: Some(config.max_concurrent_streams),
        }
    }
}

impl Proxy {
    /// [`Self::bind`] with the former options.
    #[doc(hidden)]
    pub async fn start(options: Options) -> Result<Self, StartError> {
        Self::start_with(options, ExtraOptions::default()).await
    }

    /// [`Self::bind`] with both parts of the former options.
    #[doc(hidden)]
    pub async fn start_with(options: Options, extra: ExtraOptions) -> Result<Self, StartError> {
        let config = Config {
            listen_addr: options.listen_addr,
            metrics_addr: options.metrics_addr,
            servers: options.places,
            namespace: options.namespace,
            registration: options.registration,
            client_tls: options.clients,
            server_tls: options.servers,
            protocol: options.protocol,
            data_dir: options.data_dir,
            self_signed_cert_validity: options.self_signed_cert_validity,
            client_keepalive: options.keepalive,
            max_concurrent_streams: options.max_concurrent_streams.unwrap_or(CALLS),
            dns_wait: extra.dns_wait,
            auto_sync_interval: extra.auto_sync_interval,
            send_bytes_max: extra.send_bytes_max,
            receive_bytes_max: extra.receive_bytes_max,
            serializable_ordering: extra.serializable_ordering,
            server_keepalive: extra.server_keepalive,
            client_ping_interval_min: extra.client_ping_interval_min,
            log_calls: extra.log_calls,
            profiles: extra.profiles,
            ..Config::default()
        };
        Self::bind(config).await
    }
}
