//! Terminal output: results go to standard output, and everything else to standard error.
//! Control characters are escaped in both, because they may include a broker's messages.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

use protocol::escape::printable_lines;
use protocol::{redact, status};

use crate::error::BenchError;

/// Prints a result. A broken pipe, as with `head`, is not an error.
pub(crate) fn print(text: &str) -> Result<(), BenchError> {
    print_to(&mut io::stdout().lock(), text)
}

/// Like `print`, for any writer.
pub(crate) fn print_to(out: &mut impl Write, text: &str) -> Result<(), BenchError> {
    match out.write_all(printable_lines(text).as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        outcome => outcome.map_err(|source| BenchError::Output { path: "stdout".into(), source }),
    }
}

/// Prints a line to standard error, with secrets redacted.
pub(crate) fn print_status(line: impl Display) {
    status::print(&redact::message(&format!("{line}\n")));
}
