//! Checks whether the roles of a user together cover a key range.
//!
//! Nothing is merged or cached per user, so a change of a role costs nothing for each of its
//! users. A check follows the range from the interval of one role to that of the next. One step
//! suffices unless only several roles together cover the range.

use revd_mvcc::internal::work;

use super::grants::{Access, End};
use super::{Auth, User};

impl Auth {
    /// Whether the user may access all keys of a request. An inverted range is checked as its
    /// first key only.
    pub(super) fn covers(&self, user: &User, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        let suffices = |end: &End| match end {
            End::Before(end) => range_end != b"\0" && end[..] >= *range_end,
            End::Unbounded => true,
        };
        let mut reached = self.furthest_end(user, access, key, suffices);
        while let Some(end @ End::Before(next)) = reached
            && !suffices(end)
        {
            // No single role covers the range. Taking any next interval is cheaper than comparing
            // all roles at each step.
            reached = self.furthest_end(user, access, next, |_| true);
        }
        reached.is_some()
    }

    /// Among the user's intervals that contain `key`: an end that suffices, or else the furthest.
    ///
    /// Each role that matters is both a role of the user and a candidate in the index. Either list
    /// may be long, so they are read in turns until the shorter one ends.
    fn furthest_end(
        &self,
        user: &User,
        access: Access,
        key: &[u8],
        suffices: impl Fn(&End) -> bool,
    ) -> Option<&End> {
        let end_in = |role: &str| self.role(role)?.permissions.grants().end_from(access, key);
        let (mut candidates, mut furthest) = (self.role_index.candidates(key), None);
        for own in user.roles() {
            work::add(1);
            furthest = furthest.max(end_in(own));
            if furthest.is_some_and(&suffices) {
                break;
            }
            let Some(candidate) = candidates.next() else { break };
            if user.has_role(candidate) {
                furthest = furthest.max(end_in(candidate));
            }
            if furthest.is_some_and(&suffices) {
                break;
            }
        }
        furthest
    }
}
