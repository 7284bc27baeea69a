//! Escapes the characters that could end a line, control a terminal or reverse the direction of text.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, Write};

/// The byte that an [`EscapingWriter`] turns into ESC, for a program's own colors. UTF-8 never has it, so no
/// string can imitate it.
pub const TRUSTED_ESCAPE: u8 = 0xff;

/// Control characters (C0, DEL and C1), line and paragraph separators, and bidirectional controls.
pub fn is_unprintable(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Untrusted text as part of one line: unprintable characters become `\n`, `\u{1b}` and so on.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for char in text.chars() {
        match is_unprintable(char) {
            true => escaped.extend(char.escape_default()),
            false => escaped.push(char),
        }
    }
    escaped.into()
}

/// Whole lines of output: unprintable characters other than line feeds and tabs become `\u001b` and so on.
/// Serialized JSON keeps its value.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    let needs_escape = |char| is_unprintable(char) && char != '\n' && char != '\t';
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for char in text.chars() {
        match needs_escape(char) {
            true => _ = write!(escaped, "\\u{:04x}", u32::from(char)),
            false => escaped.push(char),
        }
    }
    escaped.into()
}

/// Applies [`printable_lines`] to all that is written. Each write must hold whole characters; other bytes
/// become `\xHH`.
#[derive(Debug)]
pub struct EscapingWriter<W>(pub W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for chunk in bytes.utf8_chunks() {
            self.0.write_all(printable_lines(chunk.valid()).as_bytes())?;
            match chunk.invalid() {
                [] => {}
                [TRUSTED_ESCAPE] => self.0.write_all(b"\x1b")?,
                invalid => write!(self.0, "{}", invalid.escape_ascii())?,
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_control_a_terminal_or_end_a_line() {
        assert_eq!(printable("billing é 日本\\n"), "billing é 日本\\n");
        assert_eq!(printable("a\nb\r\tc"), "a\\nb\\r\\tc");
        assert_eq!(printable("\u{1b}[2Jx\u{9b}\u{7f}"), "\\u{1b}[2Jx\\u{9b}\\u{7f}");
        assert_eq!(printable("a\u{202e}b"), "a\\u{202e}b");
    }

    #[test]
    fn the_writer_passes_only_line_feeds_tabs_and_trusted_escapes() {
        let mut writer = EscapingWriter(Vec::new());
        write!(writer, "é\t\r\u{1b}\u{7f}\u{9b}\u{2066}\u{ff}\n\u{0}").unwrap();
        writer.write_all(&[0x9b, TRUSTED_ESCAPE, b'c']).unwrap();
        let expected = "é\t\\u000d\\u001b\\u007f\\u009b\\u2066\u{ff}\n\\u0000\\x9b\x1bc";
        assert_eq!(String::from_utf8(writer.0).unwrap(), expected);
    }
}
