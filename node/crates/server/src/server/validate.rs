//! Validates a whole [`Config`], including the JWT key files. The `config` module cannot check
//! those itself, because it may not import the `auth` module.

use revd_net::fields::causes;

use crate::config::{Config, Invalid, is_valid_origin};

impl Config {
    /// Validates the configuration. This reads the token keys that it names and the CAs for S3,
    /// but opens no other file or port, and makes no DNS lookup.
    ///
    /// # Errors
    /// [`Invalid`], for the first problem found.
    pub fn validate(&self) -> Result<(), Invalid> {
        self.check_features()?;
        self.check_urls()?;
        if let Some(item) = self.cors.iter().find(|item| !is_valid_origin(item)) {
            return Err(Invalid::Site(item.clone()));
        }
        crate::auth::validate_settings(&self.auth)
            .map_err(|error| Invalid::Tokens(causes(&error)))?;
        self.check_tls()?;
        self.check_self_managed()?;
        self.check_archive()?;
        self.check_timing()
    }
}
