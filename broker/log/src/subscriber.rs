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
use repeats::{RepeatFilter, SuppressionLayer};
use tracing_subscriber::reload;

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
    repeats: Arc<RepeatFilter>,
    reload: Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>,
}

/// Why logging cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(
        "invalid log filter {directives:?} ({error}); expected a level such as info, or a list such as \
         info,broker::net=debug"
    )]
    InvalidFilter { directives: String, error: tracing_subscriber::filter::ParseError },
    #[error(transparent)]
    AlreadyStarted(#[from] tracing_subscriber::util::TryInitError),
}

fn parse(directives: &str) -> Result<EnvFilter, StartError> {
    EnvFilter::try_new(aliases::resolved(directives))
        .map_err(|error| StartError::InvalidFilter { directives: directives.to_owned(), error })
}

/// Checks a filter without using it.
pub fn check_filter(directives: &str) -> Result<(), StartError> {
    parse(directives).map(drop)
}

/// Installs the global subscriber. Fails if the filter is invalid.
pub fn start(directives: &str, is_json: bool) -> Result<(), StartError> {
    let filter = parse(directives)?;
    // journald adds the time itself.
    let under_journald = std::env::var_os("JOURNAL_STREAM").is_some();
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let repeats = Arc::new(RepeatFilter::default());
    macro_rules! install {
        ($builder:expr) => {{
            let builder = $builder.with_filter_reloading();
            let handle = builder.reload_handle();
            let subscriber = builder.finish().with(SuppressionLayer(Arc::clone(&repeats)));
            subscriber.try_init()?;
            Box::new(move |filter| handle.reload(filter))
        }};
    }
    let reload: Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync> = match is_json {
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
pub struct Suppression(&'static RepeatFilter);

impl Suppression {
    /// Starts to suppress repeated lines; `None` if logging has not been set up.
    pub fn start() -> Option<Suppression> {
        let repeats = &LOGGING.get()?.repeats;
        repeats.begin();
        Some(Suppression(repeats))
    }

    /// Logs the counts of the windows that have ended. Call it about once a second.
    pub fn report(&self) {
        repeats::report(self.0.take_expired(Instant::now()));
    }

    /// Logs the remaining counts. Afterwards every line is written.
    pub fn stop(self) {
        repeats::report(self.0.end());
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
    UnknownLevel { logger: String, level: String },
    /// Loggers without an explicit level need the root level.
    #[error("Removing the log level of the root logger is not allowed")]
    RootRemoved,
    /// The new filter could not be installed.
    #[error("cannot change the log levels: {0}")]
    ReloadFailed(String),
}

/// Applies level changes atomically, or only validates them.
pub fn change(changes: &[LevelChange], validate_only: bool) -> Result<(), LevelError> {
    let mut overrides = BTreeMap::new();
    for change in changes {
        overrides.insert(change.logger.clone(), check(change)?);
    }
    let Some(logging) = LOGGING.get().filter(|_| !validate_only) else { return Ok(()) };
    let mut levels = lock(&logging.levels);
    let mut updated = levels.clone();
    updated.set(overrides);
    let reload_failed = |error: String| LevelError::ReloadFailed(error);
    let filter = EnvFilter::try_new(aliases::resolved(&updated.filter()))
        .map_err(|error| reload_failed(error.to_string()))?;
    (logging.reload)(filter).map_err(|error| reload_failed(error.to_string()))?;
    crate::info!(filter = updated.filter(), "log levels changed");
    *levels = updated;
    Ok(())
}

fn check(change: &LevelChange) -> Result<Option<&'static str>, LevelError> {
    let logger = &change.logger;
    let crate_name = logger.split("::").next().unwrap_or_default();
    let is_path = logger.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':');
    if logger != ROOT && !(is_path && CRATES.contains(&crate_name)) {
        return Err(LevelError::UnknownLogger(logger.clone()));
    }
    match &change.level {
        None if logger == ROOT => Err(LevelError::RootRemoved),
        None => Ok(None),
        Some(level) => {
            let known = LEVELS.iter().find(|(name, _)| name == level);
            known
                .map(|(_, tracing_level)| Some(*tracing_level))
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
    configured: String,
    overrides: BTreeMap<String, &'static str>,
}

impl Levels {
    fn new(configured: &str) -> Self {
        Levels { configured: configured.to_owned(), overrides: BTreeMap::new() }
    }

    fn set(&mut self, changes: BTreeMap<String, Option<&'static str>>) {
        for (logger, level) in changes {
            match level {
                Some(level) => self.overrides.insert(logger, level),
                None => self.overrides.remove(&logger),
            };
        }
    }

    /// Later directives override earlier ones for the same target.
    fn filter(&self) -> String {
        let mut filter = self.configured.clone();
        for (logger, level) in &self.overrides {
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
            let known = LEVELS.iter().find(|(_, tracing_level)| tracing_level.eq_ignore_ascii_case(level));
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

    fn level_change(logger: &str, level: Option<&str>) -> LevelChange {
        LevelChange { logger: logger.to_owned(), level: level.map(str::to_owned) }
    }

    #[test]
    fn changed_levels_override_the_configured_ones_until_removed() {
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
    fn unknown_loggers_and_levels_are_rejected_with_kafka_messages() {
        let error_text = |logger, level| check(&level_change(logger, level)).unwrap_err().to_string();
        assert_eq!(error_text("nope.logger", Some("INFO")), "Logger nope.logger does not exist!");
        assert_eq!(error_text("broker=trace,x", Some("INFO")), "Logger broker=trace,x does not exist!");
        assert_eq!(
            error_text("root", Some("BAD")),
            "Cannot set the log level of root to BAD as it is not a supported log level. \
             Valid log levels are DEBUG, ERROR, FATAL, INFO, TRACE, WARN"
        );
        assert_eq!(error_text("root", None), "Removing the log level of the root logger is not allowed");
        assert_eq!(check(&level_change("broker::net", Some("FATAL"))), Ok(Some("error")));
        assert_eq!(check(&level_change("broker::net", None)), Ok(None));
    }
}
