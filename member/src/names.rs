//! The names of members by id, for log output. Not a stable API.
//!
//! Most code that logs a line about a peer knows only its id. The log output of the binary looks up
//! the names here and adds them. Like that output, the table belongs to the process.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use revd_replica::Member;

/// Ids are never reused, so the table needs a bound.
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

/// Records a member of the member list. Until it has published its name, the name from the initial
/// cluster stays, or else its first peer URL takes the place.
pub(crate) fn record_member(member: &Member) {
    if !member.name.is_empty() {
        record(member.id, &member.name);
    } else if let (None, Some(url)) = (of(member.id), member.peer_urls.first()) {
        record(member.id, url);
    }
}

/// The name of a member, if it is known.
#[must_use]
pub fn of(id: u64) -> Option<String> {
    NAMES.read().get(&id).cloned()
}

/// The id and the name of a member within a text, as in `8e9e05c52164694d (m1)`.
pub(crate) fn label(id: u64) -> String {
    of(id).map_or_else(|| format!("{id:x}"), |name| format!("{id:x} ({name})"))
}

/// The names of members as a list field. An unknown member appears with its id.
#[must_use]
pub fn list(ids: &[u64]) -> Vec<u8> {
    crate::fields::list(ids.iter().map(|id| of(*id).unwrap_or_else(|| format!("{id:x}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_name_beats_the_initial_cluster_which_beats_the_url() {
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
