//! A parser for Java properties files, the configuration format of Kafka's tools and brokers.
//!
//! Entries are `key=value`, `key: value` or `key value`. Lines that start with `#` or `!` are comments. A
//! trailing backslash continues the line. Other backslashes start an escape: `\t`, `\n`, `\r`, `\f`, a
//! Unicode escape (`\u00e9`) or a literal character.
//!
//! Java reads these files as Latin-1. This parser detects UTF-8, UTF-16, Latin-1 and Windows-1252, and
//! accepts any line endings and a byte order mark.

use std::fmt;

/// Returns all entries in file order, including duplicate keys. The caller should use the last value, as Java
/// does.
///
/// # Errors
/// A malformed `\u` escape.
pub fn parse(bytes: &[u8]) -> Result<Vec<(String, String)>, PropertiesError> {
    let text = decode(bytes).replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.split('\n').enumerate();
    let mut settings = Vec::new();
    while let Some((number, line)) = lines.next() {
        let mut line = line.trim_start_matches(WHITESPACE).to_owned();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        while ends_in_backslash(&line) {
            line.pop();
            let Some((_, next)) = lines.next() else { break };
            line.push_str(next.trim_start_matches(WHITESPACE));
        }
        let (key, value) = split(&line);
        let read = |text| unescape(text).ok_or(PropertiesError { line: number + 1 });
        settings.push((read(key)?, read(value)?));
    }
    Ok(settings)
}

/// A malformed Unicode escape.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PropertiesError {
    /// The 1-based line number.
    pub line: usize,
}

impl fmt::Display for PropertiesError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: \\u needs four hexadecimal digits", self.line)
    }
}

impl std::error::Error for PropertiesError {}

const WHITESPACE: [char; 3] = [' ', '\t', '\u{c}'];

/// Decodes a config file: as UTF-16 if that is detected, otherwise as UTF-8, with Windows-1252 for lines that
/// are not valid UTF-8.
pub fn decode(bytes: &[u8]) -> String {
    let utf_16 = |bytes: &[u8], from: fn([u8; 2]) -> u16| {
        let units = bytes.chunks_exact(2).map(|pair| from([pair[0], pair[1]]));
        char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        // UTF-16 without a byte order mark: the first character is ASCII, so one of its bytes is zero.
        [1..=u8::MAX, 0, ..] => utf_16(bytes, u16::from_le_bytes),
        [0, 1..=u8::MAX, ..] => utf_16(bytes, u16::from_be_bytes),
        _ => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            // Decode line by line, because editors may append lines in a different encoding.
            bytes.split_inclusive(|byte| *byte == b'\n').fold(String::new(), |mut text, line| {
                match std::str::from_utf8(line) {
                    Ok(line) => text.push_str(line),
                    Err(_) => text.extend(line.iter().copied().map(windows_1252)),
                }
                text
            })
        }
    }
}

/// Decodes a Windows-1252 byte. The five unassigned codes map to their Latin-1 control characters.
fn windows_1252(byte: u8) -> char {
    const FROM_0X80: [char; 32] = [
        '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}',
        '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
    ];
    match byte {
        0x80..=0x9f => FROM_0X80[usize::from(byte - 0x80)],
        _ => char::from(byte),
    }
}

/// Whether the line ends in an unescaped backslash, that is, in an odd number of them.
fn ends_in_backslash(line: &str) -> bool {
    line.chars().rev().take_while(|character| *character == '\\').count() % 2 == 1
}

/// Splits a line into key and value at the first unescaped separator.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.char_indices().find(|(_, character)| {
        let ends = !is_escaped && (matches!(character, '=' | ':') || WHITESPACE.contains(character));
        is_escaped = !is_escaped && *character == '\\';
        ends
    });
    let Some((end, _)) = end else { return (line, "") };
    let value = line[end..].trim_start_matches(WHITESPACE);
    let value = value.strip_prefix(['=', ':']).unwrap_or(value);
    (&line[..end], value.trim_start_matches(WHITESPACE))
}

fn unescape(text: &str) -> Option<String> {
    let mut result = String::with_capacity(text.len());
    let mut units = Vec::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let unescaped = match character {
            '\\' => match characters.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    // `from_str_radix` accepts a sign.
                    let digits = characters.as_str().get(..4).filter(|digits| !digits.starts_with('+'))?;
                    units.push(u16::from_str_radix(digits, 16).ok()?);
                    characters = characters.as_str()[4..].chars();
                    continue;
                }
                Some(other) => other,
                None => break,
            },
            other => other,
        };
        flush(&mut units, &mut result);
        result.push(unescaped);
    }
    flush(&mut units, &mut result);
    Some(result)
}

/// Decodes consecutive `\u` escapes together, because they may form a surrogate pair.
fn flush(units: &mut Vec<u16>, result: &mut String) {
    result.push_str(&String::from_utf16_lossy(units));
    units.clear();
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> Vec<(String, String)> {
        parse(text.as_bytes()).unwrap()
    }

    fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
        expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn settings_are_read_as_java_reads_them() {
        let text = "# a comment\n! another\n\n  a = 1\nb:2\nc 3\nd\ne=\\\n   x \\\r\n  y\nf\\=g=h=i\nj=caf\\u00e9 \\\\ \\t|\nk=\\ud83d\\ude00";
        let expected = pairs(&[
            ("a", "1"),
            ("b", "2"),
            ("c", "3"),
            ("d", ""),
            ("e", "x y"),
            ("f=g", "h=i"),
            ("j", "café \\ \t|"),
            ("k", "😀"),
        ]);
        assert_eq!(read(text), expected);
        assert_eq!(parse(b"a=1\r\nb=\\u12"), Err(PropertiesError { line: 2 }));
        assert_eq!(parse(b"a=\\u+123"), Err(PropertiesError { line: 1 }));
    }

    #[test]
    fn an_empty_line_ends_a_continuation() {
        for end in ["\n", "\r\n", "\r"] {
            let text = format!("a=1,\\{end}  2,\\{end}{end}b=3\\");
            assert_eq!(read(&text), pairs(&[("a", "1,2,"), ("b", "3")]), "{end:?}");
        }
    }

    #[test]
    fn a_line_in_another_encoding_does_not_change_the_others() {
        let bytes = [&b"a=50 \x80 \x96 caf\xe9\n"[..], "b=50 € – café".as_bytes()].concat();
        assert_eq!(parse(&bytes).unwrap(), pairs(&[("a", "50 € – café"), ("b", "50 € – café")]));
    }

    #[test]
    fn all_encodings_and_line_endings_parse_identically() {
        let text = "name=Jürgen\r\nport=9092\r\n";
        let expected = pairs(&[("name", "Jürgen"), ("port", "9092")]);
        let units = || text.encode_utf16();
        let latin: Vec<u8> = text.chars().map(|character| character as u8).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            latin,
            [vec![0xff, 0xfe], units().flat_map(u16::to_le_bytes).collect()].concat(),
            [vec![0xfe, 0xff], units().flat_map(u16::to_be_bytes).collect()].concat(),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
            text.replace("\r\n", "\r").into_bytes(),
        ] {
            assert_eq!(parse(&bytes).unwrap(), expected, "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes: Vec<u8>, text in "[\\\\u0-9a=: \r\n#]{0,60}") {
            let _ = (parse(&bytes), parse(text.as_bytes()));
        }

        #[test]
        fn escaped_properties_round_trip(settings in proptest::collection::vec(("[a-zäß€. =:#!\\\\]{1,8}", "[ -~äß€\t\n\r]{0,12}"), 0..5)) {
            // As Java's Properties.store writes them.
            let written = |text: &str, is_key: bool| {
                let escape = |(index, character)| match character {
                    '\t' => "\\t".to_owned(),
                    '\n' => "\\n".to_owned(),
                    '\r' => "\\r".to_owned(),
                    ' ' if !is_key && index > 0 => " ".to_owned(),
                    ' ' | '=' | ':' | '#' | '!' | '\\' => format!("\\{character}"),
                    _ if !character.is_ascii() => format!("\\u{:04X}", u32::from(character)),
                    _ => character.to_string(),
                };
                text.chars().enumerate().map(escape).collect::<String>()
            };
            let lines = settings.iter().map(|(key, value)| format!("{}={}\n", written(key, true), written(value, false)));
            prop_assert_eq!(parse(lines.collect::<String>().as_bytes()).unwrap(), settings);
        }
    }
}
