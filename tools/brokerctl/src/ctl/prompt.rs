//! Confirmation prompts for irreversible operations.

use std::io::{BufRead, Write, stderr};

use protocol::client::text::printable;

use super::CtlError;

/// Prints `question` and returns whether the user confirms. Anything but `y` or `yes`, including end of
/// input, declines.
pub(crate) fn confirm(input: &mut dyn BufRead, question: &str) -> Result<bool, CtlError> {
    let io_error = |source| CtlError::Io { context: "the terminal".to_owned(), source };
    write!(stderr(), "{} [y/N] ", printable(question)).and_then(|()| stderr().flush()).map_err(io_error)?;
    let mut answer = String::new();
    input.read_line(&mut answer).map_err(io_error)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_y_or_yes_confirms() {
        for (answer, expected) in
            [("y\n", true), ("YES\n", true), ("\n", false), ("", false), ("yo\n", false)]
        {
            assert_eq!(
                confirm(&mut answer.as_bytes(), "Delete it?").expect("readable"),
                expected,
                "{answer:?}"
            );
        }
    }
}
