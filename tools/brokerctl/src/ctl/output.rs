//! Keeps control characters and secrets out of command output.
//!
//! Standard output passes through an `EscapingWriter` unless it is [raw
//! data](super::Command::writes_raw_data). Lines on standard error use `notice!`.

use protocol::escape::printable;
use protocol::redact;

/// `eprintln!` for one line, which may quote names, settings and a broker's messages.
macro_rules! notice {
    ($($format:tt)+) => {
        eprintln!("{}", $crate::ctl::output::safe_line(&format!($($format)+)))
    };
}

/// The text on one line, without control characters, private keys or the credentials of URLs.
pub(crate) fn safe_line(text: &str) -> String {
    printable(&redact::message(text)).into_owned()
}
