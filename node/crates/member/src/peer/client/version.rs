//! Parses the revd version from a peer's `/version` response.

/// The version of revd itself, as opposed to the version of etcd that it implements.
pub const REVD_VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) const REVD_KEY: &str = "revd";

/// A peer's version becomes a metric label, so a longer one is ignored.
const VERSION_BYTES_MAX: usize = 64;

/// Returns the revd version in a `/version` response, or `None` if the response is malformed.
pub(super) fn read(body: &[u8]) -> Option<String> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    body.get("etcdserver")?;
    let version = body.get(REVD_KEY)?.as_str()?;
    (version.len() <= VERSION_BYTES_MAX).then(|| version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_peer_is_read_from_its_own_field() {
        let with = |more: &str| read(format!(r#"{{"etcdserver":"3.7.0"{more}}}"#).as_bytes());
        assert_eq!(with(r#","revd":"1.2.3""#).as_deref(), Some("1.2.3"));
        assert_eq!(with(""), None);
        assert_eq!(with(r#","revd":1"#), None);
        assert_eq!(with(&format!(r#","revd":"{}""#, "1".repeat(65))), None);
        assert_eq!(read(b"{}"), None);
        assert_eq!(read(b"the member is starting"), None);
    }
}
