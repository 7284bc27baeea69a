//! Terminal capabilities: width and color. A file or a pipe gets plain text of unlimited width.

use std::io::{IsTerminal, stderr, stdin, stdout};
use std::sync::OnceLock;

/// The display capabilities of an output stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Look {
    /// The terminal's width, or `None` if it is unlimited.
    pub columns: Option<usize>,
    pub has_colours: bool,
}

static LOOK: OnceLock<Look> = OnceLock::new();

const RED: &str = "\x1b[31m";
const BOLD: &str = "\x1b[1m";
const PLAIN: &str = "\x1b[0m";

/// Detects the capabilities of standard output. Must be called before any output.
pub fn find_out() {
    let is_terminal = stdout().is_terminal();
    let columns = terminal_size::terminal_size_of(stdout()).map(|(width, _)| usize::from(width.0));
    let look = Look {
        columns: columns.filter(|columns| is_terminal && *columns > 0),
        has_colours: is_terminal && allows_colours(),
    };
    let _ = LOOK.set(look);
}

/// Follows <https://no-color.org>.
fn allows_colours() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

/// The style of standard output. It is plain if `detect` has not run, as in tests.
pub fn look() -> Look {
    LOOK.get().copied().unwrap_or_default()
}

/// Whether all standard streams are terminals, so that the user can be prompted.
pub fn is_conversation() -> bool {
    stdin().is_terminal() && stdout().is_terminal() && stderr().is_terminal()
}

impl Look {
    pub fn bad(self, text: &str) -> String {
        self.with(RED, text)
    }

    pub fn strong(self, text: &str) -> String {
        self.with(BOLD, text)
    }

    fn with(self, code: &str, text: &str) -> String {
        if self.has_colours { format!("{code}{text}{PLAIN}") } else { text.to_owned() }
    }
}

/// Removes the ANSI codes that this module adds.
pub fn without_colours(text: &str) -> String {
    [RED, BOLD, PLAIN].iter().fold(text.to_owned(), |text, code| text.replace(code, ""))
}

/// The `brokerctl:` prefix of error messages, red on a terminal.
pub fn error_prefix() -> String {
    let look = Look { columns: None, has_colours: stderr().is_terminal() && allows_colours() };
    look.bad("brokerctl:")
}
