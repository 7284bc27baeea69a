//! What the terminal can show that the output goes to. A file or a pipe gets plain text, whatever its width.

use std::io::{IsTerminal, stderr, stdin, stdout};
use std::sync::OnceLock;

/// How output may look.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Look {
    /// So many characters fit in a line; none: as many as there are.
    pub columns: Option<usize>,
    /// Whether colours help.
    pub has_colours: bool,
}

static LOOK: OnceLock<Look> = OnceLock::new();

const RED: &str = "\x1b[31m";
const BOLD: &str = "\x1b[1m";
const PLAIN: &str = "\x1b[0m";

/// Looks at the terminal, once, before anything is written.
pub fn find_out() {
    let is_terminal = stdout().is_terminal();
    let columns = terminal_size::terminal_size_of(stdout()).map(|(width, _)| usize::from(width.0));
    let look = Look {
        columns: columns.filter(|columns| is_terminal && *columns > 0),
        has_colours: is_terminal && allows_colours(),
    };
    let _ = LOOK.set(look);
}

/// As <https://no-color.org> has it.
fn allows_colours() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

/// How standard output may look. Plain where nobody has looked, as in tests.
pub fn look() -> Look {
    LOOK.get().copied().unwrap_or_default()
}

/// Whether a person types the input and sees the output, so that there is somebody to ask.
pub fn is_conversation() -> bool {
    stdin().is_terminal() && stdout().is_terminal() && stderr().is_terminal()
}

impl Look {
    /// Something that is wrong.
    pub fn bad(self, text: &str) -> String {
        self.with(RED, text)
    }

    /// A heading.
    pub fn strong(self, text: &str) -> String {
        self.with(BOLD, text)
    }

    fn with(self, code: &str, text: &str) -> String {
        if self.has_colours { format!("{code}{text}{PLAIN}") } else { text.to_owned() }
    }
}

/// Output of a command as plain text.
pub fn without_colours(text: &str) -> String {
    [RED, BOLD, PLAIN].iter().fold(text.to_owned(), |text, code| text.replace(code, ""))
}

/// `brokerctl:` in front of an error.
pub fn error_prefix() -> String {
    let look = Look { columns: None, has_colours: stderr().is_terminal() && allows_colours() };
    look.bad("brokerctl:")
}
