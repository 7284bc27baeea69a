//! The format specifiers of `consume --format`, which extend kcat's.

use std::borrow::Cow;
use std::io::{self, Write};

use protocol::escape::is_unprintable;
use protocol::records::Record;

use super::time::utc_text;

/// The `--help` text for the specifiers.
pub(crate) const FORMAT_HELP: &str = "\
Format specifiers:
  %t topic      %p partition   %o offset    %T timestamp (ms)    %D timestamp (date and time in UTC)
  %k key        %K key length in bytes (-1 for null)
  %s value      %S value length in bytes (-1 for null)    %R value length as 4 big-endian bytes
  %h headers as name=value,…   %H{name} value of one header    %% percent sign
  %j headers as name:value,… or NO_HEADERS, as in Kafka's console consumer
  \\n \\r \\t \\0 \\\\ \\xHH escapes as in C
%k and %s are decoded according to --key-type and --value-type; --null sets the text for null.
On a terminal, control characters other than tab and newline are escaped. Files and pipes get them unchanged.";

/// Literal text or one specifier of a format.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Date,
    Key,
    KeyLength,
    Value,
    ValueLength,
    BinaryValueLength,
    Headers,
    JavaHeaders,
    Header(String),
}

/// A parsed format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Format(Vec<Token>);

/// A record prepared for formatting, with its key and value converted to text.
#[derive(Debug, Clone)]
pub(crate) struct DisplayRecord<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub record: &'a Record<'a>,
    /// The key as text, or `None` if it is null.
    pub key: Option<Cow<'a, [u8]>>,
    /// The value as text, or `None` if it is null.
    pub value: Option<Cow<'a, [u8]>>,
    /// The text to print for null.
    pub null: &'a [u8],
    /// Whether control characters are escaped.
    pub is_for_terminal: bool,
}

impl DisplayRecord<'_> {
    /// Escapes `bytes` if the output is a terminal.
    fn escaped<'b>(&self, bytes: &'b [u8]) -> Cow<'b, [u8]> {
        if self.is_for_terminal { escape_for_terminal(bytes) } else { bytes.into() }
    }

    fn escaped_or_null<'b>(&'b self, bytes: Option<&'b [u8]>) -> Cow<'b, [u8]> {
        bytes.map_or(self.null.into(), |bytes| self.escaped(bytes))
    }
}

/// Escapes control characters other than newline and tab, and writes invalid UTF-8 as `\xHH`.
fn escape_for_terminal(bytes: &[u8]) -> Cow<'_, [u8]> {
    let needs_escape = |char: char| is_unprintable(char) && char != '\n' && char != '\t';
    if std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(needs_escape)) {
        return bytes.into();
    }
    let mut output = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match needs_escape(char) {
                true => output.extend(char.escape_default()),
                false => output.push(char),
            }
        }
        output.extend(chunk.invalid().iter().flat_map(|byte| byte.escape_ascii()).map(char::from));
    }
    output.into_bytes().into()
}

impl Format {
    /// Parses a format. The error names the invalid specifier or escape.
    pub(crate) fn parse(text: &str) -> Result<Format, String> {
        let mut tokens = Vec::new();
        let mut literal: Vec<u8> = Vec::new();
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            let token = match char {
                '%' => match chars.next() {
                    Some('%') => {
                        literal.push(b'%');
                        continue;
                    }
                    Some('H') => Token::Header(header_name(&mut chars)?),
                    Some(specifier) => specifier_token(specifier)
                        .ok_or_else(|| format!("unknown format specifier %{specifier}"))?,
                    None => return Err("incomplete format specifier: use %% for a percent sign".to_owned()),
                },
                '\\' => {
                    literal.push(parse_escape(&mut chars)?);
                    continue;
                }
                _ => {
                    literal.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
                    continue;
                }
            };
            if !literal.is_empty() {
                tokens.push(Token::Text(std::mem::take(&mut literal)));
            }
            tokens.push(token);
        }
        if !literal.is_empty() {
            tokens.push(Token::Text(literal));
        }
        Ok(Format(tokens))
    }

    /// Writes one record.
    pub(crate) fn write(&self, view: &DisplayRecord<'_>, out: &mut dyn Write) -> io::Result<()> {
        let record = view.record;
        for token in &self.0 {
            match token {
                Token::Text(text) => out.write_all(text)?,
                Token::Topic => out.write_all(view.topic.as_bytes())?,
                Token::Partition => write!(out, "{}", view.partition)?,
                Token::Offset => write!(out, "{}", record.offset)?,
                Token::Timestamp => write!(out, "{}", record.timestamp)?,
                Token::Date => out.write_all(utc_text(record.timestamp).as_bytes())?,
                Token::Key => out.write_all(&view.escaped_or_null(view.key.as_deref()))?,
                Token::KeyLength => write!(out, "{}", length(record.key))?,
                Token::Value => out.write_all(&view.escaped_or_null(view.value.as_deref()))?,
                Token::ValueLength => write!(out, "{}", length(record.value))?,
                Token::BinaryValueLength => out.write_all(&(length(record.value) as i32).to_be_bytes())?,
                Token::JavaHeaders if record.headers.clone().next().is_none() => {
                    out.write_all(b"NO_HEADERS")?
                }
                Token::Headers | Token::JavaHeaders => {
                    let (separator, null) =
                        if *token == Token::Headers { (b"=", &b"NULL"[..]) } else { (b":", view.null) };
                    for (index, header) in record.headers.clone().enumerate() {
                        if index > 0 {
                            out.write_all(b",")?;
                        }
                        out.write_all(&view.escaped(header.key))?;
                        out.write_all(separator)?;
                        out.write_all(&view.escaped(header.value.unwrap_or(null)))?;
                    }
                }
                Token::Header(name) => {
                    let matching = record.headers.clone().filter(|header| header.key == name.as_bytes());
                    // As in Kafka's `Headers.lastHeader`, the last header with the name wins.
                    if let Some(header) = matching.last() {
                        out.write_all(&view.escaped_or_null(header.value))?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn specifier_token(specifier: char) -> Option<Token> {
    Some(match specifier {
        't' => Token::Topic,
        'p' => Token::Partition,
        'o' => Token::Offset,
        'T' => Token::Timestamp,
        'D' => Token::Date,
        'k' => Token::Key,
        'K' => Token::KeyLength,
        's' => Token::Value,
        'S' => Token::ValueLength,
        'R' => Token::BinaryValueLength,
        'h' => Token::Headers,
        'j' => Token::JavaHeaders,
        _ => return None,
    })
}

/// Parses the `{name}` that follows `%H`.
fn header_name(chars: &mut std::str::Chars<'_>) -> Result<String, String> {
    let rest = chars.as_str();
    let name = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let (name, rest) = name.ok_or("%H requires a header name: %H{name}")?;
    *chars = rest.chars();
    Ok(name.to_owned())
}

/// Parses the escape sequence that follows a backslash.
fn parse_escape(chars: &mut std::str::Chars<'_>) -> Result<u8, String> {
    match chars.next() {
        Some('n') => Ok(b'\n'),
        Some('r') => Ok(b'\r'),
        Some('t') => Ok(b'\t'),
        Some('0') => Ok(0),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let digits: String = chars.by_ref().take(2).collect();
            let valid = digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            let byte = u8::from_str_radix(&digits, 16).ok().filter(|_| valid);
            byte.ok_or_else(|| format!("invalid escape \\x{digits}: expected two hexadecimal digits"))
        }
        Some(other) => Err(format!("unknown escape \\{other}")),
        None => Err("incomplete escape: use \\\\ for a backslash".to_owned()),
    }
}

/// Parses a single-byte option, such as a delimiter.
pub(crate) fn parse_byte(text: &str) -> Result<u8, String> {
    match unescape(text)?[..] {
        [byte] => Ok(byte),
        _ => Err(format!("expected a single byte, got '{text}'")),
    }
}

/// Expands the escape sequences in an option, such as a key separator.
pub(crate) fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => bytes.push(parse_escape(&mut chars)?),
            _ => bytes.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Ok(bytes)
}

fn length(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| bytes.len() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::records::{BatchBuilder, BatchOptions, BatchView, RecordHeader, RecordIter};

    fn render(format: &str, key: Option<&[u8]>, value: Option<&[u8]>) -> String {
        String::from_utf8(write(format, key, value, false)).expect("text")
    }

    fn write(format: &str, key: Option<&[u8]>, value: Option<&[u8]>, is_for_terminal: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset: 41, ..BatchOptions::default() });
        let headers =
            [RecordHeader { key: b"a", value: Some(b"1") }, RecordHeader { key: b"b", value: None }];
        builder.append(1234, key, value, &headers);
        let bytes = builder.build().expect("builds");
        let batch = BatchView::parse(&bytes).expect("valid batch");
        let record = RecordIter::new(&batch, batch.payload()).next().expect("one").expect("valid record");
        let mut out = Vec::new();
        let format = Format::parse(format).expect("valid");
        let view = DisplayRecord {
            topic: "orders",
            partition: 3,
            record: &record,
            key: record.key.map(Cow::from),
            value: record.value.map(Cow::from),
            null: b"~",
            is_for_terminal,
        };
        format.write(&view, &mut out).expect("writing to a Vec cannot fail");
        out
    }

    #[test]
    fn control_characters_are_escaped_only_on_a_terminal() {
        let value = b"\x1b[2Ja\tb\r\n\xff";
        assert_eq!(write("%s", None, Some(value), false), value);
        assert_eq!(write("%s", None, Some("\u{202e}".as_bytes()), true), br"\u{202e}");
        assert_eq!(write("%s", None, Some(value), true), b"\\u{1b}[2Ja\tb\\r\n\\xff");
        assert_eq!(
            write("\\x1b[1m%s", None, Some(b"bold"), true),
            b"\x1b[1mbold",
            "the format itself is not escaped"
        );
    }

    #[test]
    fn each_specifier_prints_its_field() {
        let output = render("%t/%p@%o %T %k(%K)=%s(%S) [%h] 100%%\\n", Some(b"key"), Some(b"value"));
        assert_eq!(output, "orders/3@41 1234 key(3)=value(5) [a=1,b=NULL] 100%\n");
    }

    #[test]
    fn single_header_date_and_binary_length_specifiers_are_supported() {
        assert_eq!(render("%H{a}|%H{b}|%H{c}|%D", None, None), "1|~||1970-01-01T00:00:01.234Z");
        assert_eq!(render("%R", None, Some(b"AB")), "\0\0\0\u{2}");
    }

    #[test]
    fn null_and_empty_differ_in_their_length() {
        assert_eq!(render("%k:%K %s:%S", None, None), "~:-1 ~:-1");
        assert_eq!(render("%k:%K %s:%S", Some(b""), Some(b"")), ":0 :0");
    }

    #[test]
    fn escapes_give_single_bytes() {
        assert_eq!(render("\\x41\\t\\\\é", None, None), "A\t\\é");
        assert_eq!(unescape("a\\tb"), Ok(b"a\tb".to_vec()));
    }

    #[test]
    fn unknown_specifiers_and_escapes_are_rejected() {
        assert_eq!(Format::parse("%q"), Err("unknown format specifier %q".to_owned()));
        assert_eq!(Format::parse("\\q"), Err("unknown escape \\q".to_owned()));
        for bad in ["%H", "%H{x", "%", "\\", "\\x4", "\\xzz", "\\x+1"] {
            assert!(Format::parse(bad).is_err(), "{bad} was accepted");
        }
    }
}
