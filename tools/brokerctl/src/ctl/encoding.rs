//! Text encodings of keys and values.

use std::borrow::Cow;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use schemas::json::RawJson;
use serde_json::{Value, json};

/// The interpretation of the bytes of a key or value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Encoding {
    /// Text, unchanged
    #[default]
    String,
    /// Bytes as hexadecimal digits
    Hex,
    /// JSON, validated and printed on one line
    Json,
    /// 4-byte big-endian integer, as written by Kafka's IntegerSerializer
    Int32,
    /// 8-byte big-endian integer, as written by Kafka's LongSerializer
    Int64,
    /// Records only: JSON, stored as Avro, Protobuf or JSON with a schema id
    Schema,
}

impl Encoding {
    /// Converts a key or value to text.
    pub(crate) fn to_text<'a>(self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, String> {
        match self {
            Encoding::String => Ok(bytes.into()),
            Encoding::Hex => Ok(HEXLOWER.encode(bytes).into_bytes().into()),
            Encoding::Json | Encoding::Schema => Ok(parse_json(bytes)?.compact().into_bytes().into()),
            Encoding::Int32 => Ok(fixed(bytes).map(i32::from_be_bytes)?.to_string().into_bytes().into()),
            Encoding::Int64 => Ok(fixed(bytes).map(i64::from_be_bytes)?.to_string().into_bytes().into()),
        }
    }

    /// A record's bytes as JSON text on one line. Numbers keep their digits and objects the order of their
    /// keys.
    pub(crate) fn to_json_text(self, bytes: Option<&[u8]>) -> Result<String, String> {
        match (self, bytes) {
            (Encoding::Json | Encoding::Schema, Some(bytes)) => Ok(parse_json(bytes)?.compact()),
            _ => Ok(self.to_json(bytes)?.to_string()),
        }
    }

    /// Bytes as a JSON scalar, or as `{"hex": …}` if they should be text and are not. Embedded JSON becomes a
    /// string; see [`Encoding::to_json_text`].
    pub(crate) fn to_json(self, bytes: Option<&[u8]>) -> Result<Value, String> {
        let Some(bytes) = bytes else {
            return Ok(Value::Null);
        };
        match self {
            Encoding::String | Encoding::Json | Encoding::Schema => Ok(match std::str::from_utf8(bytes) {
                Ok(text) => Value::from(text),
                Err(_) => json!({ "hex": HEXLOWER.encode(bytes) }),
            }),
            Encoding::Hex => Ok(json!({ "hex": HEXLOWER.encode(bytes) })),
            Encoding::Int32 => Ok(fixed(bytes).map(i32::from_be_bytes)?.into()),
            Encoding::Int64 => Ok(fixed(bytes).map(i64::from_be_bytes)?.into()),
        }
    }

    /// Parses `text` into the bytes of a key or value.
    pub(crate) fn read(self, text: &[u8]) -> Result<Cow<'_, [u8]>, String> {
        match self {
            Encoding::String => Ok(text.into()),
            Encoding::Hex => Ok(unhex(text)?.into()),
            Encoding::Json | Encoding::Schema => {
                parse_json(text)?;
                Ok(text.into())
            }
            Encoding::Int32 => Ok(parse::<i32>(text)?.to_be_bytes().to_vec().into()),
            Encoding::Int64 => Ok(parse::<i64>(text)?.to_be_bytes().to_vec().into()),
        }
    }

    /// Converts a JSON value to bytes: the inverse of [`Encoding::to_json_text`].
    pub(crate) fn read_json(self, value: RawJson<'_>) -> Result<Option<Vec<u8>>, String> {
        if value.is_null() {
            return Ok(None);
        }
        if matches!(self, Encoding::Json | Encoding::Schema) {
            return Ok(Some(value.compact().into_bytes()));
        }
        if let Some(digits) = hex_object(value) {
            return unhex(digits.as_bytes()).map(Some);
        }
        let text = value.number().map(str::to_owned).or_else(|| value.get());
        let text =
            text.ok_or_else(|| format!("expected a string, a number or {{\"hex\": …}}, got {value}"))?;
        Ok(Some(self.read(text.as_bytes())?.into_owned()))
    }
}

fn hex_object(value: RawJson<'_>) -> Option<String> {
    match value.members()?.as_slice() {
        [(name, digits)] if name == "hex" => digits.get(),
        _ => None,
    }
}

fn parse_json(bytes: &[u8]) -> Result<RawJson<'_>, String> {
    RawJson::parse(bytes).map_err(|error| format!("invalid JSON: {error}"))
}

fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    bytes.try_into().map_err(|_| format!("expected an integer of {N} bytes, got {} bytes", bytes.len()))
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(text: &[u8]) -> Result<T, String> {
    let text = String::from_utf8_lossy(text);
    text.trim().parse().map_err(|error| format!("invalid integer '{text}': {error}"))
}

fn unhex(text: &[u8]) -> Result<Vec<u8>, String> {
    HEXLOWER_PERMISSIVE
        .decode(text)
        .map_err(|_| format!("expected pairs of hexadecimal digits, got '{}'", String::from_utf8_lossy(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_round_trips() {
        for (encoding, bytes, text) in [
            (Encoding::String, "é\u{0}".as_bytes(), "é\u{0}"),
            (Encoding::Hex, &[0xff, 0x00][..], "ff00"),
            (Encoding::Json, br#"{"a":[1,null]}"#, r#"{"a":[1,null]}"#),
            (Encoding::Int32, &[0xff, 0xff, 0xff, 0xfe], "-2"),
            (Encoding::Int64, &[0, 0, 0, 0, 0, 0, 1, 0], "256"),
        ] {
            assert_eq!(encoding.to_text(bytes).expect("shown").as_ref(), text.as_bytes(), "{encoding:?}");
            assert_eq!(encoding.read(text.as_bytes()).expect("read").as_ref(), bytes, "{encoding:?}");
            let json = encoding.to_json_text(Some(bytes)).expect("JSON");
            let value = RawJson::parse(json.as_bytes()).expect("JSON");
            assert_eq!(encoding.read_json(value).expect("read").as_deref(), Some(bytes), "{encoding:?}");
        }
    }

    #[test]
    fn json_is_compacted_losslessly() {
        let json = b"{ \"b\": 1.10,\n  \"a \\\" \\\\\": [ 12345678901234567890123 , \" x\" ] }";
        let shown = Encoding::Json.to_text(json).expect("JSON");
        assert_eq!(String::from_utf8_lossy(&shown), r#"{"b":1.10,"a \" \\":[12345678901234567890123," x"]}"#);
    }

    #[test]
    fn invalid_input_is_rejected_with_a_reason() {
        for (encoding, text) in [
            (Encoding::Hex, "abc"),
            (Encoding::Hex, "zz"),
            (Encoding::Json, "{"),
            (Encoding::Int32, "3000000000"),
            (Encoding::Int64, "x"),
        ] {
            assert!(encoding.read(text.as_bytes()).is_err(), "{encoding:?} accepted {text}");
        }
        assert!(Encoding::Int64.to_text(b"1234").is_err_and(|reason| reason.contains("8 bytes")));
    }

    #[test]
    fn invalid_utf8_becomes_hex_in_json() {
        assert_eq!(Encoding::String.to_json(None), Ok(Value::Null));
        assert_eq!(Encoding::String.to_json(Some("é".as_bytes())), Ok(json!("é")));
        assert_eq!(Encoding::String.to_json(Some(&[0xff, 0x00])), Ok(json!({ "hex": "ff00" })));
    }
}
