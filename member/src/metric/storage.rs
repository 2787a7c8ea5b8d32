//! The metrics of disk writes and of compaction's progress.

use super::{Counter, Family, Metric, Value};

#[derive(Debug, Default)]
pub(crate) struct StorageMeters {
    pub(crate) wal_entries: Counter,
    pub(crate) wal_padding: Counter,
    pub(crate) wal_zeros: Counter,
    pub(crate) commit_index: Counter,
    pub(crate) checkpoint: Counter,
    pub(crate) compaction: Counter,
    pub(crate) compaction_read: Counter,
    pub(crate) compaction_backlog: Counter,
}

impl StorageMeters {
    pub(crate) fn metrics(&self) -> [Metric; 2] {
        [
            Metric {
                name: "revd_compaction_backlog_revisions",
                help: "Compacted revisions whose records this member has not finished removing.",
                value: Value::Gauge(self.compaction_backlog.get() as i64),
            },
            Metric {
                name: "revd_compaction_read_bytes_total",
                help: "Bytes of records that compactions have examined, from disk or from memory.",
                value: Value::Counter(self.compaction_read.get()),
            },
        ]
    }

    pub(crate) fn family(&self) -> Family {
        let row = |(cause, bytes): (&str, &Counter)| {
            (format!("cause=\"{cause}\""), Value::Counter(bytes.get()))
        };
        let causes = [
            ("wal_entries", &self.wal_entries),
            ("wal_padding", &self.wal_padding),
            ("wal_zeros", &self.wal_zeros),
            ("commit_index", &self.commit_index),
            ("checkpoint", &self.checkpoint),
            ("compaction", &self.compaction),
        ];
        Family {
            name: "revd_disk_written_bytes_total",
            help: "Bytes written to the WAL and the database, without received snapshots.",
            rows: causes.map(row).into(),
        }
    }
}
