//! Reports the archive's state in log lines and metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_archive::{Event, Moment, Span, Status};
use revd_member::metric::{Metric, Value};
use revd_replica::journal::Journal;

/// The least time between two warnings of failures.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What the archive's threads have last reported. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ArchiveStatus(Arc<Mutex<State>>);

#[derive(Clone, Default)]
struct State {
    status: Status,
    failures: u64,
    gaps: u64,
    has_lost_thread: bool,
    warned_at: Option<Instant>,
    /// Whether a failure was logged, and its end was not.
    has_warned: bool,
}

impl State {
    /// Counts an event, and returns whether to log it.
    fn count(&mut self, event: &Event, now: Instant) -> bool {
        self.gaps += u64::from(matches!(event, Event::Gap(..) | Event::Lost(_)));
        let Event::Failed(_) = event else { return true };
        self.failures += 1;
        let is_due = self.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL);
        if is_due {
            (self.warned_at, self.has_warned) = (Some(now), true);
        }
        is_due
    }
}

impl ArchiveStatus {
    pub(super) fn record(&self, status: Status, mut events: Vec<Event>) {
        let mut state = self.0.lock();
        let has_recovered = !status.is_failing && std::mem::take(&mut state.has_warned);
        state.status = status;
        events.retain(|event| state.count(event, Instant::now()));
        // A log output can block, and a scrape must not.
        drop(state);
        if has_recovered {
            tracing::info!("the archive is no longer failing");
        }
        events.into_iter().for_each(log);
    }

    pub(super) fn record_lost_thread(&self, thread: &str, error: &str) {
        self.0.lock().has_lost_thread = true;
        tracing::error!(thread, error, "a thread of the archive has failed; restart the member");
    }

    pub(super) fn is_failing(&self) -> bool {
        let state = self.0.lock();
        state.status.is_failing || state.has_lost_thread
    }

    /// The lag comes from the journal, so that it rises while the store blocks the thread.
    pub(crate) fn metrics(&self, journal: &Journal) -> impl Iterator<Item = Metric> + use<> {
        let State { status, failures, gaps, .. } = self.0.lock().clone();
        let progress = journal.progress();
        let since = progress.pending_since.filter(|_| !progress.is_suspended);
        let counter = |name, help, count| Metric { name, help, value: Value::Counter(count) };
        let own = [
            gauge(
                "revd_archive_lag_seconds",
                "Age of the oldest change that this member does not know to be archived. A \
                 follower checks the archive every 20 s.",
                since.map_or(0, |since| super::unix_ms().saturating_sub(since) / 1000),
            ),
            gauge(
                "revd_archive_pending_bytes",
                "Approximate size of the changes that this member keeps for the archive.",
                progress.bytes,
            ),
            gauge(
                "revd_archive_writer",
                "Whether this member writes the archive.",
                status.is_writer.into(),
            ),
            gauge(
                "revd_archive_revision",
                "The newest revision that this member knows to be archived.",
                revision(status.end),
            ),
            gauge(
                "revd_archive_failing",
                "Whether this member's last attempt to use the archive has failed.",
                self.is_failing().into(),
            ),
            counter("revd_archive_failures_total", "Failed attempts to use the archive.", failures),
            counter(
                "revd_archive_gaps_total",
                "Gaps and losses of files that this member has found.",
                gaps,
            ),
            counter(
                "revd_archive_written_bytes_total",
                "Bytes that this member has written to the archive.",
                status.written_bytes,
            ),
        ];
        own.into_iter().chain(restorable(&status.spans.unwrap_or_default()))
    }
}

fn gauge(name: &'static str, help: &'static str, value: u64) -> Metric {
    Metric { name, help, value: Value::Gauge(value as i64) }
}

fn revision(moment: Option<Moment>) -> u64 {
    moment.map_or(0, |moment| moment.revision as u64)
}

fn restorable(spans: &[Span]) -> [Metric; 6] {
    let (first, last) = spans.last().map(|span| (span.first, span.last)).unzip();
    let seconds = |moment: Option<Moment>| moment.map_or(0, |it| it.time.unix_ms() / 1000);
    [
        gauge(
            "revd_archive_restorable_spans",
            "Restorable spans of the timeline. Two spans have a gap between them.",
            spans.len() as u64,
        ),
        gauge(
            "revd_archive_restorable_bytes",
            "Size of the files of all restorable spans.",
            spans.iter().map(|span| span.bytes).sum(),
        ),
        gauge(
            "revd_archive_restorable_first_revision",
            "First revision of the newest restorable span.",
            revision(first),
        ),
        gauge(
            "revd_archive_restorable_last_revision",
            "Last revision of the newest restorable span.",
            revision(last),
        ),
        gauge(
            "revd_archive_restorable_first_timestamp_seconds",
            "Start of the newest restorable span, in Unix time.",
            seconds(first),
        ),
        gauge(
            "revd_archive_restorable_last_timestamp_seconds",
            "End of the newest restorable span, in Unix time. It advances every minute while idle.",
            seconds(last),
        ),
    ]
}

fn log(event: Event) {
    match event {
        Event::Joined(timeline) => tracing::info!(timeline, "found this cluster in the archive"),
        Event::Started(timeline) => tracing::info!(timeline, "started a timeline in the archive"),
        Event::Left(timeline) => tracing::warn!(
            timeline,
            "the archive's timeline has changes that this cluster lacks; continuing in another one"
        ),
        Event::Gap(from, to) => tracing::warn!(
            %from,
            %to,
            "the archive has a gap, in which nothing can be restored; a new base follows"
        ),
        Event::Lost(timeline) => tracing::warn!(
            timeline,
            "files of the archive have disappeared, and a new base follows; unless --archive-url \
             was changed, check the mount, and that nothing else deletes there"
        ),
        Event::Base(Moment { revision, .. }, bytes) => {
            tracing::info!(revision, bytes, "wrote a base to the archive");
        }
        Event::Expired(files) => {
            tracing::info!(files, "deleted expired or merged files from the archive")
        }
        Event::Failed(error) => tracing::warn!(%error, "failed to use the archive; retrying"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failure_is_counted_and_one_per_minute_is_logged() {
        let (mut state, start) = (State::default(), Instant::now());
        let failure = Event::Failed(revd_archive::Error::Invalid(String::new()));
        let is_logged = |seconds| state.count(&failure, start + Duration::from_secs(seconds));
        assert_eq!([0, 4, 59, 60, 64].map(is_logged), [true, false, false, true, false]);
        assert!(state.count(&Event::Expired(1), start));
        assert_eq!(state.failures, 5);
    }
}
