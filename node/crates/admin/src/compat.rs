//! Functions of earlier releases.

/// Whether the status of a failed call contains this text.
pub fn says(error: &revd_client::Error, text: &str) -> bool {
    error.status().is_some_and(|status| status.message().contains(text))
}
