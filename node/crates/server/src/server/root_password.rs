//! The startup step that enables authentication with the password in `--root-password-file`.

use std::time::Duration;

use zeroize::Zeroizing;

use super::StartError;
use crate::config::Config;
use crate::limits::PASSWORD_BYTES_MAX;
use crate::self_managed::read_text;
use crate::services::ServiceSet;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A failure is logged from this attempt on, and then once in this many. The first ones are usually
/// steps that a peer has taken first.
const ATTEMPTS_PER_WARNING: u32 = 25;

pub(super) struct RootPassword(Zeroizing<Vec<u8>>);

impl RootPassword {
    #[expect(clippy::result_large_err, reason = "`StartError` is public, and a start fails once")]
    pub(super) fn read(config: &Config) -> Result<Option<Self>, StartError> {
        let Some(path) = &config.root_password_file else { return Ok(None) };
        let password = read_text("--root-password-file", path).map_err(StartError::File)?;
        if password.len() > PASSWORD_BYTES_MAX || password.contains(&b'\n') {
            return Err(StartError::File(format!(
                "cannot use --root-password-file {}: a password is one line of UTF-8, with at \
                 most {PASSWORD_BYTES_MAX} bytes",
                path.display()
            )));
        }
        Ok(Some(Self(password)))
    }

    /// Retries until authentication is enabled.
    pub(super) async fn enable(&self, services: &ServiceSet) {
        let mut failures = 0_u32;
        loop {
            match services.auth.enable_with_root(&self.0).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(status) => {
                    failures = failures.wrapping_add(1);
                    if failures.is_multiple_of(ATTEMPTS_PER_WARNING) {
                        let error = status.message();
                        tracing::warn!(error, "cannot enable authentication yet; clients wait");
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }
}
