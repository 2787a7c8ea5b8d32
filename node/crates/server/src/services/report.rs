//! The report that a member gives to the web consoles of its cluster. Consecutive releases read
//! each other's reports, so a field never changes its meaning.

use revd_member::peer_rpc::version::REVD_VERSION;
use serde_json::{Value, json};

use super::{ServerContext, checks};
use crate::config::{Url, is_local, requires_certificates};
use crate::observability::metrics;

impl ServerContext {
    /// It has no keys and no secrets, because users and roles do not apply at the peer port.
    pub(crate) fn report(&self) -> Value {
        json!({
            "metrics": metrics::render(self, false),
            "version": REVD_VERSION,
            "unix_ms": jiff::Timestamp::now().as_millisecond(),
            "compacts": self.member.reloadable().auto_compaction.retain().is_some(),
            "open_urls": self.open_urls(),
        })
    }

    /// The client URLs at which other machines are served without a user or a certificate.
    fn open_urls(&self) -> Vec<&str> {
        let Self { config, member, migration, .. } = self;
        if member.permissions().is_enabled()
            || checks::lacks_required_auth(config, member)
            || migration.as_ref().is_some_and(|it| it.is_on() && !it.is_open_to_all())
        {
            return Vec::new();
        }
        let verifies = requires_certificates(&config.client_tls);
        let is_open = |url: &&Url| !(is_local(url) || (verifies && url.is_secure()));
        let urls = config.listen_client_urls.iter().chain(&config.listen_client_http_urls);
        urls.filter(is_open).map(Url::as_str).collect()
    }
}
