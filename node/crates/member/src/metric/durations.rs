//! Latency histograms by operation and outcome.

use std::time::Duration;

use revd_replica::CommandType;

use super::{Family, Histogram, Value};

/// One operation per command kind, plus the two kinds of reads.
const OPERATION_COUNT: usize = CommandType::COUNT + 2;

/// The label value of each operation, using etcd's name where etcd has the operation. Commands come
/// first, in the order of [`CommandType`].
const NAMES: [&str; OPERATION_COUNT] = [
    "Put",
    "DeleteRange",
    "Txn",
    "Compaction",
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseExpire",
    "LeaseCheckpoint",
    "Alarm",
    "ClusterMemberAttrSet",
    "ClusterVersionSet",
    "ClusterMemberUpdate",
    "ClusterMemberChange",
    "Auth",
    "V2",
    "Follow",
    "MigrationState",
    "TokenKey",
    "Downgrade",
    "Noop",
    "Limits",
    "Range",
    "ReadonlyTxn",
];

/// The kind of a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestType {
    /// A write, which goes through the Raft log.
    Command(CommandType),
    /// A range read.
    Range,
    /// A read-only transaction.
    ReadOnlyTxn,
}

impl RequestType {
    const fn row(self) -> usize {
        match self {
            Self::Command(kind) => kind as usize,
            Self::Range => CommandType::COUNT,
            Self::ReadOnlyTxn => CommandType::COUNT + 1,
        }
    }
}

/// A histogram for failures, and one for successes.
type Outcomes<const FIRST: u64, const BOUNDS: usize> = [Histogram<FIRST, BOUNDS>; 2];

/// A member's latency histograms.
#[derive(Debug, Default)]
pub struct Durations {
    requests: [Outcomes<1_000_000, 14>; OPERATION_COUNT],
    applies: [Outcomes<100_000, 20>; CommandType::COUNT],
    ranges: Outcomes<100_000, 20>,
}

impl Durations {
    /// Records the total latency of a request, including all waiting.
    pub fn record_request(&self, operation: RequestType, success: bool, took: Duration) {
        self.record_row(operation.row(), success, took);
    }

    pub(crate) fn record_row(&self, row: usize, success: bool, took: Duration) {
        self.requests[row][usize::from(success)].record(took);
    }

    /// Records the time spent reading a range, excluding any waiting before the read.
    pub fn ranged(&self, success: bool, took: Duration) {
        self.ranges[usize::from(success)].record(took);
    }

    /// Records the time spent applying a batch of commands. They become visible together, so each
    /// is charged an equal share.
    pub(crate) fn applied(&self, commands: &[[u64; 2]], took: Duration) {
        let total = commands.iter().flatten().sum::<u64>();
        let Some(share) = (took.as_nanos() as u64).checked_div(total) else { return };
        for (histograms, counts) in self.applies.iter().zip(commands) {
            for (histogram, count) in histograms.iter().zip(counts).filter(|(_, count)| **count > 0)
            {
                histogram.add(share, *count);
            }
        }
    }

    pub(crate) fn families(&self) -> Vec<Family> {
        vec![
            Family {
                name: "etcd_server_request_duration_seconds",
                help: "Total request latency, including time spent waiting.",
                rows: rows(&self.requests, |name| format!("type=\"{name}\",")),
            },
            Family {
                name: "etcd_server_apply_duration_seconds",
                help: "Apply latency per command: a batch's apply time divided by its size.",
                rows: rows(&self.applies, |name| format!("version=\"v3\",op=\"{name}\",")),
            },
            Family {
                name: "etcd_server_range_duration_seconds",
                help: "Range read latency.",
                rows: rows(std::slice::from_ref(&self.ranges), |_| String::new()),
            },
        ]
    }
}

/// Returns the non-empty histograms with their labels. `operation_labels` formats the labels that
/// identify an operation.
fn rows<const FIRST: u64, const BOUNDS: usize>(
    all: &[Outcomes<FIRST, BOUNDS>],
    operation_labels: impl Fn(&str) -> String,
) -> Vec<(String, Value)> {
    let mut rows = Vec::new();
    for (outcomes, name) in all.iter().zip(NAMES) {
        for (histogram, success) in outcomes.iter().zip([false, true]) {
            let labels = format!("{}success=\"{success}\"", operation_labels(name));
            rows.extend(histogram.seconds().map(|value| (labels, value)));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_a_batch_share_its_time() {
        let durations = Durations::default();
        let mut commands = [[0; 2]; CommandType::COUNT];
        durations.applied(&commands, Duration::from_secs(1));
        commands[CommandType::Put as usize] = [1, 2];
        commands[CommandType::Compact as usize] = [0, 1];
        durations.applied(&commands, Duration::from_millis(4));
        durations.record_request(RequestType::Range, true, Duration::from_millis(3));
        let families = durations.families();
        let sums = |family: &Family| -> Vec<(String, u64, f64)> {
            let row = |(labels, value): &(String, Value)| {
                let Value::Histogram(buckets) = value else { panic!("a histogram") };
                (labels.clone(), buckets.counts.iter().sum(), buckets.sum)
            };
            family.rows.iter().map(row).collect()
        };
        let applied = |op: &str, success, count, sum| {
            (format!("version=\"v3\",op=\"{op}\",success=\"{success}\""), count, sum)
        };
        let expected = [
            applied("Put", false, 1, 0.001),
            applied("Put", true, 2, 0.002),
            applied("Compaction", true, 1, 0.001),
        ];
        assert_eq!(sums(&families[1]), expected);
        let labels = "type=\"Range\",success=\"true\"".to_owned();
        assert_eq!(sums(&families[0]), [(labels, 1, 0.003)]);
        assert!(families[2].rows.is_empty());
    }
}
