//! Splits the input at the delimiter. In text mode, strips a byte-order mark and the carriage returns of CRLF
//! line ends.

use std::io::BufRead;

use protocol::client::text::ByteOrderMark;

use super::ProduceArgs;
use crate::ctl::CtlError;
use crate::ctl::table::count_text;

pub(crate) struct LineReader<'a> {
    input: &'a mut dyn BufRead,
    delimiter: u8,
    /// Whether a byte-order mark and trailing carriage returns are stripped.
    is_text: bool,
    buffer: Vec<u8>,
    lines_read: u64,
    had_bom: bool,
    carriage_returns: usize,
}

/// The input between two delimiters.
pub(crate) struct Line<'p> {
    pub text: &'p [u8],
    /// The line number, starting at 1.
    pub number: u64,
    /// The number of input bytes consumed, including the delimiter.
    pub size: u64,
    /// Whether this line used up the buffered input, so that the next read may block.
    pub drains_buffer: bool,
}

impl<'a> LineReader<'a> {
    pub(crate) fn new(args: &ProduceArgs, input: &'a mut dyn BufRead) -> LineReader<'a> {
        LineReader {
            input,
            delimiter: args.delimiter,
            is_text: !args.binary,
            buffer: Vec::new(),
            lines_read: 0,
            had_bom: false,
            carriage_returns: 0,
        }
    }

    /// Returns the next line, or `None` at the end of the input.
    pub(crate) fn read_next(&mut self) -> Result<Option<Line<'_>>, CtlError> {
        let io_error = |source| CtlError::Io { context: "cannot read the input".to_owned(), source };
        let buffered = self.input.fill_buf().map_err(io_error)?.len();
        if buffered == 0 {
            return Ok(None);
        }
        self.buffer.clear();
        let size = self.input.read_until(self.delimiter, &mut self.buffer).map_err(io_error)?;
        let is_terminated = self.buffer.last() == Some(&self.delimiter);
        if is_terminated {
            self.buffer.pop();
            // A CRLF line end.
            if self.is_text && self.delimiter == b'\n' && self.buffer.last() == Some(&b'\r') {
                self.buffer.pop();
                self.carriage_returns += 1;
            }
        }
        self.lines_read += 1;
        let mut text = &self.buffer[..];
        // A single unterminated line that ends in CR indicates a file with CR-only line ends.
        if self.is_text
            && self.delimiter == b'\n'
            && self.lines_read == 1
            && text.ends_with(b"\r")
            && !is_terminated
        {
            return Err(CtlError::Data(
                "the input's lines end with carriage returns alone; use -D '\\r' to split them, or --binary to produce a single record"
                    .to_owned(),
            ));
        }
        if self.is_text
            && self.lines_read == 1
            && let Some((mark, rest)) = ByteOrderMark::split(text)
        {
            if mark != ByteOrderMark::Utf8 {
                return Err(CtlError::Data(
                    "the input is UTF-16; convert it with 'iconv -f UTF-16 -t UTF-8', or use --binary to produce the bytes unchanged"
                        .to_owned(),
                ));
            }
            self.had_bom = true;
            text = rest;
        }
        Ok(Some(Line { text, number: self.lines_read, size: size as u64, drains_buffer: size >= buffered }))
    }

    /// Returns a notice about the stripped bytes, if there were any.
    pub(crate) fn stripped_notice(&self) -> Option<String> {
        let stripped = match (self.had_bom, self.carriage_returns) {
            (false, 0) => return None,
            (true, 0) => "a byte-order mark".to_owned(),
            (false, count) => format!("{} at line ends", count_text(count, "carriage return")),
            (true, count) => {
                format!("a byte-order mark and {} at line ends", count_text(count, "carriage return"))
            }
        };
        Some(format!("removed {stripped}; use --binary to keep every byte"))
    }
}
