//! The metrics of disk reads and writes, and of compaction's progress.

use revd_mvcc::store::btree::ColdReads;

use super::{Counter, Family, Metric, Value};

#[derive(Debug, Default)]
pub(crate) struct StorageMeters {
    pub(crate) wal_padding: Counter,
    pub(crate) wal_zeros: Counter,
    pub(crate) commit_index: Counter,
    pub(crate) checkpoint: Counter,
    pub(crate) compaction: Counter,
    pub(crate) compaction_read: Counter,
    pub(crate) compaction_backlog: Counter,
    pub(crate) cold_applies: Counter,
    pub(crate) damaged_reads: Counter,
    pub(crate) is_damaged: Counter,
}

impl StorageMeters {
    pub(crate) fn metrics(&self, cold: ColdReads) -> [Metric; 7] {
        [
            Metric {
                name: "revd_cold_reads_total",
                help: "Reads of the database that missed the page cache, including readahead.",
                value: Value::Counter(cold.requests),
            },
            Metric {
                name: "revd_cold_read_bytes_total",
                help: "Bytes of the reads in revd_cold_reads_total.",
                value: Value::Counter(cold.bytes),
            },
            Metric {
                name: "revd_cold_applies_total",
                help: "Committed entries that waited for a read from disk, delaying later ones.",
                value: Value::Counter(self.cold_applies.get()),
            },
            Metric {
                name: "revd_damaged_pages_total",
                help: "Damaged parts of this member's files that were found, even if repaired.",
                value: Value::Counter(self.damaged_reads.get()),
            },
            Metric {
                name: "revd_data_damaged",
                help: "1 while this member cannot read data that reads or snapshots need.",
                value: Value::Gauge(self.is_damaged.get() as i64),
            },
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

    pub(crate) fn family(&self, wal_entries: &Counter) -> Family {
        let row = |(cause, bytes): (&str, &Counter)| {
            (format!("cause=\"{cause}\""), Value::Counter(bytes.get()))
        };
        let causes = [
            ("wal_entries", wal_entries),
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
