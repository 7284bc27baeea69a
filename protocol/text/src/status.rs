//! Progress and status lines on standard error. Write errors are ignored, because they do not affect the
//! work.

use std::io::Write;

use crate::escape::{printable, printable_lines};

/// Prints lines that stay visible. `lines` includes the final line feed.
pub fn print(lines: &str) {
    let _ = std::io::stderr().write_all(printable_lines(lines).as_bytes());
}

/// A terminal line that is redrawn in place, and erased on drop.
#[derive(Debug, Default)]
pub struct StatusLine {
    is_drawn: bool,
}

impl StatusLine {
    pub fn draw(&mut self, text: &str) {
        let _ = write!(std::io::stderr(), "\r\x1b[K{}", printable(text));
        self.is_drawn = !text.is_empty();
    }

    pub fn clear(&mut self) {
        if self.is_drawn {
            self.draw("");
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        self.clear();
    }
}
