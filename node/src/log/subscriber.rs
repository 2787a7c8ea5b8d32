//! The `tracing-subscriber` layer that filters, samples and writes log lines.

use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};

use tracing::callsite::Identifier;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::encode::{self, Fields};
use super::journal::Journal;
use super::queue::{Line, Queue};
use super::sampling::Sampler;
use super::{FATAL, Format, Level, Settings};

/// A `tracing-subscriber` layer that writes each event to a sink as one line.
///
/// The logging thread writes the line itself, under a lock, so a blocked sink blocks that thread,
/// as in etcd. If a write fails, only that line is lost.
#[derive(Debug)]
pub struct Log<W> {
    format: Format,
    pub(super) level: Arc<Mutex<Level>>,
    sampler: Mutex<Sampler<Identifier>>,
    destination: Arc<Mutex<Destination<W>>>,
    queue: Option<Arc<Queue>>,
}

#[derive(Debug)]
struct Destination<W> {
    sink: W,
    journal: Option<Journal>,
}

impl<W: Write> Destination<W> {
    fn write(&mut self, Line { level, caller, text }: &Line) {
        // There is nowhere to report a failure to write a log line.
        drop(self.sink.write_all(text));
        if let Some(journal) = &self.journal
            && journal.send(*level, caller, text).is_err()
        {
            // systemd forwards a service's stderr to the journal once journald runs again.
            drop(std::io::stderr().write_all(text));
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<W: Write + Send + 'static> Log<W> {
    /// Creates a layer that writes to `sink`.
    pub fn new(settings: Settings, sink: W) -> Log<W> {
        let destination = Arc::new(Mutex::new(Destination { sink, journal: None }));
        let (format, level) = (settings.format, Arc::new(Mutex::new(settings.level)));
        Log { format, level, sampler: Mutex::new(Sampler::new()), destination, queue: None }
    }

    /// Also sends the lines to the systemd journal.
    pub(crate) fn with_journal(self, journal: Option<Journal>) -> Log<W> {
        lock(&self.destination).journal = journal;
        self
    }

    /// Writes all further lines on a thread of their own.
    pub(super) fn start_queue(&mut self) -> std::io::Result<Arc<Queue>> {
        let destination = Arc::clone(&self.destination);
        let queue = Queue::start(move |line| lock(&destination).write(line))?;
        Ok(Arc::clone(self.queue.insert(queue)))
    }

    fn is_enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_own = metadata.target() == FATAL || is_revd(metadata.target());
        let threshold = (*lock(&self.level)).max(if is_own { Level::Debug } else { Level::Warn });
        metadata.is_event()
            && *metadata.level() <= tracing::Level::DEBUG
            && (level(metadata) >= threshold || is_audit(metadata))
    }
}

/// Recognizes audit events by their fields: the message is not known yet when the level is checked.
fn is_audit(metadata: &Metadata<'_>) -> bool {
    let has = |name: &&str| metadata.fields().field(name).is_some();
    is_revd(metadata.target()) && ["user", "method", "subject", "outcome"].iter().all(has)
}

/// Whether the sampler may drop an event. The only audit events that it may drop are denials
/// without a `count`, because nothing else limits their rate.
fn is_sampled(metadata: &Metadata<'_>, fields: &Fields) -> bool {
    !is_audit(metadata) || (fields.is_denial && metadata.fields().field("count").is_none())
}

fn is_revd(target: &str) -> bool {
    // The names of all revd crates have this prefix.
    target.starts_with("revd")
}

fn level(metadata: &Metadata<'_>) -> Level {
    match *metadata.level() {
        tracing::Level::ERROR if metadata.target() == FATAL => Level::Fatal,
        tracing::Level::ERROR => Level::Error,
        tracing::Level::WARN => Level::Warn,
        tracing::Level::INFO => Level::Info,
        _ => Level::Debug,
    }
}

/// The source location of an event, as `dir/file.rs:line`. A `src` directory is skipped.
fn caller(metadata: &Metadata<'_>) -> String {
    let parts: Vec<&str> = metadata
        .file()
        .unwrap_or("unknown")
        .split(['/', '\\'])
        .filter(|part| *part != "src")
        .collect();
    let name = parts[parts.len().saturating_sub(2)..].join("/");
    format!("{name}:{}", metadata.line().unwrap_or(0))
}

impl<S: Subscriber, W: Write + Send + 'static> Layer<S> for Log<W> {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.is_enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.is_enabled(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match *lock(&self.level) {
            Level::Debug => LevelFilter::DEBUG,
            // Audit lines are written at every level.
            _ => LevelFilter::INFO,
        })
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let fields = Fields::of(event);
        let (format, level, caller) = (self.format, level(metadata), caller(metadata));
        if is_sampled(metadata, &fields)
            && !lock(&self.sampler).admits(metadata.callsite(), Instant::now())
        {
            return;
        }
        let text = encode::line(format, level, SystemTime::now(), &caller, &fields);
        let line = Line { level, caller, text };
        match &self.queue {
            Some(queue) => queue.push(line),
            None => lock(&self.destination).write(&line),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{list, took};
    use super::*;
    use std::time::Duration;
    use tracing_subscriber::layer::SubscriberExt;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn logged(settings: Settings, events: impl FnOnce()) -> String {
        let sink = Sink::default();
        let log = tracing_subscriber::registry().with(Log::new(settings, sink.clone()));
        tracing::subscriber::with_default(log, events);
        let bytes = sink.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn json_keys_are_in_etcds_order() {
        let text = logged(Settings::default(), || {
            tracing::info!(
                "data-dir" = "d",
                count = 3,
                rate = 0.5,
                on = true,
                shown = %"x",
                took = took(Duration::from_micros(1500)),
                urls = list(["a", "b"]).as_slice(),
                "opened {}",
                "db"
            );
        });
        let mut line: serde_json::Value = serde_json::from_str(&text).unwrap();
        let keys: Vec<String> = line.as_object().unwrap().keys().cloned().collect();
        let expected = "level ts caller msg data-dir count rate on shown took urls";
        assert_eq!(keys.join(" "), expected);
        assert_eq!(
            line["caller"].take().as_str().unwrap().split(':').next(),
            Some("log/subscriber.rs")
        );
        let rest = text.split_once("\"msg\":").unwrap().1;
        assert_eq!(
            rest,
            "\"opened db\",\"data-dir\":\"d\",\"count\":3,\"rate\":0.5,\"on\":true,\
             \"shown\":\"x\",\"took\":\"1.5ms\",\"urls\":[\"a\",\"b\"]}\n"
        );
        assert!(text.starts_with("{\"level\":\"info\",\"ts\":\"20"), "{text}");
    }

    #[test]
    fn a_line_with_the_id_of_another_member_has_its_name() {
        revd_server::member::names::record(0xabc, "m\"1");
        let text = logged(Settings::default(), || {
            tracing::info!(
                "local-member-id" = "abc",
                "remote-peer-id" = %format_args!("{:x}", 0xabc),
                "remote-peer-cluster-id" = "abc",
                "learner-member-id" = "abd",
                "m"
            );
        });
        let expected = concat!(
            r#""local-member-id":"abc","remote-peer-id":"abc","remote-peer-cluster-id":"abc","#,
            r#""learner-member-id":"abd","remote-peer-name":"m\"1"}"#
        );
        assert!(text.trim_end().ends_with(expected), "{text}");
    }

    #[test]
    fn a_console_line_has_columns() {
        let settings = Settings { format: Format::Console, ..Settings::default() };
        let text = logged(settings, || tracing::warn!(a = 1, "two\nlines"));
        let columns: Vec<&str> = text.trim_end().split('\t').collect();
        assert_eq!(columns.len(), 5, "{text}");
        assert_eq!(columns[1], "warn");
        assert_eq!(&columns[3..], ["two\\nlines", "{\"a\":1}"]);
    }

    #[test]
    fn lines_below_the_configured_level_are_dropped() {
        let events = || {
            tracing::trace!("t");
            tracing::debug!("d");
            tracing::info!("i");
            tracing::warn!("w");
            tracing::error!("e");
            crate::log::fatal!(error = "x", "f");
        };
        for (level, lines) in
            [(Level::Debug, 5), (Level::Info, 4), (Level::Error, 2), (Level::Fatal, 1)]
        {
            let text = logged(Settings { level, ..Settings::default() }, events);
            assert_eq!(text.lines().count(), lines, "{level:?}: {text}");
        }
    }

    #[test]
    fn audit_lines_bypass_the_level_and_the_sampler() {
        let (user, method, subject) = ("ada", "RoleAdd", "r");
        let text = logged(Settings { level: Level::Fatal, ..Settings::default() }, || {
            for _ in 0..500 {
                tracing::info!(user, method, subject, outcome = "done", "audit");
                tracing::warn!(user, method, subject, outcome = "refused", count = 2, "audit");
                tracing::info!(user, method, "other");
            }
        });
        let count = |part: &str| text.matches(part).count();
        assert_eq!((count("\"done\""), count("\"count\":2"), count("other")), (500, 500, 0));
    }

    #[test]
    fn long_fields_and_messages_are_truncated() {
        let long = "x".repeat(100_000);
        let text = logged(Settings::default(), || {
            tracing::warn!(a = long, b = %long, c = list([&long]).as_slice(), "{long}");
        });
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        for name in ["msg", "a", "b"] {
            assert_eq!(line[name], format!("{}...(100000 bytes)", &long[..4096]), "{name}");
        }
        assert!(line["c"].as_str().unwrap().ends_with("x...(100004 bytes)"));
    }

    #[test]
    fn passwords_in_urls_are_hidden_in_every_kind_of_field() {
        let url = "http://ada:s3cret@a:1";
        let text = logged(Settings::default(), || {
            tracing::warn!(a = url, b = ?url, c = list([url]).as_slice(), "no {url}");
        });
        assert_eq!(text.matches("http://ada:***@a:1").count(), 4, "{text}");
    }

    #[test]
    fn fatal_lines_have_the_level_fatal() {
        let text = logged(Settings::default(), || crate::log::fatal!(error = "x", "end"));
        assert!(text.starts_with("{\"level\":\"fatal\""), "{text}");
    }

    #[test]
    fn other_crates_are_logged_at_warn_and_above() {
        let text = logged(Settings { level: Level::Debug, ..Settings::default() }, || {
            tracing::info!(target: "h2::codec", "frame");
            tracing::warn!(target: "h2::codec", "trouble");
        });
        assert_eq!(text.lines().count(), 1, "{text}");
    }

    #[test]
    fn bytes_that_are_not_json_become_a_string() {
        let text = logged(Settings::default(), || {
            tracing::info!(raw = b"\"},{\"level\":\"x".as_slice(), "m");
        });
        assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}");
    }
}
