//! A process-wide table of member names by ID, for log output. Not a stable API.
//!
//! Most code that logs about a peer has only its ID. The binary's log formatter looks up the name
//! here and adds it to the line.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use revd_replica::Member;

/// Member IDs are never reused, so the table needs a limit.
const NAMES_MAX: usize = 4096;

static NAMES: RwLock<BTreeMap<u64, String>> = RwLock::new(BTreeMap::new());

/// Records the name of a member.
pub fn record(id: u64, name: &str) {
    let mut names = NAMES.write();
    if names.len() >= NAMES_MAX && !names.contains_key(&id) {
        names.pop_first();
    }
    names.insert(id, name.to_owned());
}

/// Records an entry of the member list. Until the member has published its name, the table keeps
/// its name from the initial cluster configuration, or falls back to its first peer URL.
pub(crate) fn record_member(member: &Member) {
    if !member.name.is_empty() {
        record(member.id, &member.name);
    } else if let (None, Some(url)) = (of(member.id), member.peer_urls.first()) {
        record(member.id, url);
    }
}

/// Returns the name of a member, if it is known.
#[must_use]
pub fn of(id: u64) -> Option<String> {
    NAMES.read().get(&id).cloned()
}

/// Formats a member's ID and name for a message, as in `8e9e05c52164694d (m1)`.
#[must_use]
pub fn label(id: u64) -> String {
    of(id).map_or_else(|| format!("{id:x}"), |name| format!("{id:x} ({name})"))
}

/// Formats member names as a list-valued log field. The ID stands in for an unknown name.
#[must_use]
pub fn list(ids: &[u64]) -> Vec<u8> {
    revd_net::fields::list(ids.iter().map(|id| of(*id).unwrap_or_else(|| format!("{id:x}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_name_overrides_the_initial_name_which_overrides_the_url() {
        let peer_urls = vec!["http://a:1".to_owned()];
        let unstarted = Member { id: 0xfeed, peer_urls, ..Member::default() };
        assert_eq!(label(0xfeed), "feed");
        record_member(&unstarted);
        assert_eq!(label(0xfeed), "feed (http://a:1)");
        record(0xfeed, "initial");
        record_member(&unstarted);
        assert_eq!(label(0xfeed), "feed (initial)");
        record_member(&Member { name: "published".to_owned(), ..unstarted });
        assert_eq!(list(&[0xfeed, 0xbeef]), br#"["published","beef"]"#);
    }
}
