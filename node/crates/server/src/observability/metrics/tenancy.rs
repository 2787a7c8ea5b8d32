//! The metrics by user, and that of the quotas. Anyone may read them, so they name no prefix.

use revd_member::metric::escaped;
use revd_replica::tenancy::Tenancy;

use super::Page;
use crate::limits::clients::{Clients, Count};

const COUNTERS: [(Count, &str, &str); 6] = [
    (Count::Calls, "revd_user_calls_total", "Calls of a user."),
    (Count::Work, "revd_user_work_units_total", "Work for a user's calls."),
    (Count::WrittenBytes, "revd_user_written_bytes_total", "Keys and values in a user's puts."),
    (Count::ReadBytes, "revd_user_read_bytes_total", "Size of the responses to a user."),
    (Count::LeaseGrants, "revd_user_lease_grants_total", "Leases granted to a user."),
    (Count::Limited, "revd_user_limited_total", "Calls of a user that have reached a limit."),
];

pub(super) fn render(page: &mut Page, clients: &Clients, tenancy: Option<&Tenancy>) {
    let totals = clients.totals();
    for (count, name, help) in COUNTERS {
        page.head(name, help, "counter");
        for (user, counts) in &totals {
            page.line(format_args!(
                "{name}{{user=\"{}\"}} {}",
                escaped(user),
                counts[count as usize]
            ));
        }
    }
    let current = tenancy.and_then(Tenancy::current).unwrap_or_default();
    let help = "Whether the cluster's quota replaces `--quota-backend-bytes`.";
    page.gauge("revd_has_cluster_quota", help, u8::from(current.limits.cluster_bytes > 0));
    let parts = current.usage().flat_map(|(max, it)| [(it.bytes, max.bytes), (it.keys, max.keys)]);
    let ratios = parts.filter(|(_, max)| *max > 0).map(|(used, max)| used as f64 / max as f64);
    let help = "The used fraction of the fullest quota of a prefix.";
    page.gauge("revd_prefix_quota_used_ratio", help, ratios.fold(0.0, f64::max));
}
