//! Suppression of repeated log lines. A client that can cause a line can usually cause it repeatedly, and the
//! log often shares a disk with the data.
//!
//! Within a [`WINDOW`], each call site writes each distinct line once, and at most [`DISTINCT_LINES_MAX`] of
//! them. When the window ends, a summary reports how many lines were suppressed. Debug and trace lines are
//! exempt, because they were enabled explicitly. So are changes in the audit log.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

const LOGGER: &str = "broker::process::logging::repeats";

/// The period during which duplicates of a line are suppressed.
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of lines per call site and window.
const DISTINCT_LINES_MAX: usize = 100;

/// Recent lines by call site. The map is `None` while suppression is disabled.
#[derive(Debug, Default)]
pub(crate) struct RepeatFilter {
    callsites: Mutex<Option<HashMap<Identifier, CallsiteWindow>>>,
}

/// The current window of one call site.
#[derive(Debug)]
struct CallsiteWindow {
    started: Instant,
    /// Hashes of the lines that were written.
    written: Vec<u64>,
    suppressed: SuppressedLines,
}

/// A summary of the suppressed lines of one call site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SuppressedLines {
    pub level: Level,
    pub logger: &'static str,
    /// The message of the window's first line, without its fields.
    pub message: String,
    /// The number of suppressed lines.
    pub lines: u64,
}

impl RepeatFilter {
    /// Enables suppression. Until then, as during startup, every line is written.
    pub(crate) fn begin(&self) {
        self.lock().get_or_insert_default();
    }

    /// Disables suppression and returns the pending summaries.
    pub(crate) fn end(&self) -> Vec<SuppressedLines> {
        let callsites = self.lock().take().unwrap_or_default();
        callsites
            .into_values()
            .map(|window| window.suppressed)
            .filter(|suppressed| suppressed.lines > 0)
            .collect()
    }

    /// Removes the expired windows and returns their summaries.
    pub(crate) fn take_expired(&self, now: Instant) -> Vec<SuppressedLines> {
        let mut summaries = Vec::new();
        if let Some(callsites) = &mut *self.lock() {
            callsites.retain(|_, window| {
                let is_expired = now.saturating_duration_since(window.started) >= WINDOW;
                if is_expired && window.suppressed.lines > 0 {
                    summaries.push(window.suppressed.clone());
                }
                !is_expired
            });
        }
        summaries
    }

    /// Records the event and returns whether to write it.
    fn admits(&self, event: &Event<'_>, now: Instant) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO || metadata.target() == LOGGER || metadata.name() == crate::CHANGE
        {
            return true;
        }
        let mut callsites = self.lock();
        let Some(callsites) = &mut *callsites else { return true };
        let mut digest = EventDigest::default();
        event.record(&mut digest);
        let (hash, message) = (digest.hash.finish(), digest.message);
        let window = callsites.entry(metadata.callsite()).or_insert_with(|| CallsiteWindow {
            started: now,
            written: Vec::new(),
            suppressed: SuppressedLines {
                level: *metadata.level(),
                logger: metadata.target(),
                message,
                lines: 0,
            },
        });
        let is_written = window.written.len() < DISTINCT_LINES_MAX && !window.written.contains(&hash);
        match is_written {
            true => window.written.push(hash),
            false => window.suppressed.lines += 1,
        }
        is_written
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<HashMap<Identifier, CallsiteWindow>>> {
        self.callsites.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Logs one line for each summary.
pub(crate) fn report(suppressed: Vec<SuppressedLines>) {
    for SuppressedLines { level, logger, message, lines } in suppressed {
        let text = "suppressed repeated log lines";
        match level {
            Level::INFO => crate::info!(logger, lines, like = message, "{text}"),
            _ => crate::warn!(logger, lines, like = message, "{text}"),
        }
    }
}

/// The subscriber layer that drops repeated events.
pub(crate) struct SuppressionLayer(pub Arc<RepeatFilter>);

impl<S: Subscriber> Layer<S> for SuppressionLayer {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        self.0.admits(event, Instant::now())
    }
}

/// An event's message, and a hash of all its fields.
#[derive(Default)]
struct EventDigest {
    message: String,
    hash: DefaultHasher,
}

impl Visit for EventDigest {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        field.name().hash(&mut self.hash);
        // Writes to a hasher or a string cannot fail.
        let _ = write!(HashWriter(&mut self.hash), "{value:?}");
        if field.name() == "message" {
            let _ = write!(self.message, "{value:?}");
        }
    }
}

/// Adapts a hasher to `fmt::Write`.
struct HashWriter<'a>(&'a mut DefaultHasher);

impl Write for HashWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedOutput(Arc<Mutex<Vec<u8>>>);

    impl io::Write for CapturedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl CapturedOutput {
        fn take_line_count(&self) -> usize {
            String::from_utf8(std::mem::take(&mut *self.0.lock().unwrap())).unwrap().lines().count()
        }
    }

    #[test]
    fn a_line_that_repeats_is_written_once_and_then_counted() {
        let (repeats, written) = (Arc::new(RepeatFilter::default()), CapturedOutput::default());
        let writer = written.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        let log_rejection = |partition: usize| tracing::warn!(partition, "refused");
        tracing::subscriber::with_default(subscriber.with(SuppressionLayer(Arc::clone(&repeats))), || {
            (0..3).for_each(|_| log_rejection(1));
            assert_eq!(written.take_line_count(), 3, "nothing is suppressed before begin");
            repeats.begin();
            (0..1000).for_each(|_| log_rejection(1));
            assert_eq!(written.take_line_count(), 1);
            (0..1000).for_each(log_rejection);
            assert_eq!(written.take_line_count(), DISTINCT_LINES_MAX - 1, "distinct lines, up to a limit");
            tracing::warn!("another place in the code");
            assert_eq!(written.take_line_count(), 1);
            (0..1000).for_each(|_| crate::audit_change!(status = 200, "changed"));
            assert_eq!(written.take_line_count(), 1000);

            let now = Instant::now();
            assert_eq!(repeats.take_expired(now), []);
            let suppressed = repeats.take_expired(now + WINDOW);
            let expected = SuppressedLines {
                level: Level::WARN,
                logger: module_path!(),
                message: "refused".to_owned(),
                lines: 2000 - DISTINCT_LINES_MAX as u64,
            };
            assert_eq!(suppressed, [expected]);
            report(suppressed);
            log_rejection(1);
            assert_eq!(written.take_line_count(), 2, "the summary, and the first line of a new window");
            log_rejection(1);
            assert_eq!(repeats.end().len(), 1);
            log_rejection(1);
            assert_eq!(written.take_line_count(), 1, "nothing is suppressed after end");
        });
    }
}
