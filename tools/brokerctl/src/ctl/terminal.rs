//! Terminal capabilities: width and color. A file or a pipe gets plain text of unlimited width.

use std::io::{IsTerminal, stderr, stdin, stdout};
use std::sync::OnceLock;

/// The display capabilities of an output stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Style {
    /// The terminal's width, or `None` if it is unlimited.
    pub columns: Option<usize>,
    pub has_colors: bool,
}

static STYLE: OnceLock<Style> = OnceLock::new();

const RED: &str = "\x1b[31m";
const BOLD: &str = "\x1b[1m";
const RESET: &str = "\x1b[0m";

/// Detects the capabilities of standard output. Must be called before any output.
pub(crate) fn detect() {
    let is_terminal = stdout().is_terminal();
    let columns = terminal_size::terminal_size_of(stdout()).map(|(width, _)| usize::from(width.0));
    let style = Style {
        columns: columns.filter(|columns| is_terminal && *columns > 0),
        has_colors: is_terminal && allows_colors(),
    };
    let _ = STYLE.set(style);
}

/// Follows <https://no-color.org>.
fn allows_colors() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

/// The style of standard output. It is plain if `detect` has not run, as in tests.
pub(crate) fn style() -> Style {
    STYLE.get().copied().unwrap_or_default()
}

/// Whether all standard streams are terminals, so that the user can be prompted.
pub(crate) fn is_interactive() -> bool {
    stdin().is_terminal() && stdout().is_terminal() && stderr().is_terminal()
}

impl Style {
    pub(crate) fn red(self, text: &str) -> String {
        self.paint(RED, text)
    }

    pub(crate) fn bold(self, text: &str) -> String {
        self.paint(BOLD, text)
    }

    fn paint(self, code: &str, text: &str) -> String {
        if self.has_colors { format!("{code}{text}{RESET}") } else { text.to_owned() }
    }
}

/// Removes the ANSI codes that this module adds.
pub(crate) fn strip_colors(text: &str) -> String {
    [RED, BOLD, RESET].iter().fold(text.to_owned(), |text, code| text.replace(code, ""))
}

/// The `brokerctl:` prefix of error messages, red on a terminal.
pub(crate) fn error_prefix() -> String {
    let style = Style { columns: None, has_colors: stderr().is_terminal() && allows_colors() };
    style.red("brokerctl:")
}
