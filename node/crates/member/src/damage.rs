//! Describes the damage in a member's files to operators.

use revd_mvcc::internal::DamageReport;
use revd_replica::{FORCE_AS_LAST_RESORT, RESTORE_OR_SALVAGE};

use crate::Handle;

/// The most bytes of a key that a description has.
const KEY_BYTES_MAX: usize = 256;

impl Handle {
    /// If the member cannot read all of its data, says what is affected and, after `; remedy: `,
    /// what to do. Only a `detailed` text names keys and files.
    #[must_use]
    pub fn damage(&self, detailed: bool) -> Option<String> {
        let report = self.shared.cluster.read().damage.clone()?;
        Some(describe(&report, self.members().len(), detailed))
    }
}

/// The prefix and the separator must stay, because `revctl doctor` of any release reads them.
pub(crate) fn describe(report: &DamageReport, members: usize, detailed: bool) -> String {
    let mut text = format!(
        "revd: damaged data: snapshots fail, and so do reads of {}",
        match report.key_count {
            0 => "some history or metadata".to_owned(),
            1 => "1 key".to_owned(),
            count => format!("{count} keys"),
        }
    );
    if detailed {
        for key in &report.keys {
            text += &format!(" \"{}\"", key[..key.len().min(KEY_BYTES_MAX)].escape_ascii());
        }
        let more = if report.key_count > report.keys.len() as u64 { " ..." } else { "" };
        text += &format!("{more} ({})", report.cause);
    }
    let cure = match report.key_count {
        0 => "compact the history",
        _ => "overwrite or delete these keys, and then compact the history",
    };
    let last_resort = match members {
        1 => RESTORE_OR_SALVAGE.to_owned(),
        _ => format!(
            "remove it and add it again with an empty data directory, which needs a quorum. \
             {FORCE_AS_LAST_RESORT}"
        ),
    };
    let restart = if report.is_in_values { "" } else { " Until then the member cannot restart." };
    let remedy = format!("{cure}.{restart} If the damage stays, {last_resort}");
    let automatic = "it recovers by itself once the intact members have a quorum; otherwise ";
    format!(
        "{text}; remedy: check the member's disk; {}{remedy}",
        if members > 2 { automatic } else { "" }
    )
}
