//! Certificate policy validation (RFC 5280, section 6.1).
//!
//! revd requires no particular policy, so a chain fails only if a certificate requires an explicit
//! policy and none is valid for the whole chain. That depends only on the deepest level of the
//! RFC's `valid_policy_tree`, so the other levels are not stored.

use std::collections::BTreeSet;

use super::certificate::Certificate;

/// The OID 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// The four policy extensions of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Policies {
    pub(super) asserted: BTreeSet<Vec<u8>>,
    /// From the issuer's policy to the subject's.
    pub(super) mappings: Vec<(Vec<u8>, Vec<u8>)>,
    /// The number of further certificates after which each rule takes effect.
    pub(super) require_explicit: Option<i64>,
    pub(super) inhibit_mapping: Option<i64>,
    pub(super) inhibit_any: Option<i64>,
}

/// Whether a chain, from leaf to root, satisfies its policy constraints. Those of the root are not
/// part of the path.
pub(super) fn are_valid(chain: &[&Certificate]) -> bool {
    let [leaf, .., _] = chain else { return true };
    // The policies that the next certificate may assert; `None` once a certificate has none.
    let mut expected = Some(BTreeSet::from([ANY_POLICY]));
    let [mut explicit, mut mapping, mut any] = [i64::MAX; 3];
    for (depth, certificate) in chain.iter().enumerate().rev().skip(1) {
        let own = &certificate.extensions.policies;
        let is_rollover = depth > 0 && certificate.is_self_issued();
        expected = expected.filter(|_| !own.asserted.is_empty());
        if let Some(policies) = &mut expected {
            *policies = own.intersect(policies, any > 0 || is_rollover);
            if depth > 0 && !own.apply_mappings(policies, mapping > 0) {
                return false;
            }
        }
        let limits = [own.require_explicit, own.inhibit_mapping, own.inhibit_any];
        for (left, limit) in [&mut explicit, &mut mapping, &mut any].into_iter().zip(limits) {
            *left -= i64::from(*left > 0 && !is_rollover);
            *left = limit.filter(|limit| depth > 0 && *limit >= 0).map_or(*left, |n| n.min(*left));
        }
    }
    let is_required = explicit == 0 || leaf.extensions.policies.require_explicit == Some(0);
    !is_required || expected.is_some_and(|policies| !policies.is_empty())
}

impl Policies {
    fn intersect<'a>(
        &'a self,
        expected: &BTreeSet<&'a [u8]>,
        allows_any: bool,
    ) -> BTreeSet<&'a [u8]> {
        let is_expected = |policy: &&[u8]| {
            *policy != ANY_POLICY && (expected.contains(policy) || expected.contains(ANY_POLICY))
        };
        let mut valid: BTreeSet<_> =
            self.asserted.iter().map(Vec::as_slice).filter(is_expected).collect();
        if allows_any && self.asserted.contains(ANY_POLICY) {
            valid.extend(expected);
        }
        valid
    }

    /// Returns false if a mapping is illegal.
    fn apply_mappings<'a>(&'a self, policies: &mut BTreeSet<&'a [u8]>, is_allowed: bool) -> bool {
        let before = policies.clone();
        let mappings = self.mappings.iter().map(|(from, to)| (from.as_slice(), to.as_slice()));
        for (from, _) in mappings.clone() {
            policies.remove(from);
        }
        for (from, to) in mappings.filter(|_| is_allowed) {
            if from == ANY_POLICY || to == ANY_POLICY {
                return false;
            }
            if before.contains(from) || before.contains(ANY_POLICY) {
                policies.insert(to);
            }
        }
        true
    }
}
