//! Lets [`Config`] stand in for the server's configuration, whose fields it once had.

use std::ops::{Deref, DerefMut};

use crate::config::Config;

#[doc(hidden)]
impl Deref for Config {
    type Target = revd_server::Config;

    fn deref(&self) -> &revd_server::Config {
        &self.server
    }
}

#[doc(hidden)]
impl DerefMut for Config {
    fn deref_mut(&mut self) -> &mut revd_server::Config {
        &mut self.server
    }
}

#[doc(hidden)]
impl From<Config> for revd_server::Config {
    fn from(config: Config) -> Self {
        config.server
    }
}

#[doc(hidden)]
impl From<Config> for revd_server::member::Options {
    fn from(config: Config) -> Self {
        config.server.into()
    }
}
