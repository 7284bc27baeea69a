//! Splits `.proto` or JSON text into tokens, without validating them. It takes linear time and allocates
//! nothing, for any text.

/// A word or number with its dots and hyphens, a string with its quotes, or one other character.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Token<'a> {
    /// The offset in bytes.
    pub start: usize,
    pub text: &'a str,
}

/// Whitespace and comments are skipped.
pub(crate) fn tokens(text: &str) -> impl Iterator<Item = Token<'_>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        loop {
            let (start, rest) = (end, &text[end..]);
            let (length, is_token) = match rest.as_bytes() {
                [] => return None,
                [b'/', b'/', ..] | [b'#', ..] => (rest.find('\n').unwrap_or(rest.len()), false),
                [b'/', b'*', ..] => (rest[2..].find("*/").map_or(rest.len(), |length| length + 4), false),
                string @ [b'"' | b'\'', ..] => (string_length(string), true),
                [first, ..] if is_in_word(first) => (rest.bytes().take_while(is_in_word).count(), true),
                [first, ..] => (rest.ceil_char_boundary(1), !char::from(*first).is_whitespace()),
            };
            end += length;
            if is_token {
                return Some(Token { start, text: &rest[..length] });
            }
        }
    })
}

/// Whether a byte can be part of a word.
pub(crate) fn is_in_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.')
}

fn string_length(string: &[u8]) -> usize {
    let mut at = 1;
    while at < string.len() && string[at] != string[0] {
        at += if string[at] == b'\\' { 2 } else { 1 };
    }
    string.len().min(at + 1)
}
