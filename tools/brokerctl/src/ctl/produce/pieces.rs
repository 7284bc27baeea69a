//! The input, piece by piece, without what editors and other systems add to text.

use std::io::BufRead;

use protocol::client::text::ByteOrderMark;

use super::ProduceArgs;
use crate::ctl::CtlError;
use crate::ctl::table::count_text;

/// Reads what stands between two delimiters.
pub struct Pieces<'a> {
    input: &'a mut dyn BufRead,
    delimiter: u8,
    /// Whether bytes that belong to the file and not to its lines go.
    is_text: bool,
    piece: Vec<u8>,
    read: u64,
    had_mark: bool,
    carriage_returns: usize,
}

/// What stands between two delimiters.
pub struct Piece<'p> {
    /// Its bytes.
    pub text: &'p [u8],
    /// Which it is, counted from 1.
    pub number: u64,
    /// Bytes that were read for it.
    pub size: u64,
    /// Whether all is used up that the last read from the file or pipe has brought.
    pub is_last_for_now: bool,
}

impl<'a> Pieces<'a> {
    /// Reads `input` as the options say.
    pub fn new(args: &ProduceArgs, input: &'a mut dyn BufRead) -> Pieces<'a> {
        Pieces {
            input,
            delimiter: args.delimiter,
            is_text: !args.binary,
            piece: Vec::new(),
            read: 0,
            had_mark: false,
            carriage_returns: 0,
        }
    }

    /// The next piece, or `None` at the end.
    pub fn read_next(&mut self) -> Result<Option<Piece<'_>>, CtlError> {
        let failed = |source| CtlError::Io { what: "cannot read the input".to_owned(), source };
        let buffered = self.input.fill_buf().map_err(failed)?.len();
        if buffered == 0 {
            return Ok(None);
        }
        self.piece.clear();
        let size = self.input.read_until(self.delimiter, &mut self.piece).map_err(failed)?;
        let ends_here = self.piece.last() == Some(&self.delimiter);
        if ends_here {
            self.piece.pop();
            // Windows ends a line with two characters.
            if self.is_text && self.delimiter == b'\n' && self.piece.last() == Some(&b'\r') {
                self.piece.pop();
                self.carriage_returns += 1;
            }
        }
        self.read += 1;
        let mut text = &self.piece[..];
        // A single line that ends so is all lines of a file from a system that knows no line feed.
        if self.is_text && self.delimiter == b'\n' && self.read == 1 && text.ends_with(b"\r") && !ends_here {
            return Err(CtlError::Data(
                "the input's lines end with carriage returns alone; use -D '\\r' to split them, or --binary to produce a single record"
                    .to_owned(),
            ));
        }
        if self.is_text
            && self.read == 1
            && let Some((mark, rest)) = ByteOrderMark::split(text)
        {
            if mark != ByteOrderMark::Utf8 {
                return Err(CtlError::Data(
                    "the input is UTF-16; convert it with 'iconv -f UTF-16 -t UTF-8', or use --binary to produce the bytes unchanged"
                        .to_owned(),
                ));
            }
            self.had_mark = true;
            text = rest;
        }
        Ok(Some(Piece { text, number: self.read, size: size as u64, is_last_for_now: size >= buffered }))
    }

    /// What of the lines is in no record, for whoever wanted it there.
    pub fn left_out(&self) -> Option<String> {
        let what = match (self.had_mark, self.carriage_returns) {
            (false, 0) => return None,
            (true, 0) => "a byte-order mark".to_owned(),
            (false, count) => format!("{} at line ends", count_text(count, "carriage return")),
            (true, count) => {
                format!("a byte-order mark and {} at line ends", count_text(count, "carriage return"))
            }
        };
        Some(format!("removed {what}; use --binary to keep every byte"))
    }
}
