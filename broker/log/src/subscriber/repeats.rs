//! Lines that repeat are counted instead of written. Whoever can cause a line can mostly cause it again and again, and the log often lies on the disk that
//! has the data.
//!
//! Of each place in the code that logs, a [`WINDOW`] has each text once and at most [`TEXTS_MAX`] different ones. When it is over, one line says how many were left
//! out. Debug and trace lines are written as they come: somebody has asked for them. So are the changes in the audit log.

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

/// For so long a line is not written again.
const WINDOW: Duration = Duration::from_secs(60);
/// Lines of one place in the code that are written in a window.
const TEXTS_MAX: usize = 100;

/// The lines of late, by the place in the code that they come from; none as long as all are written.
#[derive(Debug, Default)]
pub struct Repeats {
    places: Mutex<Option<HashMap<Identifier, Place>>>,
}

/// What one place in the code has logged in its window.
#[derive(Debug)]
struct Place {
    since: Instant,
    /// Hashes of the texts that were written.
    written: Vec<u64>,
    left_out: LeftOut,
}

/// Lines that were counted instead of written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    /// How grave they are.
    pub level: Level,
    /// The module that they come from.
    pub logger: &'static str,
    /// What they say, without their fields.
    pub message: String,
    /// How many.
    pub lines: u64,
}

impl Repeats {
    /// Counts from now on; until then, as when a broker starts and says what it finds, every line is written.
    pub fn begin(&self) {
        self.lock().get_or_insert_default();
    }

    /// Writes every line again. What is left to be said is returned.
    pub fn end(&self) -> Vec<LeftOut> {
        let places = self.lock().take().unwrap_or_default();
        places.into_values().map(|place| place.left_out).filter(|left_out| left_out.lines > 0).collect()
    }

    /// What was left out in the windows that are over.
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

    /// Whether the line is to be written.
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

/// Writes what was left out.
pub fn tell(left_out: Vec<LeftOut>) {
    for LeftOut { level, logger, message, lines } in left_out {
        let text = "suppressed repeated log lines";
        match level {
            Level::INFO => crate::info!(logger, lines, like = message, "{text}"),
            _ => crate::warn!(logger, lines, like = message, "{text}"),
        }
    }
}

/// Has a subscriber leave lines out.
pub struct LeaveOut(pub Arc<Repeats>);

impl<S: Subscriber> Layer<S> for LeaveOut {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        self.0.admits(event, Instant::now())
    }
}

/// What an event says: its message, and a hash of all that it says.
#[derive(Default)]
struct Text {
    message: String,
    hash: DefaultHasher,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        field.name().hash(&mut self.hash);
        // Neither a hash nor a string fails to take text.
        let _ = write!(Hashed(&mut self.hash), "{value:?}");
        if field.name() == "message" {
            let _ = write!(self.message, "{value:?}");
        }
    }
}

/// Takes text into a hash.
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
            assert_eq!(written.take(), 3, "before it begins all are written");
            repeats.begin();
            (0..1000).for_each(|_| refuse(1));
            assert_eq!(written.take(), 1);
            (0..1000).for_each(refuse);
            assert_eq!(written.take(), TEXTS_MAX - 1, "different ones, up to a limit");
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
            assert_eq!(written.take(), 2, "what was left out, and the line anew");
            refuse(1);
            assert_eq!(repeats.end().len(), 1);
            refuse(1);
            assert_eq!(written.take(), 1, "in the end all are written again");
        });
    }
}
