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
const TEXTS_MAX: usize = 100;

/// Recent lines by call site. The map is `None` while suppression is disabled.
#[derive(Debug, Default)]
pub struct Repeats {
    places: Mutex<Option<HashMap<Identifier, Place>>>,
}

/// The current window of one call site.
#[derive(Debug)]
struct Place {
    since: Instant,
    /// Hashes of the lines that were written.
    written: Vec<u64>,
    left_out: LeftOut,
}

/// A summary of the suppressed lines of one call site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    pub level: Level,
    pub logger: &'static str,
    /// The message of the window's first line, without its fields.
    pub message: String,
    /// The number of suppressed lines.
    pub lines: u64,
}

impl Repeats {
    /// Enables suppression. Until then, as during startup, every line is written.
    pub fn begin(&self) {
        self.lock().get_or_insert_default();
    }

    /// Disables suppression and returns the pending summaries.
    pub fn end(&self) -> Vec<LeftOut> {
        let places = self.lock().take().unwrap_or_default();
        places.into_values().map(|place| place.left_out).filter(|left_out| left_out.lines > 0).collect()
    }

    /// Removes the expired windows and returns their summaries.
    pub fn take(&self, now: Instant) -> Vec<LeftOut> {
        let mut told = Vec::new();
        if let Some(places) = &mut *self.lock() {
            places.retain(|_, place| {
                let is_over = now.saturating_duration_since(place.since) >= WINDOW;
                if is_over && place.left_out.lines > 0 {
                    told.push(place.left_out.clone());
                }
                !is_over
            });
        }
        told
    }

    /// Records the event and returns whether to write it.
    fn admits(&self, event: &Event<'_>, now: Instant) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO || metadata.target() == LOGGER || metadata.name() == crate::CHANGE
        {
            return true;
        }
        let mut places = self.lock();
        let Some(places) = &mut *places else { return true };
        let mut text = Text::default();
        event.record(&mut text);
        let (hash, message) = (text.hash.finish(), text.message);
        let place = places.entry(metadata.callsite()).or_insert_with(|| Place {
            since: now,
            written: Vec::new(),
            left_out: LeftOut { level: *metadata.level(), logger: metadata.target(), message, lines: 0 },
        });
        let is_written = place.written.len() < TEXTS_MAX && !place.written.contains(&hash);
        match is_written {
            true => place.written.push(hash),
            false => place.left_out.lines += 1,
        }
        is_written
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<HashMap<Identifier, Place>>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Logs one line for each summary.
pub fn tell(left_out: Vec<LeftOut>) {
    for LeftOut { level, logger, message, lines } in left_out {
        let text = "suppressed repeated log lines";
        match level {
            Level::INFO => crate::info!(logger, lines, like = message, "{text}"),
            _ => crate::warn!(logger, lines, like = message, "{text}"),
        }
    }
}

/// The subscriber layer that drops repeated events.
pub struct LeaveOut(pub Arc<Repeats>);

impl<S: Subscriber> Layer<S> for LeaveOut {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        self.0.admits(event, Instant::now())
    }
}

/// An event's message, and a hash of all its fields.
#[derive(Default)]
struct Text {
    message: String,
    hash: DefaultHasher,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        field.name().hash(&mut self.hash);
        // Writes to a hasher or a string cannot fail.
        let _ = write!(Hashed(&mut self.hash), "{value:?}");
        if field.name() == "message" {
            let _ = write!(self.message, "{value:?}");
        }
    }
}

/// Adapts a hasher to `fmt::Write`.
struct Hashed<'a>(&'a mut DefaultHasher);

impl Write for Hashed<'_> {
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
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Written {
        fn take(&self) -> usize {
            String::from_utf8(std::mem::take(&mut *self.0.lock().unwrap())).unwrap().lines().count()
        }
    }

    #[test]
    fn a_line_that_repeats_is_written_once_and_then_counted() {
        let (repeats, written) = (Arc::new(Repeats::default()), Written::default());
        let to = written.clone();
        let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(move || to.clone()).finish();
        let refuse = |partition: usize| tracing::warn!(partition, "refused");
        tracing::subscriber::with_default(lines.with(LeaveOut(Arc::clone(&repeats))), || {
            (0..3).for_each(|_| refuse(1));
            assert_eq!(written.take(), 3, "nothing is suppressed before begin");
            repeats.begin();
            (0..1000).for_each(|_| refuse(1));
            assert_eq!(written.take(), 1);
            (0..1000).for_each(refuse);
            assert_eq!(written.take(), TEXTS_MAX - 1, "distinct lines, up to a limit");
            tracing::warn!("another place in the code");
            assert_eq!(written.take(), 1);
            (0..1000).for_each(|_| crate::audit_change!(status = 200, "changed"));
            assert_eq!(written.take(), 1000);

            let now = Instant::now();
            assert_eq!(repeats.take(now), []);
            let left_out = repeats.take(now + WINDOW);
            let expected = LeftOut {
                level: Level::WARN,
                logger: module_path!(),
                message: "refused".to_owned(),
                lines: 2000 - TEXTS_MAX as u64,
            };
            assert_eq!(left_out, [expected]);
            tell(left_out);
            refuse(1);
            assert_eq!(written.take(), 2, "the summary, and the first line of a new window");
            refuse(1);
            assert_eq!(repeats.end().len(), 1);
            refuse(1);
            assert_eq!(written.take(), 1, "nothing is suppressed after end");
        });
    }
}
