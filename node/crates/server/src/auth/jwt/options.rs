//! Parses the options after `jwt,` in `--auth-token`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use revd_net::fields;
use revd_net::fields::parse_duration as duration;

use super::JwtError;
use super::files::KeyFiles;
use super::keys::Method;

/// The parsed JWT options.
pub(super) struct Options {
    pub(super) files: KeyFiles,
    /// The lifetime of issued tokens.
    pub(super) ttl: Duration,
}

impl Options {
    pub(super) fn parse(text: &str, default_ttl: Duration) -> Result<Self, JwtError> {
        let mut given = BTreeMap::new();
        for item in text.split(',').filter(|_| !text.is_empty()) {
            let (name, value) =
                item.split_once('=').ok_or_else(|| JwtError::NoValue(item.to_owned()))?;
            if given.insert(name, value).is_some() {
                return Err(JwtError::Duplicate(name.to_owned()));
            }
        }
        let mut take = |name| given.remove(name).filter(|value| !value.is_empty());
        let method = take("sign-method").unwrap_or_default();
        let method = Method::named(method).ok_or_else(|| JwtError::Method(method.to_owned()))?;
        let [public, private] = ["pub-key", "priv-key"].map(|name| take(name).map(PathBuf::from));
        let ttl = take("ttl").map_or(Ok(default_ttl), time_to_live)?;
        if !given.is_empty() {
            tracing::warn!(keys = fields::list(given.keys()).as_slice(), "unknown JWT options");
        }
        Ok(Self { files: KeyFiles::new(method, public, private), ttl })
    }
}

fn time_to_live(text: &str) -> Result<Duration, JwtError> {
    let nanoseconds = duration(text).filter(|nanoseconds| *nanoseconds > 0);
    nanoseconds.map(Duration::from_nanos).ok_or_else(|| JwtError::Ttl(text.to_owned()))
}
