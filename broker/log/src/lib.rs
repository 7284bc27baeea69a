//! Logging for the broker's crates.
//!
//! - the macros [`error!`], [`warn!`], [`info!`], [`debug!`] and [`trace!`], with the syntax of `tracing`'s;
//! - [`subscriber`]: output formats, filters, levels that change at run time, and suppression of repeated
//!   lines.
//!
//! Logger names are a public interface: operators use them in `log_filter` and in BROKER_LOGGER configs, and
//! every log line shows one. They must not change when code moves, so they are not derived from module paths.
//! Instead, a module that logs declares
//!
//! ```text
//! const LOGGER: &str = "broker::net::connection";
//! ```
//!
//! The macros do not compile without that constant, or with a name outside `broker`. No other crate of the
//! broker depends on `tracing`, so its macros cannot be used by accident. The only other logger is the audit
//! log: `info!(target: "audit", ...)` and [`audit_change!`].

pub mod subscriber;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use tracing as __tracing;
pub use tracing::{Level, enabled};

/// Whether the filter `broker` covers the logger.
#[doc(hidden)]
pub const fn is_broker_logger(name: &str) -> bool {
    matches!(
        name.as_bytes(),
        [b'b', b'r', b'o', b'k', b'e', b'r'] | [b'b', b'r', b'o', b'k', b'e', b'r', b':', b':', ..]
    )
}

#[doc(hidden)]
#[macro_export]
macro_rules! __log {
    ($level:ident, target: "audit", $($event:tt)+) => {
        $crate::__tracing::$level!(target: "audit", $($event)+)
    };
    ($level:ident, $($event:tt)+) => {{
        const { assert!($crate::is_broker_logger(LOGGER), "a logger's name must begin with `broker::`") };
        $crate::__tracing::$level!(target: LOGGER, $($event)+)
    }};
}

/// The event name of [`audit_change!`].
#[doc(hidden)]
pub const CHANGE: &str = "change";

/// Logs a change to the audit log. Unlike other lines, it is never suppressed, so a flood of requests cannot
/// hide it.
#[macro_export]
macro_rules! audit_change {
    ($($event:tt)+) => {
        $crate::__tracing::info!(name: $crate::CHANGE, target: "audit", $($event)+)
    };
}

/// Logs an event at level ERROR to the calling module's `LOGGER`.
#[macro_export]
macro_rules! error {
    ($($event:tt)+) => { $crate::__log!(error, $($event)+) };
}

/// Logs an event at level WARN to the calling module's `LOGGER`.
#[macro_export]
macro_rules! warn {
    ($($event:tt)+) => { $crate::__log!(warn, $($event)+) };
}

/// Logs an event at level INFO to the calling module's `LOGGER`.
#[macro_export]
macro_rules! info {
    ($($event:tt)+) => { $crate::__log!(info, $($event)+) };
}

/// Logs an event at level DEBUG to the calling module's `LOGGER`.
#[macro_export]
macro_rules! debug {
    ($($event:tt)+) => { $crate::__log!(debug, $($event)+) };
}

/// Logs an event at level TRACE to the calling module's `LOGGER`.
#[macro_export]
macro_rules! trace {
    ($($event:tt)+) => { $crate::__log!(trace, $($event)+) };
}
