//! JSON that keeps the order of keys and the digits of numbers. serde_json's features for that would change
//! every crate's output.
//!
//! [`Json`] is a tree of bounded size. [`RawJson`] borrows the text, for values that must pass through
//! unchanged.

mod raw;
mod reader;

use std::fmt;

use crate::error::{SchemaError, invalid};
use reader::Reader;

pub use raw::RawJson;

/// A JSON value. It is displayed without whitespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Json {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number as it was written.
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// If a key is repeated, the last value wins.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Parses one value.
    pub fn parse(bytes: &[u8]) -> Result<Json, SchemaError> {
        let text = std::str::from_utf8(bytes).map_err(|error| invalid!("invalid JSON: {error}"))?;
        Reader::new(text).document()
    }

    /// Like [`Json::parse`], with the comments that Avro's Java library accepts.
    pub(crate) fn parse_commented(text: &str) -> Result<Json, SchemaError> {
        Reader::with_comments(text).document()
    }

    /// A member of an object.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.members().iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// A member that is not null.
    pub fn get_non_null(&self, key: &str) -> Option<&Json> {
        self.get(key).filter(|value| **value != Json::Null)
    }

    /// The members; none unless this is an object.
    pub fn members(&self) -> &[(String, Json)] {
        if let Json::Object(members) = self { members } else { &[] }
    }

    /// The elements of an array.
    pub fn as_array(&self) -> Option<&[Json]> {
        if let Json::Array(elements) = self { Some(elements) } else { None }
    }

    /// The content of a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    /// A number that fits `T`.
    pub fn number<T: std::str::FromStr>(&self) -> Option<T> {
        if let Json::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// The same value with the keys of all objects sorted.
    pub(crate) fn sorted(&self) -> Json {
        match self {
            Json::Array(elements) => Json::Array(elements.iter().map(Json::sorted).collect()),
            Json::Object(members) => {
                let mut members: Vec<_> =
                    members.iter().map(|(key, value)| (key.clone(), value.sorted())).collect();
                members.sort_by(|a, b| a.0.cmp(&b.0));
                Json::Object(members)
            }
            other => other.clone(),
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.to_owned())
    }
}

/// `text` as a JSON string.
pub fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("every string can be serialized")
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(value) => write!(f, "{value}"),
            Json::Number(digits) => f.write_str(digits),
            Json::String(text) => f.write_str(&quoted(text)),
            Json::Array(elements) => {
                f.write_str("[")?;
                for (index, element) in elements.iter().enumerate() {
                    write!(f, "{}{element}", comma(index))?;
                }
                f.write_str("]")
            }
            Json::Object(members) => {
                f.write_str("{")?;
                for (index, (key, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", comma(index), quoted(key))?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Finds the brackets and commas of JSON that arrives in pieces, without parsing it.
#[derive(Debug, Default)]
pub struct Scanner {
    is_in_string: bool,
    is_escaped: bool,
}

impl Scanner {
    /// Consumes the next byte. Returns whether it is a bracket or a comma outside of strings.
    #[inline]
    pub fn is_structural(&mut self, byte: u8) -> bool {
        self.is_unquoted(byte) && matches!(byte, b'{' | b'}' | b'[' | b']' | b',')
    }

    /// Consumes the next byte. Returns whether no string is open after it.
    #[inline]
    fn is_unquoted(&mut self, byte: u8) -> bool {
        let was_escaped = std::mem::take(&mut self.is_escaped);
        self.is_escaped = self.is_in_string && !was_escaped && byte == b'\\';
        self.is_in_string ^= !was_escaped && byte == b'"';
        !self.is_in_string
    }
}

/// The brackets and commas of a text.
pub fn structure(text: &[u8]) -> impl Iterator<Item = u8> {
    let mut scanner = Scanner::default();
    text.iter().copied().filter(move |byte| scanner.is_structural(*byte))
}
