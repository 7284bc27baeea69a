//! The `tracing` subscriber, which writes one structured line per event to standard error. Log levels can be
//! changed at run time.
//!
//! A logger is named like a module path (`broker::net`). `root` covers everything without a more specific
//! logger. As in Kafka, level changes do not survive a restart.
//!
//! - `repeats`: suppresses and counts repeated lines;
//! - `aliases`: former logger names;
//! - `fields`: escaping, so that no value can end its line or control a terminal.

mod aliases;
mod fields;
mod repeats;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use protocol_text::escape::EscapingWriter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use fields::EscapedFields;
use repeats::{LeaveOut, Repeats};

const LOGGER: &str = "broker::process::logging";

/// The logger that provides the default level.
pub const ROOT: &str = "root";

/// The crates whose modules have loggers.
const CRATES: [&str; 6] = ["broker", "coord", "glommio", "protocol", "storage", "tracing"];

/// Kafka's level names with their `tracing` equivalents. `tracing` has no level above error.
const LEVELS: [(&str, &str); 6] = [
    ("DEBUG", "debug"),
    ("ERROR", "error"),
    ("FATAL", "error"),
    ("INFO", "info"),
    ("TRACE", "trace"),
    ("WARN", "warn"),
];

/// The process-wide logging state.
static LOGGING: OnceLock<Logging> = OnceLock::new();

struct Logging {
    levels: Mutex<Levels>,
    repeats: Arc<Repeats>,
    reload: Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>,
}

fn parse(directives: &str) -> Result<EnvFilter, String> {
    EnvFilter::try_new(aliases::resolved(directives)).map_err(|error| {
        format!("invalid log filter {:?} ({error}); expected a level such as info, or a list such as info,broker::net=debug", directives)
    })
}

/// Checks a filter without using it.
pub fn check_filter(directives: &str) -> Result<(), String> {
    parse(directives).map(drop)
}

/// Installs the global subscriber. Fails if the filter is invalid.
pub fn start(directives: &str, is_json: bool) -> Result<(), String> {
    let filter = parse(directives)?;
    // journald adds the time itself.
    let under_journald = std::env::var_os("JOURNAL_STREAM").is_some();
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let repeats = Arc::new(Repeats::default());
    macro_rules! install {
        ($builder:expr) => {{
            let builder = $builder.with_filter_reloading();
            let handle = builder.reload_handle();
            let subscriber = builder.finish().with(LeaveOut(Arc::clone(&repeats)));
            subscriber.try_init().map_err(|error| error.to_string())?;
            Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string()))
        }};
    }
    let reload: Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync> = match is_json {
        true => {
            install!(builder.json().flatten_event(true).with_writer(|| EscapingWriter(std::io::stderr())))
        }
        false if under_journald => {
            install!(builder.fmt_fields(EscapedFields).with_ansi(false).without_time())
        }
        false => install!(builder.fmt_fields(EscapedFields).with_ansi(std::io::stderr().is_terminal())),
    };
    let levels = Mutex::new(Levels::new(directives));
    // Cannot fail: a second call would already have failed to install its subscriber.
    let _ = LOGGING.set(Logging { levels, repeats, reload });
    Ok(())
}

/// While it is active, repeated log lines are counted instead of written.
pub struct Suppression(&'static Repeats);

impl Suppression {
    /// Starts to suppress repeated lines; `None` if logging has not been set up.
    pub fn start() -> Option<Suppression> {
        let repeats = &LOGGING.get()?.repeats;
        repeats.begin();
        Some(Suppression(repeats))
    }

    /// Logs the counts of the windows that have ended. Call it about once a second.
    pub fn report(&self) {
        repeats::tell(self.0.take(Instant::now()));
    }

    /// Logs the remaining counts. Afterwards every line is written.
    pub fn stop(self) {
        repeats::tell(self.0.end());
    }
}

/// Returns `root` and every logger with an explicit level, using Kafka's level names.
pub fn levels() -> BTreeMap<String, &'static str> {
    LOGGING.get().map(|logging| lock(&logging.levels).all()).unwrap_or_default()
}

/// A change of one logger's level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LevelChange {
    pub logger: String,
    /// Kafka's name of the level; `None` restores the configured level.
    pub level: Option<String>,
}

/// Why a level was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LevelError {
    /// No logger can have this name.
    #[error("Logger {0} does not exist!")]
    UnknownLogger(String),
    #[error(
        "Cannot set the log level of {logger} to {level} as it is not a supported log level. Valid log levels are {}",
        LEVELS.map(|(name, _)| name).join(", ")
    )]
    UnknownLevel {
        logger: String,
        level: String,
    },
    /// Loggers without an explicit level need the root level.
    #[error("Removing the log level of the root logger is not allowed")]
    RootRemoved,
    /// The new filter could not be installed.
    #[error("cannot change the log levels: {0}")]
    Fixed(String),
}

/// Applies level changes atomically, or only validates them.
pub fn change(changes: &[LevelChange], validate_only: bool) -> Result<(), LevelError> {
    let mut changed = BTreeMap::new();
    for change in changes {
        changed.insert(change.logger.clone(), check(change)?);
    }
    let Some(logging) = LOGGING.get().filter(|_| !validate_only) else { return Ok(()) };
    let mut levels = lock(&logging.levels);
    let mut wanted = levels.clone();
    wanted.set(changed);
    let fixed = |error: String| LevelError::Fixed(error);
    let filter =
        EnvFilter::try_new(aliases::resolved(&wanted.filter())).map_err(|error| fixed(error.to_string()))?;
    (logging.reload)(filter).map_err(fixed)?;
    crate::info!(filter = wanted.filter(), "log levels changed");
    *levels = wanted;
    Ok(())
}

fn check(change: &LevelChange) -> Result<Option<&'static str>, LevelError> {
    let logger = &change.logger;
    let of_crate = logger.split("::").next().unwrap_or_default();
    let is_path = logger.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':');
    if logger != ROOT && !(is_path && CRATES.contains(&of_crate)) {
        return Err(LevelError::UnknownLogger(logger.clone()));
    }
    match &change.level {
        None if logger == ROOT => Err(LevelError::RootRemoved),
        None => Ok(None),
        Some(level) => {
            let known = LEVELS.iter().find(|(name, _)| name == level);
            known
                .map(|(_, ours)| Some(*ours))
                .ok_or_else(|| LevelError::UnknownLevel { logger: logger.clone(), level: level.clone() })
        }
    }
}

fn lock(levels: &Mutex<Levels>) -> std::sync::MutexGuard<'_, Levels> {
    levels.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The configured filter and its run-time overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Levels {
    settings: String,
    changed: BTreeMap<String, &'static str>,
}

impl Levels {
    fn new(settings: &str) -> Self {
        Levels { settings: settings.to_owned(), changed: BTreeMap::new() }
    }

    fn set(&mut self, changes: BTreeMap<String, Option<&'static str>>) {
        for (logger, level) in changes {
            match level {
                Some(level) => self.changed.insert(logger, level),
                None => self.changed.remove(&logger),
            };
        }
    }

    /// Later directives override earlier ones for the same target.
    fn filter(&self) -> String {
        let mut filter = self.settings.clone();
        for (logger, level) in &self.changed {
            filter.push(',');
            if logger != ROOT {
                filter.push_str(logger);
                filter.push('=');
            }
            filter.push_str(level);
        }
        filter
    }

    fn all(&self) -> BTreeMap<String, &'static str> {
        let mut all = BTreeMap::from([(ROOT.to_owned(), "ERROR")]);
        for directive in self.filter().split(',').filter(|directive| !directive.is_empty()) {
            let (logger, level) = directive.split_once('=').unwrap_or((ROOT, directive));
            let known = LEVELS.iter().find(|(_, ours)| ours.eq_ignore_ascii_case(level));
            if let Some((name, _)) = known {
                all.insert(logger.to_owned(), name);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change_of(logger: &str, level: Option<&str>) -> LevelChange {
        LevelChange { logger: logger.to_owned(), level: level.map(str::to_owned) }
    }

    #[test]
    fn changed_levels_beat_the_settings_until_they_are_removed() {
        let mut levels = Levels::new("info,broker::net=debug");
        let names = |levels: &Levels| {
            levels.all().into_iter().map(|(logger, level)| format!("{logger}={level}")).collect::<Vec<_>>()
        };
        assert_eq!(names(&levels), ["broker::net=DEBUG", "root=INFO"]);
        levels.set(BTreeMap::from([(ROOT.to_owned(), Some("warn")), ("storage".to_owned(), Some("trace"))]));
        assert_eq!(levels.filter(), "info,broker::net=debug,warn,storage=trace");
        assert_eq!(names(&levels), ["broker::net=DEBUG", "root=WARN", "storage=TRACE"]);
        assert!(EnvFilter::try_new(levels.filter()).is_ok());
        levels.set(BTreeMap::from([("storage".to_owned(), None)]));
        assert_eq!(names(&levels), ["broker::net=DEBUG", "root=WARN"]);
    }

    #[test]
    fn unknown_loggers_and_levels_are_refused_in_kafkas_words() {
        let refusal = |logger, level| check(&change_of(logger, level)).unwrap_err().to_string();
        assert_eq!(refusal("nope.logger", Some("INFO")), "Logger nope.logger does not exist!");
        assert_eq!(refusal("broker=trace,x", Some("INFO")), "Logger broker=trace,x does not exist!");
        assert_eq!(
            refusal("root", Some("BAD")),
            "Cannot set the log level of root to BAD as it is not a supported log level. \
             Valid log levels are DEBUG, ERROR, FATAL, INFO, TRACE, WARN"
        );
        assert_eq!(refusal("root", None), "Removing the log level of the root logger is not allowed");
        assert_eq!(check(&change_of("broker::net", Some("FATAL"))), Ok(Some("error")));
        assert_eq!(check(&change_of("broker::net", None)), Ok(None));
    }
}
