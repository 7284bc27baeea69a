//! Parses the input lines of `produce` into records.

use super::{ProduceArgs, json};

/// A header's name and value.
pub(crate) type Header = (Vec<u8>, Option<Vec<u8>>);

/// A record parsed from the input. A key or value of `None` is null.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct InputRecord {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
    /// The partition, if the input specifies one.
    pub partition: Option<i32>,
    /// Milliseconds since the Unix epoch, if the input specifies a timestamp.
    pub timestamp: Option<i64>,
}

/// Parses one input line, and prepends the headers of `--header`.
pub(crate) fn parse(args: &ProduceArgs, text: &[u8]) -> Result<InputRecord, String> {
    let mut input = if args.json_input { json::parse(args, text)? } else { parse_line(args, text)? };
    let common =
        args.header.iter().map(|(name, value)| (name.clone().into_bytes(), Some(value.clone().into_bytes())));
    input.headers.splice(0..0, common);
    Ok(input)
}

/// Whether `text` is a blank line to skip, because the format requires JSON or a separator. Otherwise a blank
/// line is a record.
pub(crate) fn is_skipped_blank(args: &ProduceArgs, text: &[u8]) -> bool {
    let separators = [&args.key_separator, &args.header_separator];
    let mut separators = separators.into_iter().flatten().peekable();
    let needs_json = args.value_type == crate::ctl::encoding::Encoding::Schema && !args.null_empty;
    (args.json_input || needs_json || (separators.peek().is_some() && !args.binary))
        && text.trim_ascii().is_empty()
        && !separators.any(|separator| split(text, separator).is_some())
}

fn parse_line(args: &ProduceArgs, line: &[u8]) -> Result<InputRecord, String> {
    let (headers, line) = match &args.header_separator {
        Some(separator) => {
            let (headers, rest) = split(line, separator).ok_or("missing header separator")?;
            (parse_headers(headers, &args.header_key_separator)?, rest)
        }
        None => (Vec::new(), line),
    };
    let (key, value) = match &args.key_separator {
        Some(separator) => {
            // Fail rather than silently produce the whole line as a value without its key.
            let (key, value) = split(line, separator)
                .ok_or_else(|| format!("missing key separator '{}'", String::from_utf8_lossy(separator)))?;
            (Some(key), value)
        }
        None => (args.key.as_deref().map(str::as_bytes), line),
    };
    let is_null = |text: &[u8]| args.null.as_deref() == Some(text);
    let key = key.filter(|key| !is_null(key));
    let key =
        key.map(|key| args.key_type.read(key)).transpose().map_err(|reason| format!("key: {reason}"))?;
    let value = if is_null(value) || (value.is_empty() && args.null_empty) {
        None
    } else {
        let read = args.value_type.read(value).map_err(|reason| format!("value: {reason}"))?;
        Some(read.into_owned())
    };
    Ok(InputRecord { key: key.map(|key| key.into_owned()), value, headers, ..InputRecord::default() })
}

/// Splits at the first `separator`.
fn split<'a>(line: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = line.windows(separator.len()).position(|window| window == separator)?;
    Some((&line[..at], &line[at + separator.len()..]))
}

/// Parses `name=value,name=value`. Empty input yields no headers.
fn parse_headers(text: &[u8], separator: &[u8]) -> Result<Vec<Header>, String> {
    let header = |text: &[u8]| match split(text, separator) {
        Some((name, value)) => Ok((name.to_vec(), Some(value.to_vec()))),
        None => Err(format!(
            "invalid header '{}': expected name{}value",
            String::from_utf8_lossy(text),
            String::from_utf8_lossy(separator)
        )),
    };
    text.split(|byte| *byte == b',').filter(|text| !text.is_empty()).map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Options {
        #[command(flatten)]
        args: ProduceArgs,
    }

    fn read(options: &str, text: &str) -> Result<InputRecord, String> {
        let words = ["produce", "t"].into_iter().chain(options.split_whitespace());
        parse(&Options::try_parse_from(words).expect("valid options").args, text.as_bytes())
    }

    fn bytes(text: &str) -> Option<Vec<u8>> {
        Some(text.as_bytes().to_vec())
    }

    #[test]
    fn a_line_is_split_into_headers_key_and_value() {
        let input = read(r"-K : --header-separator \t -H all=1", "a=1,b=\tk:v:w").expect("read");
        assert_eq!((input.key, input.value), (bytes("k"), bytes("v:w")));
        let names: Vec<_> = input.headers.iter().map(|(name, _)| String::from_utf8_lossy(name)).collect();
        assert_eq!(names, ["all", "a", "b"]);
        let input = read(r"--header-separator \t --header-key-separator :", "a:x=y\tv").expect("read");
        assert_eq!(input.headers, [(b"a".to_vec(), bytes("x=y"))]);
        assert!(read("-K :", "plain").is_err_and(|reason| reason.contains("missing key separator ':'")));
        assert!(read(r"--header-separator \t", "none").is_err());
        assert!(read(r"--header-separator \t", "broken\tv").is_err_and(|reason| reason.contains("'broken'")));
    }

    #[test]
    fn a_blank_line_is_skipped_if_json_or_a_separator_is_required() {
        let is_skipped_blank = |options: &str, text: &str| {
            let words = ["produce", "t"].into_iter().chain(options.split_whitespace());
            is_skipped_blank(&Options::try_parse_from(words).expect("valid options").args, text.as_bytes())
        };
        assert!(
            is_skipped_blank("--json-input", " \r")
                && is_skipped_blank("-K :", "")
                && is_skipped_blank(r"-K \t", " ")
        );
        assert!(
            !is_skipped_blank("", "")
                && !is_skipped_blank(r"-K \t", "\t")
                && !is_skipped_blank("-K : --binary", "")
        );
    }

    #[test]
    fn the_null_options_produce_null_keys_and_values() {
        let input = read("-K : --null NULL", "NULL:NULL").expect("read");
        assert_eq!((input.key, input.value), (None, None));
        assert_eq!(read("--null-empty", "").expect("read").value, None);
        assert_eq!(read("", "").expect("read").value, bytes(""));
    }

    #[test]
    fn numbers_and_hexadecimal_digits_become_bytes() {
        let input = read("-K : --key-type int64 --value-type hex", "7:00ff").expect("read");
        assert_eq!((input.key, input.value), (Some(vec![0, 0, 0, 0, 0, 0, 0, 7]), Some(vec![0, 255])));
        assert!(read("--value-type json", "{").is_err_and(|reason| reason.starts_with("value: ")));
    }

    #[test]
    fn json_input_sets_all_record_fields() {
        let text = r#"{"topic":"x","partition":2,"offset":9,"timestamp":77,"key":null,"value":{"hex":"ff"},"headers":[["a","1"],["b",null]]}"#;
        let input = read("--json-input", text).expect("read");
        let expected = InputRecord {
            key: None,
            value: Some(vec![255]),
            headers: vec![(b"a".to_vec(), bytes("1")), (b"b".to_vec(), None)],
            partition: Some(2),
            timestamp: Some(77),
        };
        assert_eq!(input, expected);
        assert_eq!(
            read("--json-input", r#"{"value":5,"headers":{"a":"1"}}"#).expect("read").value,
            bytes("5")
        );
        for bad in [
            "[]",
            "5",
            "{",
            r#"{"value":"","partition":"x"}"#,
            r#"{"value":"","headers":[1]}"#,
            r#"{"value":"","headers":["name"]}"#,
            r#"{"value":[]}"#,
        ] {
            assert!(read("--json-input", bad).is_err(), "{bad} was accepted");
        }
    }

    #[test]
    fn the_json_output_of_kcat_is_accepted() {
        let text = r#"{"topic":"x","partition":2,"offset":9,"tstype":"create","ts":77,"broker":1,"headers":["a","1","b",null],"key":"k","payload":"v"}"#;
        let expected = InputRecord {
            key: bytes("k"),
            value: bytes("v"),
            headers: vec![(b"a".to_vec(), bytes("1")), (b"b".to_vec(), None)],
            partition: Some(2),
            timestamp: Some(77),
        };
        assert_eq!(read("--json-input", text), Ok(expected));
        let text = r#"{"tstype":"unknown","ts":0,"headers":{"a":["1","2"]},"key":null,"payload":null}"#;
        let headers = vec![(b"a".to_vec(), bytes("1")), (b"a".to_vec(), bytes("2"))];
        assert_eq!(read("--json-input", text), Ok(InputRecord { headers, ..InputRecord::default() }));
    }

    #[test]
    fn a_tombstone_requires_an_explicit_null_value() {
        assert_eq!(read("--json-input", r#"{"key":"k","value":null}"#).expect("a tombstone").value, None);
        for (text, reason) in [
            (r#"{"key":"k"}"#, "missing field 'value'"),
            (r#"{"key":"k","Value":"v"}"#, "found 'Value' instead"),
            (r#"{"key":"k","vaule":"v"}"#, "found 'vaule' instead"),
            (r#"{"Key":"k","value":"v"}"#, "did you mean 'key'?"),
            (r#"{"value":"v","header":[]}"#, "did you mean 'headers'?"),
        ] {
            let message = read("--json-input", text).expect_err(text);
            assert!(message.contains(reason), "{text}: {message}");
        }
        assert!(
            read("--json-input", r#"{"id":1,"value":"v","Topic":"x"}"#).is_ok(),
            "unknown fields are ignored"
        );
    }
}
