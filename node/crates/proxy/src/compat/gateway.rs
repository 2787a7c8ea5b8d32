//! Former items of [`crate::gateway`].

use std::time::Duration;

use revd_net::tls::Settings;

use super::ExtraOptions;
use crate::gateway::{CONNECT_TIMEOUT, Gateway, StartError};
use crate::{Config, Endpoints};

/// The former name of [`CONNECT_TIMEOUT`].
#[deprecated(note = "renamed to `CONNECT_TIMEOUT`")]
pub const ANSWER: Duration = CONNECT_TIMEOUT;

/// The configuration of a [`Gateway`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub listen_addr: String,
    pub places: Endpoints,
    pub trusted_ca_file: String,
    pub retry_delay: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Config::default().into()
    }
}

impl From<Config> for Options {
    fn from(config: Config) -> Self {
        Self {
            listen_addr: config.listen_addr,
            places: config.servers,
            trusted_ca_file: config.server_tls.trusted_ca_file,
            retry_delay: config.retry_delay,
        }
    }
}

impl Gateway {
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
            servers: options.places,
            server_tls: Settings {
                trusted_ca_file: options.trusted_ca_file,
                ..Settings::default()
            },
            retry_delay: options.retry_delay,
            dns_wait: extra.dns_wait,
            ..Config::default()
        };
        Self::bind(config).await
    }
}
