//! Text handling for command-line tools: decoding files with various encodings and line endings, and escaping
//! names for display.

pub use crate::escape::{is_unprintable, printable};

/// The byte order mark that some editors write at the start of UTF-8 files.
const UTF_8_MARK: &[u8] = b"\xEF\xBB\xBF";
const UTF_16_LITTLE_ENDIAN_MARK: &[u8] = b"\xFF\xFE";
const UTF_16_BIG_ENDIAN_MARK: &[u8] = b"\xFE\xFF";

/// The encoding that a byte order mark indicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ByteOrderMark {
    Utf8,
    Utf16LittleEndian,
    Utf16BigEndian,
}

impl ByteOrderMark {
    /// Splits `bytes` into a leading byte order mark and the rest.
    pub fn split(bytes: &[u8]) -> Option<(ByteOrderMark, &[u8])> {
        [
            (UTF_8_MARK, ByteOrderMark::Utf8),
            (UTF_16_LITTLE_ENDIAN_MARK, ByteOrderMark::Utf16LittleEndian),
            (UTF_16_BIG_ENDIAN_MARK, ByteOrderMark::Utf16BigEndian),
        ]
        .into_iter()
        .find_map(|(mark, meaning)| Some((meaning, bytes.strip_prefix(mark)?)))
    }
}

/// Why a file's content is not text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("line {line} is not valid UTF-8: save the file as UTF-8, for example with 'iconv -t UTF-8'")]
    InvalidUtf8 { line: usize },
    #[error("invalid UTF-16 after a UTF-16 byte order mark")]
    InvalidUtf16,
    #[error("contains NUL bytes: if it is UTF-16 text, save it as UTF-8")]
    Nul,
}

/// Decodes a file in UTF-8 or, with a byte order mark, UTF-16. Strips the mark and normalizes line endings to
/// LF.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let utf_16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks::<2>() else { return None };
        String::from_utf16(&pairs.iter().map(|pair| unit(*pair)).collect::<Vec<u16>>()).ok()
    };
    let text = match ByteOrderMark::split(bytes) {
        Some((ByteOrderMark::Utf16LittleEndian, text)) => {
            utf_16(text, u16::from_le_bytes).ok_or(TextError::InvalidUtf16)?
        }
        Some((ByteOrderMark::Utf16BigEndian, text)) => {
            utf_16(text, u16::from_be_bytes).ok_or(TextError::InvalidUtf16)?
        }
        Some((ByteOrderMark::Utf8, text)) => utf_8(text)?,
        None => utf_8(bytes)?,
    };
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

fn utf_8(bytes: &[u8]) -> Result<String, TextError> {
    match std::str::from_utf8(bytes) {
        // NUL bytes suggest UTF-16 without a byte order mark, where every other byte of ASCII text is zero.
        Ok(text) if text.contains('\0') => Err(TextError::Nul),
        Ok(text) => Ok(text.to_owned()),
        Err(error) => {
            let line = 1 + bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
            Err(TextError::InvalidUtf8 { line })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_encodings_and_line_endings_decode_to_the_same_text() {
        let text = "topic,partition\nürün,0\n";
        let utf_16 = |unit: fn(u16) -> [u8; 2]| {
            "\u{feff}topic,partition\r\nürün,0\r\n".encode_utf16().flat_map(unit).collect::<Vec<u8>>()
        };
        for (name, bytes) in [
            ("UTF-8", text.as_bytes().to_vec()),
            ("a byte-order mark", format!("\u{feff}{text}").into_bytes()),
            ("Windows' line ends", text.replace('\n', "\r\n").into_bytes()),
            ("carriage returns", text.replace('\n', "\r").into_bytes()),
            ("UTF-16, little-endian", utf_16(u16::to_le_bytes)),
            ("UTF-16, big-endian", utf_16(u16::to_be_bytes)),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{name}");
        }
    }

    #[test]
    fn invalid_text_is_rejected_with_its_line_number_or_a_utf_16_hint() {
        assert!(
            decode(b"a\nb\xfc\n")
                .is_err_and(|reason| reason.to_string().starts_with("line 2 is not valid UTF-8"))
        );
        assert!(decode(b"a\0b\0").is_err_and(|reason| reason.to_string().contains("UTF-16")));
        assert!(decode(b"\xFF\xFEa").is_err_and(|reason| reason.to_string().contains("UTF-16")));
    }
}
